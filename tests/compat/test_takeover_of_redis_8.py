"""Real processes take arrays and the streams of Redis 8.8 from it, and give them back."""

import subprocess
from contextlib import contextmanager

import pytest

from makoredis.admin.tools.aof_import import import_parts
from makoredis.copying.loader.requests import requests_of
from makoredis.data.config import DataConfig
from makoredis.data.rdb import listpack, types
from makoredis.data.rdb.file import Entry
from makoredis.data.rdb.payload import _finish, dump, restore
from makoredis.data.rdb_io.writer import Writer
from tests.compat import test_takeover
from tests.compat.harness import InProcessSide, arguments
from tests.compat.newer_servers import program
from tests.compat.test_follow import following
from tests.compat.test_follow_completeness import stop
from tests.compat.test_rdb_tool import real_server
from tests.compat.test_takeover import address_of
from tools.server_command import server_command

target, log = test_takeover.target, test_takeover.log
WRITES = """
ARINSERT {0}a x 12 1.5; ARSET {0}a 18446744073709551614 far; ARRING {0}r 3 a b c d; ARRING {0}r 5 e; ARDEL {0}a 1
INCREX {0}n BYINT 7 UBOUND 5 SATURATE EXAT 4000000000
XADD {0}s IDMP p i MAXLEN ~ 50 * f v; XADD {0}s IDMP p i * f v; XADD {0}s IDMPAUTO p * f w; XADD {0}s IDMPAUTO p * f w
XADD {0}t 1 f v; XADD {0}t 2 f v; XCFGSET {0}t IDMP-MAXSIZE 5; XGROUP CREATE {0}t g 0
XREADGROUP GROUP g c STREAMS {0}t >; XNACK {0}t g FATAL IDS 1 2
"""
READS = """
ARSCAN {0}a 0 18446744073709551614; ARNEXT {0}a; ARLASTITEMS {0}r 9; GET {0}n; EXPIRETIME {0}n
XADD {0}s IDMP p i * f v; XADD {0}s IDMPAUTO p * f w; XRANGE {0}s - +; XPENDING {0}t g IDLE 999999 - + 9
"""


def run(client, lines, prefix):
    client.response_callbacks.clear()
    requests = lines.strip().format(prefix).replace("\n", ";").split(";")
    return [client.execute_command(*request.split()) for request in requests]


@contextmanager
def redis_8(folder, **parameters):
    with real_server(folder, program("MAKOREDIS_REDIS_8"), repl_diskless_sync_delay="0", **parameters) as client:
        yield client


def test_follow_and_export(target, log, tmp_path):
    with redis_8(tmp_path) as real:
        run(real, WRITES, "copied")
        with following(real, target, log) as process:
            run(real, WRITES, "followed")
            status, text = stop(process, log)
        assert status == 0, text
        expected = [run(real, READS, prefix) for prefix in ("copied", "followed")]
    assert [run(target.client(), READS, prefix) for prefix in ("copied", "followed")] == expected
    (back := tmp_path / "back").mkdir()
    subprocess.run([*server_command(), "export", "--port", str(target.port), back / "dump.rdb"], check=True)
    with redis_8(back) as real:
        assert [run(real, READS, prefix) for prefix in ("copied", "followed")] == expected


def test_an_append_only_file(target, tmp_path):
    with redis_8(tmp_path, appendonly="yes", appendfsync="always") as real:
        run(real, WRITES, "")
        expected = run(real, READS, "")
    import_parts(address_of(target), [*tmp_path.glob("appendonlydir/*.incr.aof")], replaces=False)
    assert run(target.client(), READS, "") == expected


@pytest.mark.parametrize("key", [b"a", b"s", b"t"])
def test_a_value_that_is_imported_in_pieces(key):
    source, copy = InProcessSide(), InProcessSide()
    for request in WRITES.strip().format("").replace("\n", ";").split(";"):
        source.execute(arguments(request))
    value = source.space.by_id[0].get(key)
    for _, words in list(requests_of(Entry(0, key, value, 0, 0), is_split=True))[:-1]:
        assert not copy.execute(list(words)).startswith(b"-"), words
    assert dump(copy.space.by_id[0].get(key), DataConfig()) == dump(value, DataConfig())


def _early_hash(type):
    """Returns a payload as the release candidates of Redis 7.4 wrote it: no earliest deadline, and absolute ones."""
    writer = Writer()
    writer.byte(type)
    if type == types.HASH_DEADLINES_EARLY:
        writer.length(2)
        for deadline_ms, field in ((4_000_000_000_123, b"a"), (0, b"b")):
            writer.length(deadline_ms)
            writer.string(field)
            writer.string(b"v")
    else:
        writer.string(listpack.encode([b"a", b"v", 4_000_000_000_123, b"b", b"v", 0]))
    return _finish(writer, types.VERSION_WITH_FIELD_DEADLINES)


@pytest.mark.parametrize("type", [22, 23])
def test_the_early_forms_of_hashes_with_deadlines(type, tmp_path):
    value = restore(_early_hash(type))
    assert (value.fields, value.deadlines.by_name) == ({b"a": b"v", b"b": b"v"}, {b"a": 4_000_000_000_123})
    with redis_8(tmp_path) as real:
        real.restore("h", 0, _early_hash(type))
        assert real.hpexpiretime("h", "a", "b") == [4_000_000_000_123, -1]
