"""Values that are dropped from memory as soon as they may be: every state is the one that the log leads to."""

from random import Random
from types import SimpleNamespace

import pytest

from makoredis.base.errors import ClientError, Unreadable
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.stored import cold_rows
from makoredis.cluster.stored.cold_rows import ColdReads, attach
from makoredis.cluster.stored.loading import load_replica
from makoredis.data import cold, sizes
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import ExchangeDatabases, MoveValue
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Cold, Keyspace
from makoredis.storage.layout import shard_range
from makoredis.txn.entries import decode_payload
from makoredis.txn.replica.checkpoint import is_settled
from tests.unit.cluster import test_shard_checkpointer as plain
from tests.unit.cluster.test_shard_checkpointer import SHARD
from tests.unit.cluster.world import COMMANDS, DATABASES, NOW_MS, FakeStore, keys_of, state_of

FAR_MS = NOW_MS + 10**11


@pytest.fixture(autouse=True)
def cold_start(monkeypatch):
    def load(engine, table, space, *arguments):
        space.config.cold_values = True
        attach(space, FakeStore(engine), SHARD, ColdReads(), table.checkpoint.generation)
        return load_replica(engine, table, space, *arguments)

    monkeypatch.setattr(plain, "load_replica", load)
    monkeypatch.setattr("makoredis.cluster.stored.loading.VALUE_BYTES_MIN", 0)
    monkeypatch.setattr(sizes, "VALUE_BYTES_MIN", 0)
    monkeypatch.setattr(sizes, "LARGE_LENGTH", 4)


class World(plain.World):
    def drop(self):
        for database in self.local.space.by_id:
            for key in self.checkpointer.droppable(database, list(keys_of(database))):
                value = database.stored(key)
                if not isinstance(value, Cold) and (marker := cold.marker_for(value, is_eager=True)):
                    database.put_cold(key, marker)

    def save_and_drop(self):
        self.end_turn()
        self.release()
        self.checkpoint()
        self.drop()

    def call(self, request):
        """One command as a transaction. Returns its reply."""
        self.now_us += 10
        self.local.tick(self.now_us)
        access = self.local.in_place.access
        reply = call(access, request)
        if access.effects:
            self.local.in_place.commit([(each.db, each.key) for each in access.effects if each.key is not None])
        return reply

    def cold_count(self):
        return sum(database.cold_count for database in self.local.space.by_id)

    def peeked(self):
        """The state, without bringing a value back into memory."""
        found = []
        for database in self.local.space.by_id:
            contents = {key: database.stored(key) for key in keys_of(database)}
            markers = {key: each for key, each in contents.items() if isinstance(each, Cold)}
            assert (database.cold_count, database.cold_bytes) == (len(markers), sum(m.size for m in markers.values()))
            contents |= {key: database.cold.read(key, marker) for key, marker in markers.items()}
            found.append({key: (encode_value(each), database.deadline(key)) for key, each in contents.items()})
        return found


def call(access, request):
    argv = request.encode().split()
    name = argv[0].decode()
    name, skip = (f"{name}|{argv[1].decode()}", 2) if name in ("OBJECT", "XINFO", "XGROUP") else (name, 1)
    access.now_ms = NOW_MS
    access.select(0)
    try:
        return COMMANDS[name].handler(access, *argv[skip:])
    except ClientError as error:
        return error.text


TYPES = {
    "string": ["SET k 10", "INCR k", "APPEND k " + "x" * 100, "SETBIT k 3 1", "GET k", "GETEX k PERSIST"],
    "hyperloglog": ["PFADD k a b c", "PFCOUNT k", "PFADD k d", "PFCOUNT k"],
    "hash": ["HSET k b 1 a 2", "HSET k c " + "v" * 70, "HDEL k c", "HSET k d 1 e 2 f 3", "HGETALL k", "HSCAN k 0"],
    "list": ["RPUSH k a b", "RPUSH k c d e f", "LPOP k", "LSET k 1 x", "LRANGE k 0 -1", "SORT k ALPHA"],
    "set": ["SADD k 3 1", "SADD k x", "SREM k x", "SADD k 7 8 9", "SMEMBERS k", "SSCAN k 0"],
    "sorted set": ["ZADD k 1 a 2.5 b", "ZADD k 3 " + "m" * 70, "ZPOPMAX k", "ZADD k 0 c 0 d 0 e", "ZRANGE k 0 -1"],
    "stream": ["XADD k 1-1 f v", "XGROUP CREATE k g 0", "XREADGROUP GROUP g c STREAMS k >", "XINFO STREAM k FULL"],
    "json": ['JSON.SET k $ {"b":[1,2.0,1e40],"a":"x"}', "JSON.ARRAPPEND k $.b 3", "JSON.GET k"],
    "bloom": ["BF.ADD k a", "BF.MADD k a b", "BF.INFO k"],
    "cuckoo": ["CF.ADD k a", "CF.DEL k a", "CF.INFO k"],
    "sketch": ["CMS.INITBYDIM k 10 2", "CMS.INCRBY k a 3", "CMS.QUERY k a"],
    "top-k": ["TOPK.RESERVE k 2", "TOPK.ADD k a b a", "TOPK.LIST k WITHCOUNT"],
}
ANY_TYPE = ["TYPE k", "OBJECT ENCODING k", f"PEXPIREAT k {FAR_MS}", "DUMP k", "COPY k c", "RENAME k r", "DUMP r"]


@pytest.mark.parametrize("kind", TYPES)
def test_every_type_gives_the_same_replies(kind):
    world, access = World(), Access(Keyspace(DATABASES, DataConfig()), Random(1))
    for request in [each for first in TYPES[kind] for each in (first, "OBJECT ENCODING k")] + ANY_TYPE:
        assert repr(world.call(request)) == repr(call(access, request)), request
        world.save_and_drop()
        assert world.cold_count() == access.database.size
    world.start()
    assert world.cold_count() == 2 and state_of(world.local.space) == state_of(access.space)


@pytest.mark.parametrize(
    "create",
    [
        ["HSET k f v", f"HPEXPIREAT k {FAR_MS} FIELDS 1 f"],
        ["TS.ADD k 1 1"],
        ["TDIGEST.CREATE k"],
        ["SET k \0mako-once-1\0" + "r" * 40],
    ],
)
def test_what_stays_in_memory(create):
    world = World()
    world.do(*create)
    world.save_and_drop()
    assert world.cold_count() == 0
    world.start()
    assert world.cold_count() == 0


@pytest.mark.parametrize(
    "request_",
    [
        "EXISTS k",
        "TYPE k",
        "TTL k",
        "SCAN 0 TYPE list",
        "KEYS *",
        "RANDOMKEY",
        "TOUCH k",
        "DEL k",
        "SET k v",
        "SET k v NX",
    ],
)
def test_commands_that_read_no_value(request_):
    world = World()
    world.do("RPUSH k a", f"PEXPIREAT k {FAR_MS}")
    world.save_and_drop()
    world.engine.rows.clear()
    assert world.call(request_) not in (0, -2, [], [b"0", []])


@pytest.mark.parametrize("table", [b"s", b"p"])
@pytest.mark.parametrize("create", ["SET k " + "x" * 100, "RPUSH k a b c d e"])
@pytest.mark.parametrize("is_missing", [False, True])
def test_a_damaged_row_is_an_error(table, create, is_missing):
    world = World()
    world.do(create)
    world.save_and_drop()
    key, value = next(world.engine.scan(*shard_range(table, SHARD)))
    world.engine.write([(key, None if is_missing else value[:-1] + bytes([value[-1] ^ 1]))])
    with pytest.raises(Unreadable, match="--repair"):
        world.call("DUMP k")
    assert world.call("EXISTS k") == 1


def test_a_closed_store_is_waited_for_once(monkeypatch):
    world, naps = World(), []
    world.do("SET k v")
    world.save_and_drop()
    monkeypatch.setattr(cold_rows, "time", SimpleNamespace(sleep=naps.append))
    monkeypatch.setattr(cold_rows, "monotonic", lambda: sum(naps))
    monkeypatch.setattr(world.local.space.by_id[0].cold._store, "is_open", False)
    for _ in range(2):
        with pytest.raises(Unreadable, match="free some space"):
            world.call("GET k")
        assert sum(naps) == pytest.approx(cold_rows.REOPEN_SECONDS, abs=0.1)


def change(world, rng):
    key, other = rng.sample("abcd", 2)
    access, draw = world.local.in_place.access, rng.random()
    if draw < 0.04:
        access.apply(ExchangeDatabases(0, 1))
    elif draw < 0.12 and access.space.by_id[0].stored(key.encode()) is not None:
        access.apply(MoveValue(0, other.encode(), 0, key.encode()))
        world.call(f"DEL {key}")
    requests = [
        f"SET {key} {'v' * rng.randint(1, 90)}{draw}",
        f"DEL {key}",
        f"APPEND {key} x",
        f"RPUSH {key} 1 2 {draw}",
    ]
    requests += [f"PEXPIREAT {key} {FAR_MS + rng.randrange(9)}", f"GET {key}", f"LPOP {key}"]
    world.call("FLUSHDB" if draw > 0.98 else rng.choice(requests))


def replayed(world, count, ts=1 << 62):
    space = Keyspace(DATABASES)
    for transaction in (each for payload in world.log[:count] for each in decode_payload(payload).transactions):
        for effect in transaction.effects if transaction.ts <= ts else ():
            effect.apply(space)
    return state_of(space)[0]


def wander(seed):
    """Returns how many markers it has met."""
    rng, world, met = Random(seed), World(), 0
    for _ in range(90):
        action = rng.random()
        if action < 0.3:
            change(world, rng)
            if rng.random() < 0.8:
                world.end_turn()
        elif action < 0.4:
            world.lags = rng.random() < 0.3  # final, and ahead of the node's snapshot: stepping down rolls it back
            world.release()
        elif action < 0.43:
            world.hold()
        elif action < 0.5:
            world.follow()
            if world.local.is_whole:
                assert world.peeked() == replayed(world, len(world.log), world.local.ts)
            for _ in range(rng.randrange(4)):
                world.checkpointer.tick(1 << 60)
                world.write_disk(2)
                world.drop()
            world.lead()
        elif action < 0.52:
            world.start()
        else:
            world.checkpointer.request()
            for _ in range(rng.randint(1, 6)):
                world.checkpointer.tick(1 << 60)
                world.write_disk(rng.randint(0, 4))
        world.drop()
        met += world.cold_count()
        if not world.local.has_entry():
            assert world.peeked() == replayed(world, len(world.log))
    return met


def test_a_random_course():
    assert sum(map(wander, range(40))) > 500


def drop_too_early(monkeypatch):
    """A value is dropped before its row is valid."""
    droppable = ShardCheckpointer.droppable

    def mutated(self, database, keys):
        saving, self._saving = self._saving, {}
        try:
            return droppable(self, database, keys)
        finally:
            self._saving = saving

    monkeypatch.setattr(ShardCheckpointer, "droppable", mutated)


def replace_row_under_undo(monkeypatch):
    """A row is replaced while an undo needs it."""

    def is_final(self, capture):
        return is_settled(capture.rows_ts, capture.local.ts, capture.local.complete_to, self.replica.snapshot.knowledge)

    monkeypatch.setattr(ShardCheckpointer, "_is_final", is_final)


@pytest.mark.parametrize("mutate", [drop_too_early, replace_row_under_undo])
def test_a_broken_rule_is_noticed(mutate, monkeypatch):
    mutate(monkeypatch)
    with pytest.raises((AssertionError, Unreadable)):
        for seed in range(40):
            wander(seed)
