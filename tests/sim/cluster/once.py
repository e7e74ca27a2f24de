"""Clients that resend transfers under MAKO ONCE and MAKO ATOMIC through any node, under `faults`.

A transfer appends its name to two ledgers. Its client resends it when its node crashes, after an error, when it loses
patience while a copy still runs, and now and then after it has the answer. Some transfers have a failing command.
"""

from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any

import hiredis

from tests.sim.cluster import faults
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS, Words

LEDGERS = [b"a", b"b", b"c", b"d", b"{a}2", b"{a}3"]
APPEND = b"return redis.call('RPUSH', ARGV[1], ARGV[2])"
"""To a key that it does not declare."""
ABORTED = "EXECABORT Transaction discarded because of: command 5 (incr) failed: WRONGTYPE"


@dataclass
class Transfer:
    name: bytes
    ledgers: list[bytes]
    must_fail: bool
    commands: list[Words]
    answers: list[list[Any]] = field(default_factory=list)


class Client:
    """Has one transfer at a time, and a new connection for each attempt."""

    def __init__(self, world: "World") -> None:
        self.world = world
        self.rng = Random(world.rng.random())
        self.transfer: Transfer | None = None
        self.process: Process | None = None
        self.attempt = 0
        self._next()

    def _next(self) -> None:
        world, rng = self.world, self.rng
        self.transfer = None
        if world.is_over:
            return
        if world.transfers and rng.random() < 0.1:
            self.transfer = rng.choice(world.transfers)
        else:
            self.transfer = _draw(rng, b"%d" % len(world.transfers))
            world.transfers.append(self.transfer)
        self._send_after(rng.randint(0, 20))

    def _send_after(self, milliseconds: int) -> None:
        self.attempt, self.process = self.attempt + 1, None
        self.world.clock.after(milliseconds * MS, self._send)

    def _send(self) -> None:
        self.process = self.world.pick(self.rng)
        if self.process is None:
            self._send_after(50)
            return
        on_data = partial(self._on_data, self.transfer, self.attempt, hiredis.Reader(), [])
        self.connection = faults.connect(self.process, on_data, self.rng)
        self.connection.say([b"MULTI"], *self.transfer.commands, [b"EXEC"])
        if self.rng.random() < 0.2 and not self.world.is_over:
            self.world.clock.after(self.rng.randint(0, 20 * MS), partial(self._lose_patience, self.attempt))

    def _lose_patience(self, attempt: int) -> None:
        if attempt == self.attempt and self.transfer is not None:
            if self.rng.random() < 0.5:
                self.connection.close()
            self._send_after(0)

    def crashed(self, process: Process) -> None:
        if process is self.process and self.transfer is not None:
            self.world.events["resent after a crash"] += 1
            self._send_after(self.rng.randint(1, 50))

    def _on_data(self, transfer: Transfer, attempt: int, reader: Any, replies: list[Any], data: bytes) -> None:
        reader.feed(data)
        while (reply := reader.gets()) is not False:
            replies.append(reply)
        if len(replies) < len(transfer.commands) + 2:
            return
        is_over = self.world.note(transfer, replies[-1])
        if attempt == self.attempt:
            self.connection.close()
            self._next() if is_over else self._send_after(10)


def _draw(rng: Random, name: bytes) -> Transfer:
    first, second = ledgers = rng.sample(LEDGERS, 2)
    record = b"{%b}once:%b" % (b"a" if rng.random() < 0.5 else name, name)
    commands = [[b"MAKO", b"ONCE", record, b"600"], [b"MAKO", b"ATOMIC"], [b"RPUSH", first, name]]
    commands.append([b"EVAL", APPEND, b"0", second, name] if rng.random() < 0.2 else [b"RPUSH", second, name])
    must_fail = rng.random() < 0.25
    return Transfer(name, ledgers, must_fail, commands + [[b"INCR", first]] * must_fail)


class World(faults.World):
    """One run."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.transfers: list[Transfer] = []

    def note(self, transfer: Transfer, reply: Any) -> bool:
        """Takes EXEC's reply to any copy. Returns whether it is final."""
        if isinstance(reply, list):
            assert not transfer.must_fail, f"transfer {transfer.name} is answered with {reply}"
            transfer.answers.append(reply)
            self.events["repeats"] += reply[0] == 0
        elif not (transfer.must_fail and str(reply).startswith(ABORTED)):
            assert str(reply).startswith(("CLUSTERDOWN", "UNKNOWN", "TRYAGAIN")), f"transfer {transfer.name}: {reply}"
            return False
        self.answered += 1
        return True

    def _make_clients(self) -> list[Any]:
        return [Client(self) for _ in range(5)]

    def _await_answers(self) -> None:
        self._settle(lambda: not any(client.transfer for client in self.clients))
        assert not any(client.transfer for client in self.clients), "in peace a transfer is not answered"

    def _check(self) -> None:
        final, *others = map(_ledgers, self.copies())
        assert all(each == final for each in others), "the replicas differ"
        for transfer in self.transfers:
            name = transfer.name
            counts = [final[key].count(name) for key in transfer.ledgers]
            if transfer.must_fail:
                assert counts == [0, 0], f"transfer {name} failed, but a part of it was kept: {counts}"
                continue
            assert counts == [1, 1], f"transfer {name} was not made exactly once: {counts}"
            lengths = [final[key].index(name) + 1 for key in transfer.ledgers]
            assert all(each[1:] == [b"OK", *lengths] for each in transfer.answers), f"{transfer} has wrong replies"
            assert sum(each[0] for each in transfer.answers) <= 1, f"{transfer} has two first executions"


def _ledgers(spaces: list[Any]) -> dict[bytes, list[bytes]]:
    return {key: [each for space in spaces for each in space.databases[0].get(key) or ()] for key in LEDGERS}
