"""Compares a search index that has `small_sizes` and a history with a new one, and with a look at each document.

Documents and their fields change, expire and return in bursts, and a job follows them in steps. Between the bursts come
random queries and aggregations. A few files of replies recorded from Redis 8 are also replayed with the small sizes.
"""

import json
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from fnmatch import fnmatchcase
from math import inf
from random import Random
from typing import Any

from makoredis.commands.search.engine import engine_of
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.search.catalog import definitions
from tests.compat import test_recorded
from tests.sim.consensus.network import Clock
from tests.swarm.contents import short
from tests.swarm.replies import Error
from tests.swarm.small_sizes import lower_sizes
from tests.swarm.twins import Copy, in_turn, without_expired_fields
from tests.swarm.weights import Words

Document = dict[str, Any]
"""It has each field under its name, and the deadline of a field `n` under `n ends`."""
Query = tuple[str, Callable[[Document], bool]]
"""This is a text, and what it means."""
SCHEMA = {"t": "TEXT WEIGHT 2", "u": "TEXT", "n": "NUMERIC", "m": "NUMERIC", "g": "TAG", "p": "GEO"}
SCHEMA["v"] = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
WORDS = ("w1", "w2", "w3", "w12", "w21", "w123", "w213", "x12", "x3")
OTHER_WORDS = ("run", "running", "runs", "the")
"""These have stems or are stop words, so only the two indexes are compared for them."""
REQUESTS = (
    "FT.SEARCH i Q WITHSCORES SCORER BM25STD|BM25|TFIDF|TFIDF.DOCNORM|DISMAX NOCONTENT LIMIT 0|0|3 2|5|50",
    "FT.SEARCH i Q SORTBY n|m|g|t ASC|DESC LIMIT 0|2 3|50 RETURN 2 n g",
    "FT.SEARCH i Q SLOP 0|1|3 INORDER| VERBATIM| INFIELDS,1,t| NOCONTENT LIMIT 0 50",
    "FT.SEARCH i Q RETURN 1 t HIGHLIGHT|SUMMARIZE LIMIT 0 3",
    "FT.SEARCH i KNN SORTBY d RETURN 1 d LIMIT 0 50 PARAMS 2 v V",
    "FT.AGGREGATE i Q GROUPBY 1 @g|@n|@m REDUCE COUNT 0 REDUCE SUM|MIN|MAX|AVG|COUNT_DISTINCT 1 @n|@m",
    "FT.AGGREGATE i Q LOAD 3 @__key @n @m FILTER exists(@n)&&@n>2|exists(@m) LIMIT 0|1 2|50",
    "FT.AGGREGATE i Q LOAD 3 @__key @n @t SORTBY 4 @n|@t ASC|DESC @__key ASC MAX 3|50",
    "FT.AGGREGATE i Q ADDSCORES LOAD 1 @__key SORTBY 2 @__score DESC LIMIT 0 4",
    "FT.HYBRID i SEARCH Q VSIM @v $v PARAMS 2 v V",
    "FT.SPELLCHECK i w13|runn|x21 DISTANCE 1|2",
    "FT.TAGVALS i g",
    "FT.SEARCH i Q LIMIT 0 50",
    "FT.AGGREGATE i Q LOAD *",
    "FT.MGET i d0 d1 d2 d3 d4 d5",
)
"""`Q` is a query, `KNN` asks for the nearest documents of one, and `V` is a vector."""
CHANGES = ("new", "new", "set", "set", "unset", "DEL", "RENAME", "expire", "expire fields")
BURSTS, QUERIES, RECORDED_FILES = 40, 10, 7


class Searches:
    """One run. The number of shards means nothing to it."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        self.bursts, self.changes, self.requests = BURSTS, CHANGES, REQUESTS
        self.clock, self.rng = Clock(), Random(f"searches {seed}")
        self.is_json, self.key_count = self.rng.random() < 0.35, self.rng.choice((6, 30, 30))
        self.documents: dict[bytes, Document] = {}
        self.recorded = in_turn(test_recorded.FILES, seed, RECORDED_FILES)
        self.deadlines: dict[bytes, int] = {}

    def story(self) -> str:
        return f"up to {self.key_count} {'JSON documents' if self.is_json else 'hashes'}"

    def run(self) -> None:
        """Raises: AssertionError."""
        with ExitStack() as stack:
            lower_sizes(stack, self.rng)
            steps = [*self.play(Copy(DataConfig(has_peers=True)))]
            for path in self.recorded:
                test_recorded.test_replies_are_those_of_redis_8(path)
        plain = Copy(DataConfig(has_peers=True))
        with without_expired_fields():
            for plain.now_ms, words, reply in steps:
                if not words[0].startswith(b"FT."):
                    plain.space.search = plain.space.changes = None
                right = plain.call(words)
                assert reply == right, f"an index depends on its past: {words}: {short(reply)}, not {short(right)}"

    def play(self, copy: Copy) -> Iterator[tuple[int, Words, Any]]:
        """Runs commands, and yields each with its time and its reply."""

        def call(words: Words) -> tuple[int, Words, Any]:
            return copy.now_ms, words, copy.call(words)

        rng, created_at = self.rng, self.rng.choice((0, 2))
        for burst in range(self.bursts):
            if burst == created_at:
                yield call(self._creation())
            for _ in range(rng.choice((1, 5, 30))):
                yield from map(call, self._change(copy.now_ms))
                if rng.random() < 0.3:
                    engine_of(copy.space).work(Access(copy.space, rng), [*definitions(copy.space.catalog)], 2)
            copy.now_ms += rng.choice((0, 10))
            for key in [key for key, at_ms in self.deadlines.items() if at_ms <= copy.now_ms]:
                del self.documents[key], self.deadlines[key]
            for document in self.documents.values():
                for name in [name for name in SCHEMA if document.get(f"{name} ends", inf) <= copy.now_ms]:
                    del document[name], document[f"{name} ends"]
            for _ in range(QUERIES if burst >= created_at else 0):
                text, is_meant = self._query(2)
                yield (step := call([b"FT.SEARCH", b"i", text.encode(), *b"NOCONTENT LIMIT 0 99 DIALECT 2".split()]))
                meant = sorted(key for key, document in self.documents.items() if is_meant(document))
                is_right = not isinstance(step[2], Error) and [step[2][0], *sorted(step[2][1:])] == [len(meant), *meant]
                assert is_right, f"a query finds other documents: {text}: {step[2]}, not {meant}"
                yield call(self._request(text))

    def _creation(self) -> Words:
        text = f"FT.CREATE i ON {'JSON' if self.is_json else 'HASH'} PREFIX 1 d SCHEMA"
        for name, kind in SCHEMA.items():
            path = f"$.{name}{'[*]' * (name == 'g')} AS " * self.is_json
            text += f" {path}{name} {kind}" + " SORTABLE" * (name in "tnm" and self.rng.random() < 0.5)
        return text.encode().split()

    def _field(self, name: str) -> Any:
        rng = self.rng
        if name in "tu":
            return rng.choices(WORDS + OTHER_WORDS, k=rng.randint(1, 8))
        if name in "gv":
            return rng.sample(WORDS, rng.randint(1, 2)) if name == "g" else [rng.randint(0, 5), rng.randint(0, 5)]
        return f"{rng.randint(0, 3)},0" if name == "p" else rng.randint(-2, 8)

    def _stored(self, name: str, field: Any) -> Any:
        if name in "tu":
            field = " ".join(field)
        if self.is_json:
            return field
        return struct.pack("<2f", *field) if name == "v" else (",".join(field) if name == "g" else str(field)).encode()

    def _change(self, now_ms: int) -> Iterator[Words]:
        """Yields the commands of one change, and makes it in `documents`."""
        rng, documents = self.rng, self.documents
        key, other = (b"d%d" % each for each in rng.sample(range(self.key_count), 2))
        name, kind = rng.choice([*SCHEMA]), rng.choice(self.changes)
        if key not in documents or kind == "new":
            documents[key] = {name: self._field(name) for name in SCHEMA if rng.random() < 0.85}
            stored = {"other": 1 if self.is_json else b"1"} | {
                at: self._stored(at, x) for at, x in documents[key].items()
            }
            self.deadlines.pop(key, None)
            yield [b"DEL", key]
            if self.is_json:
                yield [b"JSON.SET", key, b"$", json.dumps(stored).encode()]
            else:
                yield [b"HSET", key, *(word for name, field in stored.items() for word in (name.encode(), field))]
        elif kind == "set":
            documents[key][name] = field = self._field(name)
            documents[key].pop(f"{name} ends", None)
            if self.is_json:
                yield [b"JSON.SET", key, b"$." + name.encode(), json.dumps(self._stored(name, field)).encode()]
            else:
                yield [b"HSET", key, name.encode(), self._stored(name, field)]
        elif kind == "unset":
            documents[key].pop(name, None)
            documents[key].pop(f"{name} ends", None)
            yield [b"JSON.DEL", key, b"$." + name.encode()] if self.is_json else [b"HDEL", key, name.encode()]
        elif kind == "expire fields" and not self.is_json:
            names, at_ms = rng.sample([*SCHEMA], rng.randint(1, 5)), now_ms + rng.choice((5, 25))
            documents[key] |= {f"{name} ends": at_ms for name in names if name in documents[key]}
            yield [b"HPEXPIREAT", key, *f"{at_ms} FIELDS {len(names)} {' '.join(names)}".encode().split()]
        elif kind.startswith("expire"):
            self.deadlines[key] = now_ms + rng.choice((5, 25))
            yield [b"PEXPIREAT", key, b"%d" % self.deadlines[key]]
        else:
            document, at_ms = documents.pop(key), self.deadlines.pop(key, 0)
            if kind == "RENAME":
                documents[other] = document
                self.deadlines = {name: at for name, at in (self.deadlines | {other: at_ms}).items() if at}
            yield [kind.encode(), key, *[other] * (kind == "RENAME")]

    def _query(self, depth: int) -> Query:
        if not depth or self.rng.random() < 0.3:
            return self._leaf()
        (one, is_one), (other, is_other) = self._query(depth - 1), self._query(depth - 1)
        forms: list[Query] = [
            (f"({one}) ({other})", lambda each: is_one(each) and is_other(each)),
            (f"({one})|({other})", lambda each: is_one(each) or is_other(each)),
            (f"({one}) -({other})", lambda each: is_one(each) and not is_other(each)),
            (f"({one}) ~({other})", is_one),
            (f"-({one})", lambda each: not is_one(each)),
        ]
        return self.rng.choice(forms)

    def _leaf(self) -> Query:
        def has(names: str, pattern: str) -> Callable[[Document], bool]:
            return lambda each: any(fnmatchcase(word, pattern) for name in names for word in each.get(name, ()))

        rng, (one, other), name = self.rng, self.rng.sample(WORDS, 2), self.rng.choice("nm")
        (low, high), pattern = sorted(rng.choices(range(-2, 9), k=2)), rng.choice(("w1*", "*12", "*21*", "w2*"))
        wildcard = rng.choice(("w?", "w*3", "?1*", "w*1*3", "*2?"))
        leaves: list[Query] = [
            (one, has("tu", one)),
            (f"@u:{one}", has("u", one)),
            (pattern, has("tu", pattern)),
            (f"w'{wildcard}'", has("tu", wildcard)),
            (f'@t:"{one} {other}"', lambda each: f" {one} {other} " in f" {_without_stop_words(each.get('t', ()))} "),
            (f"@g:{{{one}|{other}}}", lambda each: has("g", one)(each) or has("g", other)(each)),
            (f"@g:{{{pattern}}}", has("g", pattern)),
            (f"@{name}:[{low} {high}]", lambda each: low <= each.get(name, 99) <= high),
            (f"@{name}:[({low} +inf]", lambda each: low < each.get(name, -99)),
            ("@p:[0 0 150 km]", lambda each: each.get("p") in ("0,0", "1,0")),
        ]
        return rng.choice(leaves)

    def _request(self, text: str) -> Words:
        rng = self.rng
        text = rng.choice((text, text, text, "*", "running", "%w13%", " ".join(rng.sample(WORDS, 2))))
        blanks = {"Q": text.encode(), "V": struct.pack("<2f", *self._field("v"))}
        blanks["KNN"] = f"({text})=>[KNN {rng.choice((1, 4, 40))} @v $v AS d]".encode()
        line = rng.choice(self.requests)
        words = [word for token in line.split() for word in rng.choice(token.split("|")).split(",") if word]
        words += ["DIALECT", "2"] * line.startswith(("FT.SEARCH", "FT.AGGREGATE"))
        return [blanks.get(word, word.encode()) for word in words]


def _without_stop_words(words: list[str]) -> str:
    return " ".join(word for word in words if word != "the")
