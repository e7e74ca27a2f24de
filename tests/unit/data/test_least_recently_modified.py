"""Under the LRM policies, only a change counts as a use of a key, whether the key is awake or rests."""

from random import Random

import pytest

from makoredis.data.config import DataConfig
from makoredis.data.eviction import POLICIES, Chooser
from makoredis.data.keyspace import Keyspace
from tests.unit.data.test_resting import NOW_MS, rest, run

LATER_MS = NOW_MS + 50_000
CASES = [
    ("SET k 1", "GET k|TOUCH k|SETNX k 2|SET k 2 NX|GETEX k|COPY k o", "SET k 1|INCR k|APPEND k x|EXPIRE k 999"),
    ("HSET k a 1 b 2", "HGETALL k|HSETNX k a 2|HDEL k no", "HSET k a 2|HDEL k a|HEXPIRE k 999 FIELDS 1 a"),
    ("RPUSH k a b", "LRANGE k 0 -1|LREM k 0 no", "RPUSH k c|LPOP k"),
    ("SADD k a b", "SMEMBERS k|SADD k a|SUNIONSTORE o k", "SADD k c|SREM k a|SUNIONSTORE k k"),
    ("ZADD k 1 a 2 b", "ZSCORE k a|ZADD k 1 a", "ZADD k 3 a|ZPOPMIN k"),
    ("XADD k 1 a 1", "XRANGE k - +|XDEL k 9", "XADD k 2 a 1|XDEL k 1"),
]


@pytest.mark.parametrize("rests", [False, True])
@pytest.mark.parametrize(("create", "reads", "changes"), CASES)
def test_only_a_change_resets_the_idle_time(create, reads, changes, rests):
    for line in [*reads.split("|"), *changes.split("|")]:
        space = Keyspace(config=DataConfig(uses_are_changes=True))
        run(space, *create.split())
        for _ in range(1 if line in changes.split("|") else 40):  # enough reads to wake the key
            if rests:
                rest(space.by_id[0], now_ms=LATER_MS)
            run(space, *line.split(), now_ms=LATER_MS)
        idle_seconds = run(space, "OBJECT", "IDLETIME", "k", now_ms=LATER_MS + 10_000)
        assert idle_seconds == (10 if line in changes.split("|") else 60), line


def test_restore_keeps_the_idle_time_that_it_is_given():
    space = Keyspace(config=DataConfig(uses_are_changes=True))
    run(space, "SET", "k", 1)
    run(space, "RESTORE", "copy", 0, run(space, "DUMP", "k"), "IDLETIME", 500)
    assert run(space, "OBJECT", "IDLETIME", "copy") == 500


@pytest.mark.parametrize("name", ["allkeys-lrm", "volatile-lrm"])
def test_resting_keys_that_are_only_read_go_first(name):
    space = Keyspace(config=DataConfig(uses_are_changes=True))
    for number in range(400):
        run(space, "SET", number, "value", "PX", 10**7, now_ms=NOW_MS + 100 * number)
    rest(space.by_id[0])
    for number in range(200):
        run(space, "GET", number, now_ms=LATER_MS)
    chooser, gone = Chooser(space, Random(1)), []
    for _ in range(60):
        gone.append(int(chooser.choose(POLICIES[name], 5, LATER_MS)[1]))
        assert space.by_id[0].remove(b"%d" % gone[-1])
    assert sum(number < 200 for number in gone) > 55
