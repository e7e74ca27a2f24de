"""Indexes keep up with whatever happens to the keys: changed, taken back, expired, emptied, read in a transaction."""

from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.registry import load
from makoredis.commands.search import engine
from makoredis.commands.search.engine import index_of
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Hash
from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.matching import Matching
from makoredis.search.query.nodes import Range
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.recovery import recover
from makoredis.txn.watermark.tracker import Knowledge
from tests.unit.txn.test_recovery import program

COMMANDS = load()
NUMBERS = Definition(b"numbers", prefixes=[b"a", b"b"], attributes=[Attribute(b"n", b"n", Kind.NUMERIC)])
KEYS = [b"a1", b"a2", b"a3", b"b1", b"b2", b"c1", b"c2"]


class Leader:
    """Runs random transactions, of which some are taken back."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.space = Keyspace()
        self.knowledge = Knowledge([1])
        self.now_ms = 1000
        self.index = self.epoch = 0
        self._lead(Replica(1, self.space))

    def _lead(self, replica: Replica) -> None:
        self.epoch += 1
        self.participant = recover(replica, self.epoch, self.knowledge, program, self.rng, 0)
        self._propose()
        self.participant.chosen(self.index)

    def _propose(self) -> None:
        if self.participant.take_entry() is not None:
            self.index += 1
            self.participant.proposed(self.index)

    def run(self, *words: bytes | int, access: Access | None = None) -> None:
        access = access or self.access()
        name, *arguments = [word if isinstance(word, bytes) else b"%d" % word for word in words]
        COMMANDS[name.decode()].handler(access, *arguments)
        self.commit(access)

    def commit(self, access: Access) -> None:
        if access.effects:
            self.participant.execute(access, [], None)

    def access(self) -> Access:
        return Access(self.space, self.rng, now_ms=self.now_ms)

    def step(self) -> None:
        rng = self.rng
        key, other = rng.sample(KEYS, 2)
        kind = rng.randrange(14)
        if kind < 5:
            self.run(b"HSET", key, b"n", rng.randrange(9)) if self._may_be_hash(key) else self.run(b"DEL", key)
        elif kind < 9:
            some = [(b"DEL", key), (b"SET", key, b"x"), (b"COPY", key, other, b"REPLACE"), (b"PEXPIRE", key, 3)]
            self.run(*some[kind - 5])
        elif kind == 9:
            self.now_ms += 2
        elif kind == 10 and rng.random() < 0.3:
            self.run(*rng.choice([(b"FLUSHDB",), (b"SWAPDB", 0, 1), (b"SWAPDB", 1, 2)]))
        elif kind == 11:
            self._propose()
        elif kind == 12 and rng.random() < 0.5:
            self.participant.chosen(self.index)
        elif kind == 13 and rng.random() < 0.3:
            self._lead(self.participant.step_down()[0])

    def _may_be_hash(self, key: bytes) -> bool:
        access = self.access()
        value = access.peek(key)
        self.commit(access)  # it may have expired
        return isinstance(value, Hash | None)

    def check(self) -> None:
        """Compares the index with the keys as a transaction sees them."""
        access = self.access()
        found = index_of(access, NUMBERS)
        expected = {key for key in KEYS if key[:1] in b"ab" and isinstance(access.in_database(0).peek(key), Hash)}
        assert found.places.keys() == expected
        for key, place in found.places.items():
            value = access.in_database(0).hash(key)
            assert value is not None
            number = float(value.fields[b"n"])
            assert place in Matching(found).find(Range(b"n", number, number))
        self.commit(access)


@pytest.mark.parametrize("seed", range(40))
def test_an_index_is_that_of_the_keys_there_are(seed: int) -> None:
    leader = Leader(seed)
    for _ in range(150):
        leader.step()
        if leader.rng.random() < 0.3:
            leader.check()
        if leader.rng.random() < 0.1:  # within a transaction, which is then given up
            access = leader.access()
            COMMANDS["HSET"].handler(access, b"a9", b"n", b"3")
            COMMANDS["DEL"].handler(access, b"a1")
            assert b"a9" in index_of(access, NUMBERS).places
            access.rollback()
            leader.check()


@pytest.mark.parametrize("has_query", [False, True])
def test_keys_may_change_while_they_are_listed_in_steps(monkeypatch: pytest.MonkeyPatch, has_query: bool) -> None:
    monkeypatch.setattr(engine, "_LISTED_PER_STEP", 1)
    leader, keys = Leader(1), [b"a%d" % number for number in range(20)]
    for key in keys:
        leader.run(b"HSET", key, b"n", 1)
    search = engine.engine_of(leader.space)
    assert search.work(leader.access(), [NUMBERS], 100) and not len(search.indexes()[0])
    for key in keys[:10]:
        leader.run(b"DEL", key)
        leader.run(b"HSET", key + b"new", b"n", 1)
    while not has_query and search.work(leader.access(), [NUMBERS], 1):
        pass
    index = index_of(leader.access(), NUMBERS) if has_query else search.indexes()[0]
    assert set(index.places) == {*keys[10:], *(key + b"new" for key in keys[:10])}


def test_a_query_leaves_a_long_backlog_to_the_job(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "_AT_ONCE_MAX", 2)
    leader = Leader(1)
    for key in KEYS[:5]:
        leader.run(b"HSET", key, b"n", 1)
    access = leader.access()
    access.may_await_index = True
    with pytest.raises(ClientError, match=r"^LOADING the index has 0 of 5 documents"):
        index_of(access, NUMBERS)
    assert access.lacks_index
    while engine.engine_of(leader.space).work(leader.access(), [NUMBERS], 1):
        pass
    assert len(index_of(leader.access(), NUMBERS)) == 5
