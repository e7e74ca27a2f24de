"""Checks the attempts, bytes and time of single requests, for each way in which a transaction can run.

One request is under way at a time, beside large values. Then each runs again while *rivals* keep changing its keys.
An average would hide a rare request that costs a hundred times as much.
"""

from collections.abc import Iterator
from itertools import count
from random import Random
from typing import Any

from tests.sim.cluster import deployments
from tests.sim.cluster.world import MS, Client, replies

LENGTH, CHAIN = 1000, 300
"""Each large value has this many elements of 100 bytes, and the chain of keys has this many links."""
SCRIPTS = {
    "COUNT": "redis.call('INCR', KEYS[1]) return redis.call(ARGV[1], KEYS[2] or ARGV[2])",
    "CHASE": "local key, n = ARGV[1], 0 while key do n = n + 1 key = redis.call('GET', key) end return n",
    "MEASURE": "local key, n = KEYS[1], 0 while key do n = n + 1 key = redis.call('GET', key) end "
    "return redis.call('SET', KEYS[2], n)",
    "WANDER": "local key = 'w' .. redis.call('INCR', KEYS[1]) for n = 1, 20 do "
    "key = 'w' .. redis.call('INCRBY', key, math.random(1e9)) end return 1",
    "TRANSFER": "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2] or ARGV[1])",
    "PURGE": "for _, key in ipairs(redis.call('KEYS', 'none*')) do redis.call('DEL', key) end",
}
REQUESTS = {
    "GET A": 0,
    "INCR A": 0,
    "MGET A B": 1,
    "MSET A 1 B 1": 1,
    "INCR A; INCR B; GET A": 1,
    "MULTI; INCR A; INCR B; EXEC": 1,
    "WATCH A B; WATCH A; MULTI; INCR A; INCR B; EXEC": 1,
    "MULTI; MAKO ONCE NEW 60; INCR A; INCR B; EXEC": 1,
    "MULTI; MAKO ATOMIC; INCR A; INCR B; EXEC NX NEW": 1,
    "MULTI; INCR A; LLEN Blist; HLEN Ahash; EXEC": 1,
    "MULTI; MAKO ATOMIC; INCR A; HSET Bhash NEW 1; EXEC": 1,
    "EVAL TRANSFER 2 A B": 1,
    "EVAL TRANSFER 1 A B": 2,
    "EVAL COUNT 2 A Blist LLEN": 1,
    "EVAL COUNT 2 A Bhash HLEN": 1,
    "EVAL COUNT 1 A ZCARD Bzset": 2,
    "EVAL COUNT 2 A Bset SCARD": 1,
    "LMOVE Alist Blist LEFT RIGHT": 1,
    "BLMOVE Alist Blist LEFT RIGHT 1": 1,
    "LMPOP 2 NEW Blist LEFT": 1,
    "SMOVE Aset Bset NEW": 1,
    "SINTERCARD 2 Aset Bset LIMIT 1": 1,
    "ZRANGESTORE NEW Bzset 0 0": 1,
    "MSETNX A 1 NEW 1": 1,
    "COPY A NEW": 1,
    "DBSIZE": 1,
    "SCAN 0 COUNT 1 MATCH none": 1,
    "RANDOMKEY": 1,
    "EVAL PURGE 0": 2,
    "SELECT 1; MSET A 1 B 1; FLUSHDB; SWAPDB 1 2": 3,
    "EVAL CHASE 0 link0": 66,
    "EVAL MEASURE 2 link0 A": 66,
    "EVAL WANDER 1 A": 3,
}
"""`A` and `B` are keys of two shards. A request takes at most one attempt more than its number."""
CHANGES = "RPUSH Blist NEW; HSET Bhash NEW 1; SADD Bset NEW; ZADD Bzset 2 NEW"
"""A rival sends these seldom, because a value travels whole if that is cheaper than its changes."""
RIVALS = ("INCR A", "EVAL TRANSFER 2 A B", "MULTI; INCR A; INCR B; EXEC")
FILLS = {"list": "RPUSH KEY #", "hash": "HSET KEY # 1", "set": "SADD KEY #", "zset": "ZADD KEY 1 #"}
BYTES_MAX, MS_MAX = 1500, 15
"""Each allowed attempt may cause this many bytes for each node, and take this long."""
COPY_BYTES, TRIES, CATCH_UP_MS = 125 * LENGTH, 3, 200
"""A node that lacks a shard copies the large values. Another does so only while it lags, so not in all these tries."""
RIVAL_FACTOR = 4
"""Beside rivals, a request may take this many times as long, and this many times the bytes with theirs."""


class Expenses:
    """One run of all requests, in a random order."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        self.rng = rng = Random(f"expenses {seed}")
        settings = deployments.draw_settings(rng, ("three nodes", "an observer", "four nodes", "five nodes"))
        settings.pop("log_bytes_keep", None)
        self.drawn = {"shards": shards or rng.choice((2, 3, 3)), "settings": settings} | focus
        self.numbers, self.events, self.has_rivals = count(), list[str](), False

    def story(self) -> str:
        return "\n    ".join([str(self.drawn), *self.events])

    def run(self) -> None:
        """Raises: AssertionError."""
        rng = self.rng
        self.world = world = deployments.begin(rng.getrandbits(30), self.drawn["shards"], self.drawn["settings"], 1)
        self.clock, self.rivals_node = world.clock, rng.choice(world.up())
        self._fill()
        for self.has_rivals in (False, True):
            for line in [CHANGES, *rng.sample(RIVALS, 2)] * self.has_rivals:
                self._rival(Client(self.rivals_node), line)
            for line in rng.sample([*REQUESTS], len(REQUESTS)):
                self._judge(line)

    def _fill(self) -> None:
        shard_of = self.world.node(1).node.shards.slots.shard_of
        shards = self.rng.sample(range(1, self.drawn["shards"] + 1), 2)
        tags = [next(at for at in count() if shard_of(b"%d" % at) == shard) for shard in shards]
        self.keys = {name + end: f"{{{tag}}}{end}" for name, tag in zip("AB", tags) for end in ("", *FILLS)}
        for name, key in self.keys.items():
            if name[1:]:
                command, _, *element = FILLS[name[1:]].split()
                words = [word.replace("#", f"{at:0100}") for at in range(LENGTH) for word in element]
                self.world.ask(1, [command, key, *words])
        self.world.ask(1, ["MSET", *(f"link{at + step}" for at in range(CHAIN) for step in (0, 1))])
        self.world.run(1000)

    def _commands(self, line: str) -> Iterator[list[bytes]]:
        blanks = SCRIPTS | self.keys | {"NEW": f"new{next(self.numbers)}"}
        for words in map(str.split, line.split(";")):
            yield [(word if words[0] == "SCAN" else blanks.get(word, word)).encode() for word in words]

    def _rival(self, client: Client, line: str, expected: int = 0) -> None:
        if len(replies(client)) == expected:
            client.replies, expected = b"", line.count(";") + 1
            client.say(*self._commands(line))
        pause_ms = self.rng.randint(20, 80) if line == CHANGES else self.rng.randint(1, 20)
        self.clock.after(pause_ms * MS, lambda: self._rival(client, line, expected))

    def _judge(self, line: str) -> None:
        world, allowed, factor = self.world, REQUESTS[line] + 1, RIVAL_FACTOR if self.has_rivals else 1
        nodes = [each for each in world.up() if not (self.has_rivals and each is self.rivals_node)]
        lacking = [each for each in nodes if not all(map(each.has_group, range(1, self.drawn["shards"] + 1)))]
        node = self.rng.choice(lacking if lacking and "link0" in line else nodes)
        copies = len(self.keys) if "link0" in line else sum(word[1:] in FILLS for word in line.split())
        copies *= "replication_factor" in self.drawn["settings"]
        bytes_max = factor * BYTES_MAX * max(2, allowed) * len(world.members) + copies * COPY_BYTES
        for _ in range(TRIES):
            attempts, waited_ms = self._measure(node, line)
            self.events.append(f"{line}: {attempts} attempts, {world.sent_bytes} bytes, {waited_ms} ms")
            assert attempts <= allowed + self.has_rivals, f"a request takes many attempts: {self.events[-1]}"
            assert waited_ms <= factor * MS_MAX * (allowed + 1), f"a request takes long: {self.events[-1]}"
            if world.sent_bytes <= bytes_max:
                return
            world.run(CATCH_UP_MS)
        raise AssertionError(f"a request causes much traffic: {self.events[-1]}")

    def _measure(self, node: Any, line: str) -> tuple[int, int]:
        """Returns the attempts and the milliseconds of a request."""
        world, commands, coordinator = self.world, [*self._commands(line)], node.node.shards.coordinator
        began_us, attempts, world.sent_bytes = self.clock.now, coordinator.attempts, 0
        client = Client(node, commands)
        world.until(lambda: client.replies and len(replies(client)) == len(commands))
        assert not any(isinstance(each, Exception) for each in replies(client)), f"{line} fails: {client.replies!r}"
        waited_ms = (self.clock.now - began_us) // MS
        world.run(10)
        client.close()
        return coordinator.attempts - attempts, waited_ms
