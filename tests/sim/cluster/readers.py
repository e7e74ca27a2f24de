"""Checks readers that take many turns beside writers: cursors, ordered ranges, searches and long replies.

Low limits make a hundred keys or elements take many steps. Links lag and break, and leaders and slots move meanwhile.
No node fails, so every request has to succeed.
"""

from collections.abc import Generator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import count
from random import Random
from typing import Any
from unittest.mock import patch

from makoredis.base.ports import Port
from makoredis.cluster.stored import page_store
from makoredis.data.slots import slot_of
from tests.sim.cluster.cold import everything_cold
from tests.sim.cluster.index_reads import ask_an_index
from tests.sim.cluster.long_reads import LongValues
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.system import System
from tests.sim.cluster.walks import Keys, Script
from tests.sim.cluster.world import MS, Connection, Words, World, in_turn
from tests.swarm.limits import set_limit
from tests.swarm.replies import Error, new_reader
from tests.swarm.small_sizes import lower_sizes

LOWERED = {
    "database.SLOT_KEYS_MAX": (4, 4, 1000),
    "all_keys.RUNS_MAX": (1, 8),
    "long_ranges.LONG_BYTES": (300,),
    "long_ranges.PIECE_BYTES": (100, 250),
    "long_replies.RESEND_SECONDS": (0.003, 0.02, 2.0),
    "values.ELEMENTS_PER_CHANGE": (0,),
    "values.WEIGHT_MIN": (0, 2),
    "excerpts.LENGTH": (8,),
}
ROUNDS, ROUND_MS, REPLY_MS = 3, 400, 20_000
EXCERPTED_BYTES = 3000


class _Actor(Connection):
    """Runs a script on a connection. Its socket may take only a few bytes at a time."""

    def __init__(self, run: "Readers", process: Any, script: Script, port: Port = Port.PLAIN) -> None:
        super().__init__(ClientSocket(process, self._hear))
        self.run, self.script, self.reader = run, script, new_reader()
        self.sent, self.heard, self.is_done = list[Words](), list[Any](), False
        self.session.port = port
        if run.rng.random() < 0.4:
            self.socket.send = lambda data, send=self.socket.send: send(data[: run.rng.randint(20, 400)])
        self._go_on(None)

    def _go_on(self, replies: Any) -> None:
        self.sent, self.heard = self.script.send(replies) or [], []
        self.is_done = not self.sent
        self.say(*self.sent) if self.sent else self.close()

    def _hear(self, data: bytes) -> None:
        self.reader.feed(data)
        for reply in iter(self.reader.gets, ...):
            assert len(self.heard) < len(self.sent), f"a reply has no request: {reply} after {self.sent}"
            self.heard.append(reply)
            if len(self.heard) == len(self.sent):
                self.run.clock.after(self.run.rng.randint(1, 4 * MS), partial(self._go_on, self.heard))


class Readers:
    """One run: rounds on all keys of a new database, one on a search index, and rounds on long values."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        self.rng = rng = Random(f"readers {seed}")
        self.shards = shards or rng.choice((1, 2, 3, 3))
        self.size = rng.choice((3, 4, 4)) if self.shards > 1 else 3
        self.is_cold, self.is_on, self.moments = rng.random() < 0.75, False, count()

    def story(self) -> str:
        return f"{self.size} nodes, {self.shards} shards{', cold values' * self.is_cold}"

    def run(self) -> None:
        """Raises: AssertionError."""
        rng = self.rng
        with ExitStack() as stack:
            lower_sizes(stack, rng)
            for name, values in LOWERED.items():
                set_limit(stack, name, rng.choice(values))
            if self.is_cold:
                stack.enter_context(everything_cold())
            stack.callback(System.shut_down)  # it recounts the memory, which depends on the sizes
            placed = {"replication_factor": 3, "labels": in_turn(4)} if self.size > 3 else {}
            placed["ports"] = {(Port.CLUSTER, node): (7000 + node, 0) for node in range(1, self.size + 1)}
            self.world = World(rng.getrandbits(30), self.size, shards=self.shards, spreads_leaders=True, **placed)
            self.clock, self.world.message_us = self.world.clock, MS
            self.world.ask(1, "CONFIG SET stream-node-max-entries 4 maxmemory 1gb")
            for db in range(1, ROUNDS + 1):
                keys = Keys(self, db)
                self._play([keys.fill()])
                scripts = [keys.write(), keys.write(), keys.scan(), keys.scan(), keys.read_ranges()]
                self._play(scripts, keys.tags, [keys.scan_share(), keys.scan_share()])
            self._play([ask_an_index(self)], [b"d1", b"d2"])
            values = LongValues(self)
            self._play([values.fill()])
            for _ in range(ROUNDS):
                self.world.run(1200 * self.is_cold)  # a checkpoint makes pages
                self._play([values.write(), *(values.read() for _ in range(3))], [b"a", b"b"])
            if self.is_cold and self.size > 3:
                stack.enter_context(patch.object(page_store._Content, "copy_bytes_max", lambda _: EXCERPTED_BYTES))
                values.check_excerpts()

    def _play(
        self, scripts: list[Script], tags: Sequence[bytes] = (), of_cluster_clients: Sequence[Script] = ()
    ) -> None:
        """Runs scripts to their ends. Beside the slots of some tags, they go on for a round among disturbances."""
        world, self.is_on = self.world, True
        actors = [_Actor(self, self.rng.choice(world.up()), _ended(each)) for each in scripts]
        actors += [_Actor(self, self.rng.choice(world.up()), _ended(each), Port.CLUSTER) for each in of_cluster_clients]
        for _ in range(4 if tags else 0):
            self._disturb(self.rng.choice(tags))
            world.run(ROUND_MS // 4)
        world.heal()
        self.is_on, end_us = False, self.clock.now + REPLY_MS * MS
        world.until(lambda: all(each.is_done for each in actors) or self.clock.now > end_us)
        for actor in actors:
            assert actor.is_done, f"a reader gets no end: {actor.sent[:3]}, {actor.session.closed_reason}"

    def _disturb(self, tag: bytes) -> None:
        world, rng = self.world, self.rng
        (one, other), shard = rng.sample(world.up(), 2), rng.randint(1, self.shards)
        world.heal()
        match rng.choice(("lag", "lag", "break", "transfer", "move", "save", "")):
            case "lag":
                world.slow[one.id, other.id] = rng.choice((5, 30)) * MS
            case "break":
                one.hang_up(other.id)
                other.hang_up(one.id)
            case "transfer" if world.is_led():
                world.transfer(rng.choice(world.holders(shard)), shard)
            case "move" if self.shards > 1:
                world.send(one.id, f"MAKO MOVE SLOTS {slot_of(tag)} {slot_of(tag)} TO {shard}")
            case "save":
                world.send(one.id, "BGREWRITEAOF")

    def ask(self, words: Words, before: list[Words] | None = None) -> Generator[list[Words], list[Any], Any]:
        """Sends a command alone, in a block or in a script, and returns its reply. The last two may use two shards."""
        other = [[self.rng.choice((b"TTL", b"DEL")), self.rng.choice((b"{a}none", b"{b}none", b"{c}none"))]]
        form = "block" if before else self.rng.choice(("alone", "alone", "block", "script"))
        if form == "alone" or (form == "script" and words[0] == b"MAKO"):
            (reply,) = yield [words]
        elif form == "block":
            *_, reply = yield [[b"MULTI"], *(before or other), words, [b"EXEC"]]
            reply = reply[-1] if isinstance(reply, list) else reply
        else:
            (reply,) = yield [[b"EVAL", b"return redis.pcall(unpack(ARGV))", b"1", other[0][1], *words]]
        is_own = not isinstance(reply, Error) or reply.text.startswith(("ERR index out", "ERR no such key"))
        assert is_own, f"a request is refused: {reply}: {words[:4]} as {form}"
        return reply


def _ended(script: Script) -> Script:
    yield from script
    yield []
