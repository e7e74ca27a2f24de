"""A rollback to any point restores every value, whichever keys have rested, woken, gone cold or been paged since."""

from typing import get_args

import pytest

from makoredis.data import effects
from makoredis.data.values.bloom_filter import BloomFilter
from tests.swarm.commands import TYPED
from tests.swarm.rollbacks import NOW_MS, Rollbacks, Run, rest, run_seed

FIXED = [
    "SET k a; APPEND k b; SETRANGE k 1 cd; EXPIRE k 50; COPY k copy; DEL k; SWAPDB 0 1; SWAPDB 0 1; FLUSHDB",
    "PFADD k a; PFADD k b; PFADD k c",
    "RPUSH k a b a c; LREM k 1 a; LINSERT k BEFORE b x; LSET k 0 y; LPOP k 2",
    "HSET k a 1 b 2; HSET k a 3; HEXPIRE k 50 FIELDS 1 a; HDEL k a",
    "SADD k a b; SADD k c; SREM k a; ZADD z 1 a 2 b 3 c 4 d; ZREM z a; ZREMRANGEBYRANK z 0 1",
    "XADD k 1 f v; XADD k 2 f v; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >; XACK k g 1; XSETID k 5; "
    "XTRIM k MAXLEN 1; RENAME k new; XADD new 6 f v",
    'VADD k VALUES 2 1 2 a; VADD k VALUES 2 2 1 b; VSETATTR k a {"n":1}; VREM k a',
    "BF.ADD k a; BF.ADD k b; CMS.INITBYDIM c 9 2; CMS.INCRBY c a 1; TOPK.RESERVE t 2; TOPK.ADD t a b c",
    "TDIGEST.CREATE k; TDIGEST.ADD k 1 2; FT.SUGADD s a 1; FT.SUGADD s b 1; FT.SUGDEL s a",
    'JSON.SET k $ {"a":[1],"s":"x"}; JSON.ARRAPPEND k $.a 2; JSON.STRAPPEND k $.s "y"',
    "XADD k 1 f v; XADD k 2 f v; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >; XNACK k g FAIL IDS 1 1-0; "
    "XDEL k 1; XDEL k 2; XGROUP DELCONSUMER k g c; XGROUP DESTROY k g",
    "XADD k IDMP p a * f v; XADD k IDMP p a * f v",
    "TS.CREATE k; TS.CREATE sum; TS.CREATERULE k sum AGGREGATION sum 10; TS.ADD k 1 1; TS.ADD k 21 1; TS.DEL k 1 1",
    "ARRING k 4 a b c d e; ARRING k 2 f; ARDEL k 0",
    "CF.RESERVE k 4; CF.INSERT k ITEMS a b c d e f g h i j k l; CF.DEL k a; CF.DEL k b; CF.COMPACT k; CF.ADD k m",
    'JSON.SET k $ [[1,2],{"a":[3,4],"b":5},6]; JSON.DEL k $..[0]; JSON.MERGE k $[0] {"a":null,"c":{"d":1}}',
    "FT.CREATE i SCHEMA n NUMERIC; FT.DROPINDEX i",
]
"""With the effects below, these commands have every kind of effect, whatever the random seeds draw."""
WITHOUT_COMMAND = [
    effects.SwapDatabases(0, 1),
    effects.PutLibrary(b"name", b"source"),
    effects.DeleteLibrary(b"name"),
]


def run_fixed(seed, line):
    """Runs some commands, then effects that take more than a command to reach, and rolls all of them back."""
    run = Run(seed, "strings")
    later = [*WITHOUT_COMMAND, effects.BloomCreate(0, b"bloom", BloomFilter.described(10, 0.01, 2, True).header())]
    later += [effects.FilterWrite(0, b"bloom", 0, b"x")]
    later += [effects.StreamForget(0, b"k", 2 * NOW_MS, 10)] * ("IDMP" in line)
    for step in [*[words.encode().split() for words in line.split(";")], *later]:
        run.begin(0)
        run.call(step) if isinstance(step, list) else run.access.apply(step)
        run.check_sharing()
        run.disturb()
    run.migrate()
    run.migrate()
    while run.points:
        run.roll_back()
    return run.seen


@pytest.mark.parametrize("section", TYPED)
def test_a_rollback_restores_the_keyspace_after_random_commands(section):
    for seed in range(2):
        run_seed(seed, section)


def test_a_rollback_restores_the_keyspace_after_every_kind_of_effect():
    seen = set().union(*[run_fixed(seed, line) for line in FIXED for seed in range(3)])
    assert set(get_args(effects.Effect)) - seen == {effects.Published, effects.Ordinal}  # these change nothing


@pytest.mark.release
@pytest.mark.parametrize("seed", range(3, 15))
def test_a_rollback_restores_the_keyspace_with_more_seeds(seed):
    Rollbacks(seed).run()


@pytest.mark.parametrize("change", ["RPOP work 10", "RPUSH work more", "LSET work 0 other"])
def test_a_renamed_list_that_has_changed_and_rests_comes_back_as_it_was(change):
    run = Run(0, "lists")
    run.call([b"RPUSH", b"inbox", *[b"%d" % number for number in range(260)]])
    run.call(b"LTRIM inbox 0 255".split())
    run.begin(0)
    for line in ("RENAME inbox work", "RPOP work 5", change):
        run.call(line.encode().split())
    assert effects.MoveValue in map(type, run.access.effects)
    rest(run.space.by_id[0], run.space.config)
    assert run.space.by_id[0].resting.table.count == 1
    run.roll_back()
