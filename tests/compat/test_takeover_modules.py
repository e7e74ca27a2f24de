"""A module's write that has less effect on the target than on the source does not pass unnoticed.

Redis 7.0 has no such modules, so DEBUG REPLICATE puts their writes into its replication stream.
"""

from contextlib import closing

import pytest

from makoredis.admin.tools.aof_import import import_parts
from makoredis.client.wire import Failed
from makoredis.copying.from_redis.indexes import SourceIndexes
from makoredis.copying.from_redis.replay import HistoryWriter
from tests.compat import test_takeover
from tests.compat.test_follow import OF_SEARCH, following
from tests.compat.test_follow_completeness import stop
from tests.compat.test_rdb_tool import SEARCH, real_server
from tests.compat.test_takeover import address_of, commands

target, log = test_takeover.target, test_takeover.log
ITEMS = " ".join(map(str, range(200)))


@pytest.fixture
def real(tmp_path):
    with real_server(tmp_path, enable_debug_command="local", repl_diskless_sync_delay="0") as client:
        yield client


@pytest.fixture
def other(tmp_path):
    (folder := tmp_path / "other").mkdir()
    with real_server(folder, enable_debug_command="local", repl_diskless_sync_delay="0") as client:
        yield client


def follow_writes(real, target, log, writes, *options):
    with following(real, target, log, *options) as process:
        pipeline = real.pipeline()  # Redis wraps nothing around what DEBUG REPLICATE sends
        for write in writes.split(";"):
            pipeline.execute_command("DEBUG", "REPLICATE", *write.split())
        pipeline.execute()
        return stop(process, log)


@pytest.mark.parametrize(
    ("writes", "expected"), [("CF.INSERTNX {}", 1), ("MULTI;SELECT 0;CF.INSERT {};EXEC", 1), ("CF.INSERT {};DEL f", 0)]
)
def test_a_full_filter_leads_to_a_verification(real, target, log, writes, expected):
    status, text = follow_writes(real, target, log, writes.format(f"f CAPACITY 4 ITEMS {ITEMS}"))
    assert status == expected and "cf-max-expansions" in text, text


@pytest.mark.long
def test_an_append_only_file_keeps_all_items_of_a_filter(target, tmp_path):
    path = tmp_path / "appendonly.aof"
    path.write_bytes(commands(f"CF.INSERT f CAPACITY 4 ITEMS {ITEMS}"))
    import_parts(address_of(target), [path], replaces=False)
    assert all(target.client().execute_command("CF.MEXISTS", "f", *ITEMS.split()))


@pytest.mark.long
@pytest.mark.parametrize(("options", "expected", "field"), [((), 1, "old_field"), (("--replace",), 0, "new_field")])
def test_a_later_index_with_the_name_of_the_targets(real, target, log, options, expected, field):
    ours = target.client()
    ours.execute_command("FT.CREATE", "own", "SCHEMA", "old_field", "TEXT")
    status, text = follow_writes(real, target, log, "FT._CREATEIFNX own SCHEMA new_field TEXT", *options)
    assert status == expected and field in str(ours.execute_command("FT.INFO", "own")), text


@pytest.mark.long
@pytest.mark.parametrize(("kind", "expected"), [("TEXT", 0), ("TAG", 1)])
def test_a_later_index_with_the_name_of_another_sources(real, other, target, log, tmp_path, kind, expected):
    create = "FT._CREATEIFNX common SCHEMA title"
    with following(real, target, log) as process:
        assert follow_writes(other, target, tmp_path / "second", f"{create} TEXT")[0] == 0
        real.execute_command("DEBUG", "REPLICATE", *create.split(), kind)
        status, text = stop(process, log)
    assert (status, "'common'" in text) == (expected, bool(expected)), text


def test_the_indexes_of_a_source_are_tracked(target):
    replay = HistoryWriter(address_of(target), "Redis")
    indexes = SourceIndexes(replay.load(SEARCH, replaces=False).catalog)
    writes = [line.encode().removeprefix(b"_").split() for line in OF_SEARCH.strip().splitlines()]
    for write in (each for each in writes if each[0].startswith(b"FT.")):
        indexes.apply(write)
    with closing(replay.target):
        with pytest.raises(Failed, match="missing or different"):
            indexes.check(replay.target)
        replay.apply(writes)
        indexes.check(replay.target)
