"""Checks the bounds on work, traffic and attempts: a request costs what it touches.

A *scene* is a deployment and a row of `weights`. Commands of the grammar run beside little of that weight, and beside
a hundred times as much. A cost may grow `GROWTH_MAX` times as much as the command's time does in redis-server, or as
its reply if Redis lacks the command. `growth.txt` has the exceptions.

Each command runs in a fork of the simulation, so every call is a first call. It costs the lines that all nodes
execute, and the memory that they allocate, which shows the copies that C code makes. Its CPU time shows C code's
scans. That is the lower one of two further calls. A command that waits gets a third call, because the first one is slow
after the tracing, and the node's timer may run during the second. Times vary with the machine's load, so they fail
only a search (`make sim`), whose findings are run again. The release check reports them, and lets the counts decide.

A short loop hides in the sum of all lines. So beside a weight that grows no key, each function is also judged alone.
"""

import gc
import os
import pickle
import re
import sys
import time
import traceback
import tracemalloc
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from fnmatch import fnmatchcase
from functools import cache
from itertools import islice, product, zip_longest
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

import makoredis
from makobench.servers import start_redis
from makoredis.commands.table import TABLE
from resp.encode import encode_command
from tests.sim.cluster.sockets import ClientSocket, PeerSocket
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, Connection, World
from tests.sim.consensus.network import Clock
from tests.sim.rows import Rows
from tests.swarm.clients import SCRIPT
from tests.swarm.commands import SECTIONS, TYPES, Commands, is_definition, names_in
from tests.swarm.model import name_of
from tests.swarm.plan import draw
from tests.swarm.replies import Error, new_reader
from tests.swarm.weights import (
    FURTHER_LINES,
    GENERIC,
    LARGE,
    PASTS,
    PRESENTS,
    SMALL,
    VISITS,
    WEIGHTS,
    Words,
    commands_of,
)

SITES = {"one node": (1, 1), "a follower": (3, 1), "shards": (3, 3)}
"""Each deployment has its numbers of nodes and shards."""
_PARTS = {part for row in WEIGHTS.values() for part in row.parts}
SCENES = [
    (site, name)
    for name in WEIGHTS
    for site in SITES
    if name not in _PARTS and (site == "shards" or not WEIGHTS[name].forms)
    if site == "one node" or name.partition(", ")[2] in ("", "new", "created")
]
"""A value's history costs the same in every deployment. The parts of a sum help to find which of them is costly."""
_CORE = ("string", "list", "hash", "set", "zset", "stream", "pending entries", "keys", "the connection's past")
_CORE += ("workers of a list", "workers of a group", "documents")
GROWTH_MAX = 3
LINEAR_GROWTH_MIN = 10
"""A time of redis-server that grows this much follows the size. Its fixed part, which varies, hides the rest."""
REDIS_ROUNDS_MAX = 3
"""Before a cost is too high, redis-server is timed in this many rounds, because a busy core inflates a time."""
ATTEMPTS_MAX = 3
LINES_MAX = 500_000
"""Counting is slow, so it ends here. In a drawn scene it ends early for a command that Redis lets grow further."""
PIPELINE_LENGTH, PIPELINES_TO_RECOVER = 60, 3
SLACK = {"lines": 0, "allocated": 50_000, "sent": 500, "logged": 500, "cpu": 150}
FUNCTION_SLACK = 300
"""Each measure has what is added to its value beside little, in lines, bytes or microseconds."""
UNJUDGED = ("MemoryAccounts.release_arguments", "Client.forget_arguments", "count_indexes", "_digest", "KeyOrder._key")
UNJUDGED += ("Uses.trim", "Uses._keep")
"""These count only in the sum. They look at each connection or index about once a second, or do work that writes have
put off: each library is hashed once, up to 512 new documents are sorted in, and eight uses leave a full dict."""
QUERY_BYTES = 150_000
"""A query allocates arrays with an element for each document, so its memory has this further slack."""
WINDOW_MS = 60
"""A request's costs are counted for this long, so that those of the followers are among them."""
WAITS_MS = 15
"""Two calls that take this much simulated time have waited for their timeouts."""
IDLE_MS = 1100
PROBLEMS_MAX = 12
MANY = 100
"""A command with a count is measured with a low one, and with this one."""
OTHER_LINES_MAX = 50
"""A weight that grows no key is measured with this many lines of the grammar."""
GREETINGS = {"": "", "tracking": "HELLO 3; CLIENT TRACKING ON", "READONLY": "READONLY"}
FORMS = ("alone", "pipeline", "MULTI", "WATCH", "script")
"""Each form but the first also uses a key of another shard."""
_OTHER_KEY = b"1:{c}other"
_INDEX = "FT.CREATE i SCHEMA text TEXT n NUMERIC tag TAG"
_LIBRARY = b"#!lua name=count\nredis.register_function('count', function(keys) return #keys end)"
_SOURCE = str(Path(makoredis.__file__).parent)


class Case(NamedTuple):
    words: Words
    greeting: str = ""
    form: str = "alone"
    then: str = ""
    past: str = ""
    lighter: Words | None = None
    """Beside little, this command stands in for one that names an element of the weight."""

    def __str__(self) -> str:
        text = " ".join(word[:40].decode("latin-1") for word in self.words) or "nothing"
        return f"{text!a} ({' '.join([self.greeting, self.form]).strip()}){f' after {self.past}' * bool(self.past)}"

    def beside_little(self) -> "Case":
        return self._replace(words=self.lighter or self.words, past="")

    def is_read(self) -> bool:
        return bool(self.words) and "readonly" in (row := TABLE[name_of(self.words)]).flags and row.name != "PFCOUNT"

    def requests(self) -> list[Words]:
        other = [b"TTL" if self.is_read() else b"INCR", _OTHER_KEY]
        if self.form == "script":
            keys = [*TABLE[name_of(self.words)].keys(self.words), _OTHER_KEY]
            arguments = [word for each in (self.words, other) for word in (b"%d" % len(each), *each)]
            return [[b"EVAL_RO" if self.is_read() else b"EVAL", SCRIPT, b"%d" % len(keys), *keys, *arguments]]
        block = [[b"MULTI"], self.words, other, [b"EXEC"]]
        forms = {"alone": [self.words], "pipeline": block[1:3], "MULTI": block, "WATCH": [[b"WATCH", other[1]], *block]}
        forms["long pipeline"] = [self.words] * PIPELINE_LENGTH
        return forms[self.form] + commands_of(self.then) if self.words else []


class _Maker(Commands):
    """Makes commands on the two keys of each type. A page is short, which the model of the random test cannot check."""

    def __init__(self, seed: int, kind: str) -> None:
        super().__init__(draw(seed, "sim", ",".join([*SECTIONS, "several-databases"]), is_exact=True))
        self.types = [kind] if kind in TYPES.split() else ["string", "hash", "list"]
        self.prefixes, self.spread, self.integer_share, self.has_many = [LARGE, SMALL], 6, 0, False

    def _prefix(self) -> str:
        return LARGE

    def _key(self, kind: str) -> str:
        return self.rng.choice(self.prefixes) + kind

    def _choose(self, token: str) -> str:
        if token in ("1000", "10000", "100000", "1000000"):
            return "10"
        counted = [each for each in token.split("|") if self.has_many and "<count>" in each]
        return counted[0] if counted else super()._choose(token)

    def _count(self) -> int:
        return MANY if self.has_many else super()._count()

    def _document(self) -> str:
        while (document := super()._document())[0] != "{":
            continue
        return document

    def create(self, lines: Iterable[str], prefix: str, count: int) -> list[Words]:
        self.prefixes = [prefix]
        made = [self.expand(line, 1) for _ in range(count) for line in lines]
        self.prefixes = [LARGE, SMALL]
        return made

    def variants(self, line: str, key: bytes) -> Iterator[Words]:
        """Yields each command that a line can become, if it can name a key: once before other keys, and once behind."""
        for name, self.has_many in product(names_in(line), {False, bool(re.search("<count>|<index>", line))}):
            self._tastes = {}
            tries = (self.expand(line.removeprefix("+ "), 1) for _ in range(200))
            found = [*islice((each for each in tries if name_of(each) == name and (not key or key in each)), 30)]
            ends = [(keys[0] == key, keys[-1] == key) for keys in (TABLE[name].keys(each) or [b""] for each in found)]
            yield from [found[ends.index(each)] for each in ((True, False), (False, True)) if each in ends] or found[:1]
        self.has_many = False


class _Client(Connection):
    def __init__(self, process: Any) -> None:
        super().__init__(ClientSocket(process, self._hear))
        self._reader, self._arrived = new_reader(), list[bytes]()
        self.due = self.heard_bytes = 0

    def _hear(self, data: bytes) -> None:
        self._arrived.append(data)
        self.heard_bytes += len(data)

    def send(self, requests: list[Words]) -> None:
        self.due += len(requests)
        if requests:
            self.say(*requests)

    def is_answered(self) -> bool:
        while self._arrived:
            self._reader.feed(self._arrived.pop(0))
            while (reply := self._reader.gets()) is not ...:
                self.due -= not (isinstance(reply, list) and reply[:1] == [b"invalidate"])
        return not self.due

    def ask(self, requests: list[Words]) -> None:
        self.send(requests)
        self.process.world.until(self.is_answered)


def _on_two_shards(text: str) -> list[Words]:
    return commands_of(re.sub(r"\b([AB])(?=[a-z]*\b)", lambda found: LARGE if found[1] == "A" else SMALL, text))


def _batches(commands: Iterable[Words]) -> Iterator[list[Words]]:
    batch, size = [], 0
    for words in commands:
        batch.append(words)
        if (size := size + sum(map(len, words))) > 100_000:
            yield batch
            batch, size = [], 0
    yield batch


def _in_a_fork(function: Callable[[], Any]) -> Any:
    reading, writing = os.pipe()
    if not (child := os.fork()):
        try:
            gc.disable()
            os.write(writing, pickle.dumps(function()))
        except BaseException:  # noqa: BLE001 - the parent raises it
            os.write(writing, pickle.dumps(AssertionError(traceback.format_exc(-6))))
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        result = pickle.load(pipe)
    os.waitpid(child, 0)
    if isinstance(result, AssertionError):
        raise result
    return result


class _Site:
    """A simulated deployment with its data. Clients use a node that does not lead the shard of the large keys."""

    def __init__(self, name: str, data: list[Words], clients: list[list[Words]]) -> None:
        size, shards = SITES[name]
        self.world = world = World(1, size, shards=shards, spreads_leaders=True, quiesce_seconds=0)
        world.until(lambda: world.is_led() and len({world.leader(at + 1) for at in range(shards)}) == shards)
        shard_of = world.node(1).node.shards.slots.shard_of
        self.process = world.leader(shard_of(SMALL.encode())) if size == shards else world.follower()
        loader = _Client(self.process)
        for batch in _batches(data):
            loader.ask(batch)
        for requests in clients:
            _Client(self.process).send(requests)
        world.run_until((world.clock.now // 10**6 + 2) * 10**6 + 330 * MS)  # periodic work has one phase in all sites

    def measure(self, case: Case, is_timed: bool, window_ms: int = 0, lines_max: int = LINES_MAX) -> Counter[str]:
        window_ms = window_ms or (WINDOW_MS if case.words else IDLE_MS)
        return _in_a_fork(lambda: self._measure(case, is_timed, window_ms, lines_max))

    def _visit(self, requests: list[Words]) -> None:
        if {b"MONITOR", b"ACL", b"WAIT", b"PUBLISH"}.isdisjoint(words[0] for words in requests):  # they cost more
            (visitor := _Client(self.process)).send(requests)
            self.world.run(10)
            visitor.close()

    def _apply_earlier_writes(self, until_us: int) -> None:
        """Runs until a time, by which all followers have applied the writes so far.

        They wait for the idle shards, whose timer of one second could otherwise put that work into the next window.
        """
        self.world.run_until(until_us - 500 * MS)
        shards = self.process.node.shards
        shards.freshness.want(shards.knowledge.highest_ts)
        self.world.run_until(until_us)
        assert not any(each.node.shards.snapshot.waiting_count() for each in self.world.up())

    def _measure(self, case: Case, is_timed: bool, window_ms: int, lines_max: int) -> Counter[str]:
        client, requests, costs = _Client(self.process), case.requests(), Counter[str]()
        client.ask(commands_of(GREETINGS[case.greeting] or "PING"))
        if case.form == "long pipeline":
            later_us = self.world.clock.now + 10**6
            for pipeline in [_on_two_shards(PASTS.get(case.past, "PING")), *[requests] * PIPELINES_TO_RECOVER]:
                client.ask(pipeline)
            self._apply_earlier_writes(later_us)
        coordinators = [each.node.shards.coordinator for each in self.world.up()]
        costs.subtract(reply=client.heard_bytes, attempts=sum(each.attempts for each in coordinators))
        with ExitStack() as stack:
            _count(stack, costs, lines_max)
            client.send(requests)
            for at, text in enumerate(VISITS if case.form == "visitors" else ()):
                self._visit(commands_of(text.replace("#", f"visitor{at}:")))
            self.world.run(window_ms)
        costs.update(reply=client.heard_bytes, attempts=sum(each.attempts for each in coordinators))
        self.world.until(client.is_answered)
        times, began_us = [], self.world.clock.now
        for at in range(3 * is_timed):
            if at == 2 and self.world.clock.now - began_us < WAITS_MS * MS:
                break
            began, heard_bytes = time.clock_gettime(time.CLOCK_THREAD_CPUTIME_ID), client.heard_bytes
            client.ask(requests)
            times.append(time.clock_gettime(time.CLOCK_THREAD_CPUTIME_ID) - began)
            costs["exhausted"] |= 4 * (client.heard_bytes - heard_bytes) < costs["reply"]
        costs["cpu"] = round(1e6 * min(times, default=0))
        return costs


def _count(stack: ExitStack, costs: Counter[str], lines_max: int) -> None:
    """Adds the lines and allocations of all nodes, and the bytes that they send to each other and log, to `costs`."""
    lines, send, write = 0, PeerSocket.send, Rows.write
    by_code = Counter[Any]()

    def on_line(frame: Any, event: str, argument: object) -> Any:
        nonlocal lines
        lines += 1
        by_code[frame.f_code] += 1
        if lines == lines_max:
            end()
        return on_line

    def count_sent(socket: PeerSocket, data: bytes) -> int:
        costs["sent"] += (taken := send(socket, data))
        return taken

    def count_logged(rows: Rows, ops: Any) -> None:
        costs["logged"] += sum(len(key) + len(value or b"") for key, value in ops)
        write(rows, ops)

    def end() -> None:
        sys.settrace(None)
        costs["lines"], costs["allocated"] = lines, costs["allocated"] or tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        for code, count in by_code.items():
            costs[f"lines in {code.co_qualname}"] += count * (not code.co_qualname.startswith(UNJUDGED))
        by_code.clear()

    stack.enter_context(patch.object(PeerSocket, "send", count_sent))
    stack.enter_context(patch.object(Rows, "write", count_logged))
    stack.callback(end)
    tracemalloc.start()
    sys.settrace(lambda frame, *_: on_line if frame.f_code.co_filename.startswith(_SOURCE) else None)


class _Redis:
    """A redis-server with the same data, as far as it has the commands."""

    def __init__(self, stack: ExitStack, data: list[Words], clients: list[list[Words]]) -> None:
        target = stack.enter_context(start_redis("memory")).target
        self._data, self._reader = data, new_reader()
        self._socket, *others = (stack.enter_context(target.connect(target.addresses[0])) for _ in [0, *clients])
        self._socket.setblocking(True)
        self._load()
        for other, requests in zip(others, clients):
            other.sendall(b"".join(map(encode_command, requests)))

    def _load(self) -> None:
        for batch in _batches([[b"FLUSHALL"], *self._data]):
            self._ask(*batch)

    def _ask(self, *requests: Words) -> list[Any]:
        self._socket.sendall(b"".join(map(encode_command, requests)))
        replies = []
        while len(replies) < len(requests):
            if (reply := self._reader.gets()) is ...:
                self._reader.feed(self._socket.recv(1 << 20))
            else:
                replies.append(reply)
        return replies

    def microseconds(self, words: Words) -> int:
        """Returns the lowest time of some calls on the same data, or 0 if Redis lacks the command or its keys."""
        words = [{b"UNLINK": b"DEL", b"ASYNC": b"SYNC"}.get(word, word) for word in words]  # we count jobs too
        row, times = TABLE[name_of(words)], []
        keys = row.keys(words)
        dumps = self._ask(*([b"DUMP", key] for key in keys)) if row.is_write and keys else []
        if keys and not self._ask([b"EXISTS", *keys])[0]:
            return 0
        for _ in range(3):
            _, reply, statistics = self._ask([b"CONFIG", b"RESETSTAT"], words, [b"INFO", b"commandstats"])
            if isinstance(reply, Error) and re.search("unknown|syntax|wrong number", reply.text):
                return 0
            times.append(2 + sum(map(int, re.findall(rb"cmdstat_(?!config)\S+?,usec=(\d+)", statistics))))
            if row.is_write and not keys:
                self._load()
            for key, dump in zip(keys, dumps):
                self._ask([b"DEL", key], *[[b"RESTORE", key, b"0", dump]] * bool(dump))
            self._ask(*commands_of("SELECT 1; FLUSHDB; SELECT 2; FLUSHDB; SELECT 0"))
        return min(times)


class Growth(NamedTuple):
    """A row of `growth.txt`."""

    scenes: list[str]
    commands: list[str]
    reason: str

    def covers(self, scene: str, case: Case) -> bool:
        text = b" ".join([*case.words, b""]).decode("latin-1")
        is_its_scene = any(fnmatchcase(scene, each) for each in self.scenes)
        patterns = [each.removesuffix(f" ({case.form})") for each in self.commands]
        return is_its_scene and any(fnmatchcase(text, f"{each} *") for each in patterns)


@cache
def exceptions() -> list[Growth]:
    rows = re.findall(r"(?m)^\[(.*)\] (.*)\n(.*)$", Path(__file__).with_name("growth.txt").read_text())
    return [Growth(scenes.split("; "), commands.split("; "), reason) for scenes, commands, reason in rows]


def in_order(scenes: list[tuple[str, str]], rng: Random) -> list[tuple[str, str]]:
    """Returns all scenes so that a short search meets many kinds of work.

    One node is cheap, so each subject comes there first, after a long life if it has one. Every third scene is a
    cluster's. Those that sum up several weights or types come first, then those of the core types.
    """

    def rank(scene: tuple[str, str]) -> tuple[bool, ...]:
        subject, _, life = scene[1].partition(", ")
        if scene[0] != "one node":
            weight = WEIGHTS[scene[1]]
            is_wide = bool(weight.parts or weight.forms)
            return subject not in _CORE and bool(weight.kind), scene[0] != "shards", not is_wide
        return life != ("with holes" if f"{subject}, with holes" in WEIGHTS else life and "new"), subject not in _CORE

    ranked = sorted(rng.sample(scenes, len(scenes)), key=rank)
    lone, clusters = ([each for each in ranked if (each[0] == "one node") == is_lone] for is_lone in (True, False))
    return [each for turn in zip_longest(lone[::2], lone[1::2], clusters) for each in turn if each]


class Scene:
    """One run. A seed chooses the commands' arguments and forms, and also the scene unless that is given."""

    def __init__(
        self, seed: int, shards: int | None = None, scene: tuple[str, ...] = (), only: str = "", is_timed: bool = True
    ) -> None:
        """`only` is a regular expression for the commands that are measured."""
        scenes = [each for each in SCENES if not shards or (shards > 1) == (each[0] == "shards")]
        self.site, self.name = scene or in_order(scenes, Random(seed // len(scenes)))[seed % len(scenes)]
        self.clock = Clock()
        self.slow = list[str]()
        """These commands' CPU times have grown too much."""
        self.weight, self.is_timed, self.is_drawn = WEIGHTS[self.name], is_timed, not scene
        self.maker = _Maker(Random(f"{seed} {self.site} {self.name}").getrandbits(32), self.weight.kind)
        self.cases = [each._replace(then=self.weight.then) for each in self._draw_cases() if re.search(only, str(each))]
        lines = [line for name in self.weight.sections for line in SECTIONS[name]]
        creators = [line[2:] for line in lines if line[0] == "+"]
        creators = [line for line in creators if not line.startswith(("DEL", "PEXPIRE"))] + ["ZADD <prefix>lex 0,1"]
        self._growers = [line for line in creators if f"<{self.weight.kind}>" in line]
        self._first = [words for prefix in (LARGE, SMALL) for words in self.maker.create(creators, prefix, 6)]
        self._first += [[b"FUNCTION", b"LOAD", _LIBRARY], *commands_of(_INDEX) * bool(self.weight.then)]
        self._first += commands_of(f"XGROUP CREATE {LARGE}stream g 0") + Case([b"GET", b"a"], "", "script").requests()

    def story(self) -> str:
        return f"{len(self.cases)} commands on {self.site}, beside {self.name}"

    def _draw_cases(self) -> Iterator[Case]:
        rng, kind, forms = self.maker.rng, self.weight.kind, self.weight.forms or FORMS
        lines = [line for name in self.weight.sections for line in SECTIONS[name] if not (kind and name in GENERIC)]
        generic = [line for name in self.weight.sections for line in SECTIONS[name] if kind and name in GENERIC]
        lines = lines + rng.sample(generic, len(generic) // 3) if kind else rng.sample(lines, len(lines))
        yield Case([])
        if self.weight.sections and not kind and not self.weight.forms:
            yield Case([], form="visitors")
        further = FURTHER_LINES.get(kind, []) if self.weight.sections else []
        for line in (lines if kind else lines[:OTHER_LINES_MAX]) + further:
            variants = list(self.maker.variants(line, (LARGE + kind).encode() if kind else b""))
            for words in variants if kind else rng.sample(variants, min(2, len(variants))):
                name = name_of(words)
                if self.weight.forms and b"STORE" in b" ".join(words):
                    continue  # it writes the long elements
                is_plain = is_definition(name) or "noscript" in TABLE[name].flags or self.site == "one node"
                yield Case(words) if is_plain else Case(words, rng.choice(["", *GREETINGS]), rng.choice(forms))
        for few, many in zip(self.weight.own(self.weight.much // 100), self.weight.own(self.weight.much)):
            yield Case(many, lighter=few)
        for present, past in product(PRESENTS, PASTS) if not self.weight.sections else ():
            yield Case(*_on_two_shards(present), form="long pipeline", past=past)

    def _contents(self, count: int) -> tuple[list[Words], list[list[Words]]]:
        """Returns the commands that add an amount of the weight, and those of each further client."""
        weight = self.weight
        added = self.maker.create(self._growers, LARGE, count) if "created" in self.name else weight.add(count)
        return [*self._first, *added, *commands_of(weight.then)], weight.connect(count)

    def run(self) -> None:
        """Raises: AssertionError."""
        assert not (problems := self.problems() + self.slow), "\n".join(problems)

    def problems(self) -> list[str]:
        """Returns the counts that break their bounds, and fills `slow`."""
        contents = [self._contents(count) for count in (self.weight.much // 100, self.weight.much)]
        with ExitStack() as stack:
            stack.callback(System.shut_down)
            self._redis = cache(lambda: [_Redis(stack, *each) for each in contents])
            site = _Site(self.site, *contents[0])
            self._idle = site.measure(Case([]), False, WINDOW_MS)
            little = dict[str, Counter[str]]()
            for case in map(Case.beside_little, self.cases):
                little[repr(case)] = little.get(repr(case)) or site.measure(case, self.is_timed)
            site = _Site(self.site, *contents[1])
            pairs = ((case, little[repr(case.beside_little())]) for case in self.cases)
            found = ((case, each) for case, was in pairs for each in self._judge(site, case, was))
            place = f"on {self.site}, beside {self.name}"
            return [f"{problem}: {case} {place}" for case, problem in islice(found, PROBLEMS_MAX)]

    def _judge(self, site: _Site, case: Case, little: Counter[str]) -> Iterator[str]:
        if little["attempts"] > ATTEMPTS_MAX * (PIPELINE_LENGTH if case.past or case.form == "visitors" else 1):
            yield f"a lone request takes many attempts: {little['attempts']}"
        if case.is_read() and little["logged"] > self._idle["logged"]:
            yield f"a read is logged: {little['logged']} bytes"
        scenes = [f"{self.site}: {name}" for name in (self.name, *self.weight.parts)]
        if any(each.covers(scene, case) for each in exceptions() for scene in scenes):
            return
        lines_max = 2 * GROWTH_MAX * max(little["lines"], self._idle["lines"]) if self.is_drawn else LINES_MAX
        is_timed = self.is_timed and not little["exhausted"]  # the further calls have found nothing to take
        much = site.measure(case, is_timed, lines_max=min(lines_max, LINES_MAX))
        idle = self._idle if case.words else Counter[str]()

        def growth(name: str) -> float:
            slack = SLACK.get(name, FUNCTION_SLACK)
            slack += little["reply"] * (name in ("sent", "logged"))  # only some paths log the reply
            slack += QUERY_BYTES * (name == "allocated" and self.name == "documents" and str(case).startswith("'FT."))
            return (much[name] - idle[name]) / max(1, max(0, little[name] - idle[name]) + slack, idle[name] / 2)

        allowed, is_apart = GROWTH_MAX, not (self.weight.kind or self.weight.forms or case.past)
        functions = [name for name in much if name.startswith("lines in ")] if is_apart else []
        in_redis = list[tuple[int, ...]]()
        while case.words and not case.past and len(in_redis) < REDIS_ROUNDS_MAX:
            if max(map(growth, [*SLACK, *functions])) <= allowed:
                break
            in_redis.append(tuple(map(_Redis.microseconds, self._redis(), (case.beside_little().words, case.words))))
            few, many = map(min, zip(*in_redis))
            allowed = GROWTH_MAX * max(1, many / few if few else 0, much["reply"] / little["reply"])
            if few and many >= LINEAR_GROWTH_MIN * few:
                allowed = max(allowed, 100)
        if much["lines"] == lines_max < LINES_MAX and allowed * (little["lines"] - idle["lines"]) < LINES_MAX:
            much = site.measure(case, is_timed)
        for _ in range(3):
            if growth("cpu") > allowed:
                much["cpu"] = min(much["cpu"], site.measure(case, is_timed=True)["cpu"])

        def text(name: str) -> str:
            before, after = little[name] - idle[name], much[name] - idle[name]
            return f"a cost grows: {name} from {before} to {after}, over {allowed:.0f} times"

        if growth("cpu") > allowed:
            self.slow.append(f"{text('cpu')}: {case} on {self.site}, beside {self.name}")
        counts = [name for name in SLACK if name != "cpu"] + functions * (allowed < 2 * GROWTH_MAX)
        if growth(name := max(counts, key=growth)) > allowed:
            yield text(name)
