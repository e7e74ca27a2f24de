"""Checks the bound on remains for clients that stay, and for data that keeps its size while it changes.

A flush or a closed connection frees whatever a key or a session has gathered, so `visitors` cannot see that.
Here each *cycle* repeats on the same connections and keys, and nothing that a node holds may follow its history.
"""

import re
from collections import Counter
from contextlib import ExitStack
from itertools import pairwise
from random import Random

from makoredis.data.sizes import LARGE_LENGTH
from tests.sim.cluster.cold import everything_cold
from tests.sim.cluster.system import System
from tests.sim.cluster.world import Client, World, replies
from tests.sim.consensus.network import Clock
from tests.swarm.contents import ABSOLUTE_MS
from tests.swarm.limits import set_limit
from tests.swarm.remains import QUIET_SECONDS, holdings, is_bounded
from tests.swarm.small_sizes import lower_sizes
from tests.swarm.weights import commands_of

_SCHEMA = "SCHEMA text TEXT SORTABLE tag TAG WITHSUFFIXTRIE n NUMERIC at GEO"
_DOCUMENT = "text 'word# same' tag tag# n # at 1.#,2"
_VECTOR = "6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
_JSON_SCHEMA = f"SCHEMA $.w TEXT $.n[*] NUMERIC $.n AS flat VECTOR FLAT {_VECTOR} $.n AS graph VECTOR HNSW {_VECTOR}"
_JSON_DOCUMENT = """'{"w": "word#", "n": [#], "shape": "POINT(# 1)"}'"""
_LIBRARY = "\"\\#!lua name=lib\nredis.register_function('f#', function() return # end)\""
CYCLES = (
    "> BLPOP A 9999 < RPUSH A #",
    "> BLPOP A# B# 9999 < RPUSH B# 1",
    "> BLMOVE A B LEFT LEFT 9999; LPOP B < RPUSH A #",
    "> BZPOPMIN A B 0 < ZADD B 1 #",
    "> BLPOP A# B# 0.001",
    "> XREAD BLOCK 9999000 STREAMS A B# $ $ < XADD A MAXLEN 5 * f# 1",
    "XGROUP CREATE A g $ MKSTREAM > XREADGROUP GROUP g c BLOCK 9999000 STREAMS A >; XACK A g # < XADD A MAXLEN 5 # f 1",
    "XGROUP CREATE A g $ MKSTREAM > XADD A # f 1; XREADGROUP GROUP g c# STREAMS A >; XCLAIM A g d 0 #; XDEL A @"
    " < XACK A g @; XGROUP DELCONSUMER A g c#",
    "XADD A 1 f 1; XGROUP CREATE A g 0; XREADGROUP GROUP g c STREAMS A > > XADD A # f 1; XDEL A @"
    " < XREADGROUP GROUP g c CLAIM 0 STREAMS A >; XACK A g #; XGROUP CREATE A g# 0; XGROUP DESTROY A g#",
    "> WATCH A# B#; UNWATCH; WATCH A; MULTI; INCR A; INCR B; EXEC < SET A# 1; DEL A#",
    "> WATCH A#; SET A# 1; MULTI; INCR B; EXEC; DEL A#; MULTI; INCR A; DISCARD",
    "> SUBSCRIBE A#; PSUBSCRIBE A#*; SSUBSCRIBE B#; UNSUBSCRIBE A@; PUNSUBSCRIBE A@*; SUNSUBSCRIBE B@ < PUBLISH A# 1",
    "CLIENT TRACKING ON > GET A@; HGET B f# < SET A@ 1; DEL A@; HSET B f #",
    "> CLIENT TRACKING ON BCAST PREFIX A#; SET A# 1; DEL A#; CLIENT TRACKING OFF",
    "READONLY > GET A#; SCAN 0 MATCH A#*; INCR B; WAIT 0 9999",
    "> SET A 1 PXAT LATER; DEL A; SET A 1 PXAT LATER; PERSIST A; SET B 1 PXAT LATER; SET B 1 EX #0",
    "> SET A# 1 EX 9999; SET B# 1 PX 1; DEL A@; DEL A; SET A 1 PXAT LATER",
    "HSET A old 1 > HSETEX A PXAT LATER FIELDS 2 f# 1 same 1; HDEL A f@; HPERSIST A FIELDS 1 same",
    "> HSETEX A EX #0 FIELDS 1 same 1; HSETEX A PX 1 FIELDS 1 f# 1; HSETEX B# EX 9999 FIELDS 1 f 1; DEL B@",
    "> HSET A f# LONG; HDEL A f@; HSCAN A 0 COUNT 2; HRANDFIELD A",
    "> SADD A #LONG; SREM A @LONG; SSCAN A 0 COUNT 2; SRANDMEMBER A",
    "> ZADD A # #LONG # same; ZREM A @LONG; ZSCAN A 0 COUNT 2; ZRANK A same",
    "> RPUSH A #LONG #; LREM A 1 @LONG; LREM A -1 @; LINSERT A BEFORE # x; LREM A 1 x",
    "> RPUSH A# MANY; RPUSH A MANY; LTRIM A -20 -1; COPY A# B#; LPOP A@ 3; RPUSH A@ 1; RENAME A@ B; DEL B@",
    "> HSET A# MANY; SADD B# MANY; HSET A@ f 1; SET A@ 1 PX 1; SUNIONSTORE B B@; UNLINK B@",
    "> XADD A# * MANY; XADD A# * MANY; XADD A# * MANY; XADD A MAXLEN 9 * MANY; MOVE A@ 2; SELECT 2; DEL A@; SELECT 0",
    "> SELECT 4; RPUSH A# MANY; HSET B# MANY; SWAPDB 4 5; FLUSHDB; SELECT 0",
    "> SET A# LONG; RENAME A# B#; COPY B# A; MOVE B# 1; SELECT 1; UNLINK B# A; SELECT 0; DEL A",
    "> EVAL \"redis.call('SET', ARGV[1], 1) return redis.call('DEL', ARGV[1])\" 1 A B#; SORT A# BY B#*",
    f"> FUNCTION LOAD REPLACE {_LIBRARY}; FCALL f# 1 A",
    "> ACL SETUSER A# on nopass ~A#* +@all; ACL DELUSER A@; CLIENT SETNAME A#; CONFIG SET maxmemory-samples 5",
    f"FT.CREATE A PREFIX 1 A {_SCHEMA} > HSET Asame {_DOCUMENT}; HSET A# {_DOCUMENT}; DEL A@"
    " < FT.SEARCH A 'word#|wor*' SORTBY text LIMIT 0 1",
    f"FT.CREATE A PREFIX 1 A {_SCHEMA}; HSET A1 n 1; HSET A2 n 2 > HSET A# n wrong; DEL A@; FT.SEARCH A '@n:[0 #]'"
    " < FT.DICTADD A w#; FT.DICTDEL A w@; FT.ALIASADD A# A; FT.ALIASDEL A#",
    f"FT.CREATE A ON JSON PREFIX 1 A {_JSON_SCHEMA} $.shape GEOSHAPE FLAT > JSON.SET A1 $ {_JSON_DOCUMENT}"
    " < JSON.NUMINCRBY A1 $.n[0] 1; COPY A1 A2 REPLACE; FT.SEARCH A * NOCONTENT",
    "JSON.SET A $ {} > JSON.SET A $.f# [#]; JSON.ARRAPPEND A $.f# 1; JSON.DEL A $.f@",
    "TS.CREATE A RETENTION 5 > TS.ADD A # 1; TS.CREATE B# LABELS l# v#; DEL B@",
    "> VADD A VALUES 2 # 1 e#; VREM A e@; FT.SUGADD B w# 1; FT.SUGDEL B w@",
    "> SET A# 1; MAKO RANGE A B LIMIT 2; DEL A@; RANDOMKEY",
)
"""A cycle has what one client sends first, what it repeats (`>`), and what another client sends meanwhile (`<`).

`A` and `B` begin the cycle's keys in two shards. `#` is the round's number, and `@` that of an earlier round.
"""
LOWERED = {
    "wait._STALE_ALARMS_MAX": (8,),
    "write_times.WRITES_MAX": (20,),
    "write_times.WATCHED_BYTES_MAX": (5000,),
    "rules._TRIMMED_MIN": (4,),
    "uses.RECENT_SPARE": (8,),
    "sizes.LARGE_LENGTH": (3, 3, LARGE_LENGTH),
    "parts.PART_LENGTH": (4,),
    "paging.SHARED_BYTES_MIN": (300,),
    "index._DEAD_SIZE_MIN": (256,),
    "deadline_schedule.REBUILD_AT_ONCE_MAX": (0, 0, 10_000),
}
"""With these limits, what is cleaned up in batches is cleaned up within a few rounds, and few elements are large."""
LAG, FIRST_ROUNDS, ROUNDS_MAX = 8, 16, 512
CYCLES_IN_A_CLUSTER = 10
ACCOUNT_BYTES = 256
"""So many bytes in `INFO memory` count as one element."""
_KEY, _EARLIER = re.compile(r"\b[AB](?![A-Z])"), re.compile("@(?![a-z])")
_MANY = " ".join(f"{at}LONG" for at in range(8))
_ACCOUNT = re.compile(r"(mem_account_(?:keys|values|clients|in_flight|scripts)):(\d+)")


class Regulars:
    """One run. It doubles the rounds twice, and then for as long as something grows with them.

    A lone node plays all cycles twice, because only cold values are stored in pages.
    """

    def __init__(self, seed: int, shards: int | None = None) -> None:
        self.rng = rng = Random(f"regulars {seed}")
        self.size, self.shards = (3, shards) if shards else ((1, 1), (3, 3), (1, 1), (3, 1))[seed % 4]
        lone = [each for each in CYCLES if "READONLY" not in each]
        self.cycles = lone if self.size == 1 else rng.sample(CYCLES, CYCLES_IN_A_CLUSTER)
        self.limits = {name: rng.choice(values) for name, values in LOWERED.items()}
        self.rounds, self.is_cold, self.clock = 0, False, Clock()

    def story(self) -> str:
        place = f"{self.size} nodes and {self.shards} shards{' with cold values' * self.is_cold}"
        return f"{self.rounds} rounds on {place}: {self.limits}: {self.cycles}"

    def run(self) -> None:
        """Raises: AssertionError."""
        for is_cold in (False, True) if self.size == 1 else (self.rng.random() < 0.3,):
            self.rounds, self.is_cold = 0, is_cold
            self._play()

    def _play(self) -> None:
        with ExitStack() as stack:
            if self.rng.random() < 0.5:
                lower_sizes(stack, self.rng)
            if self.is_cold:
                stack.enter_context(everything_cold())
            for name, value in self.limits.items():
                set_limit(stack, name, value)
            stack.callback(System.shut_down)  # it recounts the memory, with the same sizes
            self._begin()
            counts: list[Counter[str]] = []
            while len(counts) < 3 or (_following(counts) and self.rounds < ROUNDS_MAX):
                for _ in range(self.rounds or FIRST_ROUNDS):
                    self._play_round()
                counts.append(self._count())
        assert not _following(counts), f"something grows with its history: {_following(counts)}"

    def _begin(self) -> None:
        settings = {"shards": self.shards, "log_bytes_keep": 4096, "tick_seconds": 0.25, "quiesce_seconds": 5}
        settings["log_bytes_per_checkpoint"] = self.rng.choice((30_000, 30_000, 1 << 26))
        self.world = world = World(self.rng.getrandbits(30), self.size, spreads_leaders=True, **settings)
        self.clock = world.clock
        world.ask(1, "CONFIG SET stream-node-max-entries 4")  # a node keeps the bytes of its deleted entries
        self.pairs = [[Client(self.rng.choice(world.up())) for _ in "><"] for _ in self.cycles]
        for client in (each for pair in self.pairs for each in pair):
            self._send(client, 0, "HELLO 3")
        self._await_replies()
        for at, (cycle, pair) in enumerate(zip(self.cycles, self.pairs)):
            self._send(pair[0], at, _parts(cycle)[0])
        self._await_replies()

    def _play_round(self) -> None:
        self.rounds += 1
        for turn in (0, 1):
            for at, (cycle, pair) in enumerate(zip(self.cycles, self.pairs)):
                self._send(pair[turn], at, _parts(cycle)[turn + 1])
            self.world.run(5 if self.size == 1 else 20)  # the first clients block
        self._await_replies()

    def _send(self, client: Client, at: int, text: str) -> None:
        number = 1000 + self.rounds
        text = _KEY.sub(lambda found: f"{{{found[0].lower()}}}{at}:", _EARLIER.sub(str(number - LAG), text))
        blanks = {"\\#": "\0", "#": number, "\0": "#", "MANY": _MANY, "LONG": "x" * 70, "LATER": ABSOLUTE_MS}
        for blank, value in blanks.items():
            text = text.replace(blank, str(value))
        client.replies = b""
        client.say(*commands_of(text), [b"ECHO", b"the end"])

    def _await_replies(self) -> None:
        for cycle, client in ((cycle, each) for cycle, pair in zip(self.cycles, self.pairs) for each in pair):
            self.world.until(lambda client=client: b"the end" in client.replies)
            errors = [each for each in replies(client) if isinstance(each, Exception)]
            assert not errors, f"a cycle has an error: {errors} in {cycle}"

    def _count(self) -> Counter[str]:
        world = self.world
        world.run(1000 * QUIET_SECONDS)
        clients = [world.send(process.id, "SAVE", "INFO memory", "QUIT") for process in world.up()]
        world.run(2000)
        counted = Counter[str]()
        for name, size in (each for client in clients for each in _ACCOUNT.findall(replies(client)[1])):
            counted[name] += int(size) // ACCOUNT_BYTES
        return sum(map(holdings, world.up()), counted)


def _parts(cycle: str) -> tuple[str, str, str]:
    first, repeated = re.split("(?:^| )> (?=[A-Z])", cycle)
    own, _, other = repeated.partition(" < ")
    return first, own, other


def _following(counts: list[Counter[str]]) -> dict[str, list[int]]:
    """Returns what has grown by one in eight rounds or faster, in every doubling."""
    rounds = [FIRST_ROUNDS << at for at in range(len(counts))]
    lengths = {name: [each[name] for each in counts] for name in counts[-1] if not is_bounded(name)}
    return {
        name: each
        for name, each in lengths.items()
        if all(8 * (after - before) >= played for (before, after), played in zip(pairwise(each), rounds))
    }
