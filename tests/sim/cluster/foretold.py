"""Clients with keys of their own, so that every reply can be foretold (`oracle`), under `faults`.

Whose node dies goes on elsewhere with other keys. Of what it had not heard of, the first requests may have taken
effect, and none without those before it.

A node that has started cannot know how old its replicas are until it has caught up with every shard once. A READONLY
read that was sent before then may be refused as STALE. No other may: the faults are shorter than `max_staleness_ms`.
"""

from collections import deque
from functools import partial
from random import Random
from typing import Any

from makoredis.server.sessions.session import Wait
from tests.sim.cluster import faults
from tests.sim.cluster.all_requests import AllRequests
from tests.sim.cluster.faults import MOMENT_US, connect
from tests.sim.cluster.node import Process
from tests.sim.cluster.oracle import Asked, Oracle, State, state_of, without_times
from tests.sim.cluster.own_requests import WAITING, OwnRequests, Words, food_for
from tests.sim.cluster.world import MS, Connection

UNANSWERED_MAX = 40
ABANDONED = (b"-CLUSTERDOWN", b"-UNKNOWN")
NILS = (b"*-1\r\n", b"_\r\n")
STALE = b"-STALE this replica lags, or has not heard from a shard's leader, for more than 10000 ms\r\n"
PUSH_ONCE = b"if redis.call('SETNX', KEYS[2], 1) == 1 then redis.call(unpack(ARGV)) end return 1"


def has_caught_up(process: Process) -> bool:
    """With every shard, at any time since its last start."""
    return process.node.shards.freshness.at() > 0


class Client:
    """Sends more while it waits for replies, and compares them byte by byte."""

    def __init__(self, world: "World", number: int) -> None:
        self.world = world
        self.number = number
        self.rng = Random(f"client {world.seed} {number}")
        self.life = 0
        self.unanswered: list[Words] = []
        self.connect()

    def connect(self) -> None:
        """To any node, with new keys."""
        process = self.world.pick(self.rng)
        if process is None:
            self.world.clock.after(100 * MS, self.connect)
            return
        self.life += 1
        requests_of = AllRequests if self.number % 2 else OwnRequests
        self.requests = requests_of(b"%d.%d" % (self.number, self.life), self.rng, self.world.now_ms)
        self.data = self.foretold = b""
        """What has come, and what is left of the reply that is expected."""
        self.asked = Asked(self.world.oracle)
        self.is_shut_down = False
        self.unproven: list[State] = []
        """The states before silent requests that may have been abandoned: the OK of CLIENT REPLY ON proves nothing."""
        self.early_count = 0
        """How many of the first unanswered requests were sent before the node had caught up."""
        self.connection: Connection | None = connect(process, partial(self._hear, self.life), self.rng)
        self._think()

    def crashed(self, process: Process) -> None:
        if self.connection is not None and process is self.connection.process:
            self._give_up()
            self.world.clock.after(self.rng.randint(1, 50) * MS, self.connect)

    def _give_up(self) -> None:
        """What is unanswered has taken effect up to some request."""
        self.connection = None
        keys, space = self.requests.keys, self.world.oracle.space
        states = [*self.unproven, state_of(space, keys)]
        may_fail = False
        for request in self.unanswered[1 if self.foretold else 0 :]:  # a part of the first one's reply may have come
            may_fail |= request == [b"EXEC"] and bool(self.asked.watched)
            self.asked.ask(request)
            states.append(state_of(space, keys))
        self.unanswered = []
        if may_fail:
            states = []  # it may have failed in vain, and nobody has heard of it
        self.world.ended.append((self.requests.name, keys, states))

    def _think(self) -> None:
        """Some go together."""
        pause_us = int(self.rng.expovariate(1 / (20 * MS)))
        if self.rng.random() < self.world.togetherness:
            pause_us += -(self.world.clock.now + pause_us) % MOMENT_US
        self.world.clock.after(pause_us, partial(self._speak, self.life))

    def _speak(self, life: int) -> None:
        if life != self.life or self.connection is None or self.world.is_over:
            return
        if self.rng.random() < 0.003:
            self.connection.close()
            self._give_up()
            self.connect()
            return
        if self.rng.random() < 0.01 and not any(request[0] in WAITING for request in self.unanswered):
            self._shut_down(self.connection)
            return
        is_patient = self.rng.random() < self.world.togetherness  # who waits for nothing is served with others
        if len(self.unanswered) < (1 if is_patient else UNANSWERED_MAX):
            now, requests = self.world.clock.now, self.requests
            self.send(requests.some() if now % MOMENT_US else requests.alike(Random(f"{self.world.seed} {now}")))
        self._think()

    def _shut_down(self, connection: Connection) -> None:
        """Its side; it is answered all the same, unless it would have to wait for a leader, and then hung up on."""

        session, dropped = connection.session, []

        class Chunks(deque):
            """It is cleared during a request only if that is dropped. After CLIENT REPLY OFF, no error says so."""

            def clear(self) -> None:
                dropped.extend([session] * (session.blocked is Wait.REPLY))
                super().clear()

        def closed() -> None:
            if self.connection is connection and dropped:
                self._give_up()
                self.connect()
            elif self.connection is connection:
                silent = [self.asked.ask(request) for request in self.unanswered]
                assert not any(silent), f"client {self.requests.name!r} was hung up on: {self.unanswered}"
                self.unanswered, self.unproven = [], []
                self._give_up()
                self.connect()

        session.backlog._chunks = Chunks(session.backlog._chunks)
        connection.socket.on_close, self.is_shut_down = closed, True
        connection.say()

    def send(self, requests: list[Words]) -> None:
        assert self.connection is not None
        self.unanswered += requests
        if not has_caught_up(self.connection.process):
            self.early_count = len(self.unanswered)
        if requests:
            self.connection.say(*requests)
        for request in requests:
            if food := food_for(request):
                self.world.clock.after(self.rng.randint(0, 100) * MS, Feeder(self.world, food).push)

    def _hear(self, life: int, data: bytes) -> None:
        if life != self.life or self.connection is None:
            return
        self.data += data
        while self.data:
            if not self.foretold:
                assert self.unanswered, f"client {self.requests.name!r} got {self.data[:200]!r} for nothing"
                if self.unanswered[0] == [b"EXEC"] and any(nil[:-1].startswith(self.data) for nil in NILS):
                    return  # whether it has failed is not known yet
                if self._may_be_stale() and self.data == STALE[:1]:
                    return  # which error it is, is not known yet
                if self.is_shut_down and any(each.startswith(self.data[:3]) for each in ABANDONED):
                    if len(self.data) >= 3:
                        self._give_up()
                        self.connect()
                    return
                before = [state_of(self.world.oracle.space, self.requests.keys)] if self.is_shut_down else []
                self.foretold = self._foretell(self.unanswered[0])
                if self.unanswered[0][:2] != [b"CLIENT", b"REPLY"]:
                    self.unproven = [] if self.foretold else self.unproven + before
            size = min(len(self.data), len(self.foretold))
            if self.data[:size] != self.foretold[:size]:
                raise AssertionError(
                    f"client {self.requests.name!r} of node {self.connection.process.id} got {self.data[:200]!r} "
                    f"instead of {self.foretold[:200]!r} for {self.unanswered[:3]}"
                )
            self.data, self.foretold = self.data[size:], self.foretold[size:]
            if not self.foretold:
                self.unanswered.pop(0)
                self.early_count = max(0, self.early_count - 1)
                self.world.answered += 1

    def _may_be_stale(self) -> bool:
        return self.early_count > 0 and self.asked.reads_replica(self.unanswered[0])

    def _foretell(self, request: Words) -> bytes:
        if request == [b"EXEC"] and self.asked.watched and self.data.startswith(NILS):
            self.asked.ask([b"DISCARD"])  # it may fail in vain
            return next(nil for nil in NILS if self.data.startswith(nil))
        if self._may_be_stale() and self.data.startswith(STALE[:2]):
            self.world.events["stale reads"] += 1
            return STALE
        return self.asked.ask(request)


class Feeder:
    """Pushes an element that somebody waits for, once, however often its node dies."""

    def __init__(self, world: "World", push: Words) -> None:
        self.world = world
        self.request = [b"EVAL", PUSH_ONCE, b"2", push[1], b"fed " + push[1], *push]
        self.is_done = False

    def push(self) -> None:
        """Again and again, until it is answered."""
        process = self.world.pick(self.world.rng)
        if not self.is_done and process is not None:
            self.connection = connect(process, self._hear, Random(1))
            self.connection.say(self.request)
        if not self.is_done:
            self.world.clock.after(2000 * MS, self.push)

    def _hear(self, data: bytes) -> None:
        assert data == b":1\r\n", data
        self.is_done = True


class World(faults.World):
    """One run."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.ended: list[tuple[bytes, list[bytes], list[State]]] = []
        """Whose keys are not used any more, and what may be stored there; nothing: that is not known."""
        self.oracle = Oracle(lambda: self.now_ms() + 2000, is_standalone=len(self.members) == 1)

    def _make_clients(self) -> list[Any]:
        return [Client(self, number) for number in range(self.rng.choice((3, 6, 10)))]

    def _await_answers(self) -> None:
        for client in self.clients:
            if not client.connection.socket.has_ended:
                client.send([[b"CLIENT", b"REPLY", b"ON"], [b"PING"]])
        self._settle(lambda: not any(client.unanswered for client in self.clients))
        waiting = [(client.requests.name, client.unanswered[:3]) for client in self.clients if client.unanswered]
        assert not waiting, f"in peace somebody is not answered: {waiting}"

    def _left(self) -> list[str]:
        return super()._left() + [f"node {each.id} has not caught up" for each in self.up() if not has_caught_up(each)]

    def _check(self) -> None:
        for client in self.clients:
            client._give_up()
        copies = self.copies()
        for name, keys, states in self.ended:
            found = [self._found(each, keys) for each in copies]
            assert all(each == found[0] for each in found), f"the nodes differ in the keys of {name!r}"
            left, expected = without_times(found[0]), [without_times(state) for state in states]
            assert not states or left in expected, f"{name!r} has left {_difference(left, expected)}"

    @staticmethod
    def _found(spaces: list[Any], keys: list[bytes]) -> State:
        state: State = {}
        for space in spaces:
            more = state_of(space, keys)
            assert not state.keys() & more.keys(), f"in several shards: {state.keys() & more.keys()}"
            state |= more
        return state


def _difference(found: Any, expected: list[Any]) -> str:
    """What is most like it, and where that differs."""
    told = []
    for state in expected:
        keys = [key for key in found.keys() | state.keys() if found.get(key) != state.get(key)]
        told.append([(key, found.get(key), state.get(key)) for key in keys])
    return f"something else (key, found, expected): {min(told, key=len)}"
