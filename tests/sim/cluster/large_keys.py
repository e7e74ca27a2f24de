"""Collections change their shard in steps of a few elements, under writes and faults: by pages, or by journal.

Each value has a twin in another slot, and a MULTI changes both alike. They move at different times, so a step that
loses, repeats or misplaces an element makes them differ.
"""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from itertools import count
from random import Random
from typing import Any
from unittest.mock import patch

from makoredis.cluster.directory import journal_copy, large_keys
from makoredis.data import paging, parts, staging
from makoredis.data.slots import slot_of
from tests.sim.cluster.cold import everything_cold
from tests.sim.cluster.faults import _try_transfer, draw_settings
from tests.sim.cluster.resizing import Actor, ResizingWorld, Script, check

TWINS = {kind: (kind, kind + b" twin") for kind in (b"list", b"stream", b"hash", b"set", b"zset")}
OWNERS = [(2, b"list"), (2, b"stream"), (3, b"list")]
"""Keys of one name in several databases have to move together."""
IN_MEMORY = [*OWNERS, (2, b"hash"), (2, b"set"), (2, b"zset")]
LENGTH = 60
KEY = b"KEY"
Words = list[bytes]


@contextmanager
def small_steps(abandoned_ticks: int = 20, *, is_cold: bool = True) -> Iterator[None]:
    with (
        everything_cold() if is_cold else patch.multiple(parts, PART_LENGTH=8, PART_BYTES=300),
        nullcontext() if is_cold else patch.object(journal_copy, "STEP_SHARE", 1),
        patch.object(staging, "STEP_BYTES", 300),
        patch.object(paging, "SHARED_BYTES_MIN", 300),
        patch.object(large_keys, "ABANDONED_SECONDS", abandoned_ticks * 0.05),
    ):
        yield


def on_both(kind: bytes, commands: list[Words]) -> list[Words]:
    twice = [[key if word == KEY else word for word in words] for key in TWINS[kind] for words in commands]
    return [[b"MULTI"], *twice, [b"EXEC"]]


def name_of(number: int) -> bytes:
    return b"member %d" % (number % LENGTH)


def reading(kind: bytes) -> list[Words]:
    if kind == b"list":
        return [[b"LRANGE", KEY, b"0", b"-1"], [b"PEXPIRETIME", KEY]]
    if kind == b"hash":
        return [[b"HGETALL", KEY], [b"HPEXPIRETIME", KEY, b"FIELDS", b"%d" % LENGTH, *map(name_of, range(LENGTH))]]
    if kind != b"stream":
        return [[b"SMEMBERS", KEY] if kind == b"set" else [b"ZRANGE", KEY, b"0", b"-1", b"WITHSCORES"]]
    summary = [b"XINFO", b"GROUPS", KEY]
    return [[b"XRANGE", KEY, b"-", b"+"], [b"XPENDING", KEY, b"group"], summary]


class TwinWorld(ResizingWorld):
    """To be made and run within `small_steps`."""

    def __init__(self, seed: int, owners: list[tuple[int, bytes]], **settings: Any) -> None:
        super().__init__(seed, **settings)
        self._owners = owners
        self._numbers = count(1)
        self.ask(self.node(1), b"CONFIG SET stream-node-max-entries 3".split())
        for db, kind in self._owners:
            commands = [self._addition(kind) for _ in range(LENGTH)]
            commands += [[b"XGROUP", b"CREATE", KEY, b"group", b"0"]] * (kind == b"stream")
            self.ask(self.node(1), [b"SELECT", b"%d" % db], *on_both(kind, commands))

    def _addition(self, kind: bytes) -> Words:
        number = next(self._numbers)
        element = b"%030d" % number
        if kind == b"list":
            return [self.rng.choice((b"LPUSH", b"RPUSH", b"RPUSH")), KEY, element]
        if kind == b"hash":
            return [b"HSET", KEY, name_of(number), element]
        if kind != b"stream":
            return [b"SADD", KEY, name_of(number)] if kind == b"set" else [b"ZINCRBY", KEY, element, name_of(number)]
        return [b"XADD", KEY, b"%d-*" % number, b"field", element]

    def _change(self, kind: bytes) -> list[Words]:
        rng, number = self.rng, next(self._numbers)
        if kind == b"list":
            others = [
                [[b"LPOP", KEY]],
                [[b"LSET", KEY, b"%d" % rng.randrange(LENGTH // 2), b"%d" % number]],
                [[b"LTRIM", KEY, b"-%d" % LENGTH, b"-1"]],
                [[b"PEXPIREAT", KEY, b"%d" % (10**13 + number)]],
            ]
        elif kind != b"stream":
            name, deadline = name_of(rng.randrange(LENGTH // 2)), b"%d" % (10**13 + number)
            others = {
                b"hash": [[[b"HDEL", KEY, name]], [[b"HPEXPIREAT", KEY, deadline, b"FIELDS", b"1", name]]],
                b"set": [[[b"SREM", KEY, name]]],
                b"zset": [[[b"ZREM", KEY, name]], [[b"ZREMRANGEBYRANK", KEY, b"%d" % (LENGTH - 5), b"-1"]]],
            }[kind]
        else:
            ids = [b"%d" % rng.randint(LENGTH, number) for _ in range(10)]
            others = [
                [[b"XREADGROUP", b"GROUP", b"group", b"consumer", b"COUNT", b"2", b"STREAMS", KEY, b">"]],
                [[b"XACK", KEY, b"group", *ids]],
                [[b"XDEL", KEY, ids[0]]],
                [[b"XTRIM", KEY, b"MAXLEN", b"~", b"%d" % LENGTH]],
            ]
        return [self._addition(kind), *rng.choice(others)]

    def _use(self, kind: bytes) -> Script:
        while True:
            is_read = self.rng.random() < 0.2
            commands = reading(kind) if is_read else self._change(kind)
            if replies := (yield on_both(kind, commands)):
                self._compare(replies[-1])
            if self.rng.random() < 0.05:  # the key is another object afterwards, with the same pages
                key = self.rng.choice(TWINS[kind])
                yield [[b"MULTI"], [b"COPY", key, b"{%b}copy" % key], [b"RENAME", b"{%b}copy" % key, key], [b"EXEC"]]

    def _compare(self, replies: list[Any]) -> None:
        half = len(replies) // 2
        first, second = repr(replies[:half]), repr(replies[half:]).replace(" twin", "")
        check(first == second, f"the twins differ: {first} and {second}")
        self.counts["compared"] += 1

    def _count_keys(self) -> Script:
        while True:
            if replies := (yield [[b"DBSIZE"]]):
                check(replies[0] == 2 * sum(db == 2 for db, _ in self._owners), f"DBSIZE is {replies[0]}")

    def add_clients(self) -> None:
        for db, kind in self._owners:
            process = self.node(self.rng.choice(self.members))
            self.actors.append(Actor(process, self._use(kind), [[b"SELECT", b"%d" % db]], 30))
        self.actors.append(Actor(self.node(1), self._count_keys(), [[b"SELECT", b"2"], [b"READONLY"]], 100))

    def operate(self, process: Any) -> Script:
        keys = [key for db, kind in self._owners if db == 2 for key in TWINS[kind]]
        while True:
            known, slot = self.known(process), slot_of(self.rng.choice(keys))
            yield [(b"MAKO MOVE SLOTS %d %d TO %d" % (slot, slot, self.rng.choice(known.shards))).split()]
            if self.rng.random() < 0.1:
                yield [[b"MAKO", b"MOVE", b"STOP"]]
            if len(known.shards) == 1 or self.rng.random() < 0.05:
                yield [[b"MAKO", b"ADDSHARD", b"%d" % (known.last + 1)]]
            elif len(known.shards) > 2 and self.rng.random() < 0.1:
                yield [[b"MAKO", b"REMOVESHARD", b"%d" % self.rng.choice(known.shards)]]

    def _await_step(self) -> None:
        """Faults are to meet copies."""
        for _ in range(100):
            if any(copy.stamp[2] for each in self.spaces() if each.outgoing for copy in each.outgoing.copies):
                break
            self.go_on(10)
        self.go_on(self.rng.choice((0, 20, 100, 300)))

    def _transfer(self) -> None:
        process = self.rng.choice(self.up())
        for group in process.node.shards.replicas.values() if process.peers() else ():
            process.deliver(partial(_try_transfer, group, self.rng.choice(process.peers())))

    def play(self, seconds: int) -> None:
        self.add_clients()
        self.actors += [Actor(each, self.operate(each), [], 150 * len(self.members)) for each in self.up()]
        end_us = self.clock.now + seconds * 1_000_000
        while self.clock.now < end_us:
            self.go_on(self.rng.randint(100, 600))
            self._await_step()
            if self.has_faults:
                self.rng.choice((self.fault, self._transfer))()
        self.finish()

    def finish(self) -> None:
        """Also: every move ends, every replica has equal twins, and nothing staged is left."""
        super().finish()
        check(not any(each.slot_table.goals for each in self.spaces()), "a move does not end")
        check(not any(each.staged and each.staged.size for each in self.spaces()), "a staged value is left")
        for process in self.up():
            for db, kind in self._owners:
                prelude = [[b"SELECT", b"%d" % db], [b"READONLY"]]
                replies = self.ask(process, *prelude, *on_both(kind, reading(kind)))
                self._compare(replies)
                check(len(replies[0]) >= LENGTH // 2, f"the twins have shrunk: {replies}")


class World:
    """A run under faults whose deployment the seed chooses, for `tests.sim.run`. Even seeds have cold values."""

    def __init__(self, seed: int, shards: int | None = None, seconds: int = 6) -> None:
        drawn = draw_settings(Random(f"settings {seed}"))
        self.settings = {name: drawn[name] for name in ("election_rule", "is_synchronous")}
        self.settings |= {"size": min(drawn["size"], 3), "shards": shards or 2 + drawn["shards"] // 4}
        self._seconds = seconds
        self._abandoned_ticks = Random(f"patience {seed}").choice((6, 20, 100))
        self._is_cold = seed % 2 == 0
        with small_steps(self._abandoned_ticks, is_cold=self._is_cold):
            self.world = TwinWorld(seed, OWNERS if self._is_cold else IN_MEMORY, has_faults=True, **self.settings)
        self.clock = self.world.clock

    def run(self) -> None:
        kind = staging.Copy if self._is_cold else journal_copy.JournalCopy
        last_step, counts = kind.last_step, self.world.counts

        def counted(copy: staging.Copy, *arguments: Any) -> Any:
            counts["last steps"] += 1
            return last_step(copy, *arguments)

        with small_steps(self._abandoned_ticks, is_cold=self._is_cold), patch.object(kind, "last_step", counted):
            self.world.play(self._seconds)

    def story(self) -> str:
        return f"{self.settings} {dict(self.world.counts)}"
