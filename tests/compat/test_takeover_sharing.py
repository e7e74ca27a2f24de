"""A takeover spares the libraries, indexes and keys that are not its source's, or it fails."""

import signal
from contextlib import closing

import pytest

from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis.rdb_import import Import
from makoredis.copying.from_redis.source_keys import SourceKeys
from makoredis.copying.from_redis.takeover import Claim
from makoredis.copying.loader.target import Target
from makoredis.server.state.takeovers import copies_of
from tests.cluster.processes import wait_for
from tests.compat import test_takeover, test_takeover_identity
from tests.compat.takeovers import real_cluster
from tests.compat.test_follow import following
from tests.compat.test_follow_completeness import VALKEY, port_of, stop
from tests.compat.test_takeover import address_of, follow_once

real, target, log = test_takeover.real, test_takeover.target, test_takeover.log
other = test_takeover_identity.other


def library(name, result=1):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"


def names(client):
    return sorted(row[b"library_name"] if isinstance(row, dict) else row[1] for row in client.function_list())


def test_a_flush_deletes_only_the_sources_libraries(real, target, log):
    ours = target.client()
    ours.function_load(library("own"))
    real.function_load(library("restored"))
    payload = real.function_dump()
    real.function_load(library("first"))
    with following(real, target, log, "--replace") as process:
        real.pipeline().function_flush().function_load(library("second")).function_restore(payload, "FLUSH").execute()
        status, text = stop(process, log)
    assert (status, names(ours)) == (0, [b"own", b"restored"]), text


def test_a_restore_does_not_overwrite_the_targets_library(real, target, log):
    target.client().function_load(library("own"))
    real.function_load(library("own", 2))
    payload = real.function_dump()
    real.function_flush()
    with following(real, target, log) as process:
        real.function_restore(payload, "REPLACE")
        status, text = stop(process, log)
    assert (status, target.client().fcall("own", 0)) == (1, 1), text


def test_a_flush_spares_the_targets_index(real, target, log):
    target.client().execute_command("FT.CREATE", "own", "SCHEMA", "title", "TEXT")
    with following(real, target, log) as process:
        real.flushall()
        status, text = stop(process, log)
    assert (status, len(target.client().execute_command("FT._LIST"))) == (1, 1), text


def test_a_stale_library_is_refused_after_flushall(real, target, log):
    ours = target.client()
    ours.pipeline().set("own", 1).function_load(library("own")).execute()
    real.function_load(library("stale"))
    with following(real, target, log) as process:
        real.flushall()
        assert process.wait(60) == 1
    real.function_flush()
    ours.flushall()
    status, text = follow_once(real, target, log)
    assert status == 1 and "'stale'" in text and "FUNCTION DELETE" in text, text
    ours.function_delete("stale")
    assert (follow_once(real, target, log)[0], names(ours)) == (0, [b"own"])


@pytest.mark.long
def test_the_libraries_of_a_redis_cluster(target, log, tmp_path):
    ours, second_log = target.client(), tmp_path / "second"
    ours.function_load(library("own"))
    with real_cluster(tmp_path) as (first, second):
        for master in first, second:
            master.function_load(library("shared"))
        with following(first, target, log) as one, following(second, target, second_log) as two:
            first.function_flush()
            assert (stop(one, log)[0], names(ours)) == (0, [b"own"])
            status, text = stop(two, second_log)
            assert status == 1 and "'shared'" in text, text
        assert (follow_once(second, target, log, "--replace")[0], names(ours)) == (0, [b"own", b"shared"])
        with following(first, target, log) as one:
            first.pipeline().function_load(library("shared")).function_load(library("own", 2)).execute()
            status, text = stop(one, log)
        assert (status, ours.fcall("own", 0)) == (1, 1) and "'own'" in text, text


@pytest.mark.long
@pytest.mark.parametrize("when", ["snapshot", "later", "never"])
def test_independent_sources_that_share_a_key(real, other, target, log, tmp_path, when):
    ours, second_log = target.client(), tmp_path / "second"
    real.set("snapshot", "first")
    other.set("snapshot" if when == "snapshot" else "another", "second")
    with following(real, target, log) as one, following(other, target, second_log, "--replace") as two:
        real.set("later", "first")
        wait_for(lambda: ours.exists("later"), "the first write is here")
        other.set(when, "second")
        statuses = stop(two, second_log)[0], stop(one, log)[0]
    assert statuses == {"snapshot": (1, 0), "later": (1, 0), "never": (0, 0)}[when], log.read_text()


@pytest.mark.long
@pytest.mark.parametrize("write", [("SET", "shared", 1), ("FUNCTION", "LOAD", library("shared")), ("SET", "own", 2)])
def test_a_source_whose_tool_has_ended_keeps_its_data(real, other, target, log, tmp_path, write):
    ours = target.client()
    real.pipeline().set("own", 1).rpush("shared", 1).execute()
    other.pipeline().set("shared", 2).function_load(library("shared", 2)).execute()
    with following(real, target, log) as process:
        real.lpop("shared")
        wait_for(lambda: not ours.exists("shared"), "the list is gone")
        assert follow_once(other, target, tmp_path / "second")[0] == 0
        real.execute_command(*write)
        status, text = stop(process, log)
    assert (ours.get("shared"), ours.fcall("shared", 0)) == (b"2", 2)
    assert (status, "'shared'" in text) == ((0, False) if "own" in write else (1, True)), text


def test_no_process_waits_for_another_one(real, other, target, log, tmp_path):
    """The first process is suspended, so it can confirm nothing."""
    ours, second_log = target.client(), tmp_path / "second"
    other.set("shared", "second")
    with following(real, target, log, keeps_others=False) as first:
        first.send_signal(signal.SIGSTOP)
        status, text = follow_once(other, target, second_log)
        assert status == 1 and "keeps others out" in text and not ours.dbsize(), text
    with following(real, target, log, "--replace") as first:
        real.pipeline().flushall().set("own", 1).execute()
        wait_for(lambda: ours.exists("own"), "the flush is repeated")
        wait_for(lambda: not copies_of(ours.execute_command("MAKO", "STANDBY", "TAKEOVERS"))[0].is_exclusive, "it ends")
        first.send_signal(signal.SIGSTOP)
        assert follow_once(other, target, second_log)[0] == 0, second_log.read_text()
        real.set("shared", "first")
        first.send_signal(signal.SIGCONT)
        assert first.wait(60) == 1 and "'shared'" in log.read_text()
    assert ours.mget("own", "shared") == [b"1", b"second"]


def test_no_source_joins_between_the_check_of_a_flush_and_the_flush(real, other, target, log):
    with closing(Target(address_of(target))) as client:
        claim = Claim(client, Address("127.0.0.1", port_of(real), "default", ""), 0, lambda: True)
        claim.prepare(replaces=False, keeps_others=True)
        claim.begin(VALKEY, None)
        with closing(claim):
            assert claim.may_repeat(0, [b"FLUSHALL"])
            status, text = follow_once(other, target, log)
            assert status == 1 and "keeps others out" in text, text


def test_the_keys_of_a_source_are_tracked(target):
    with closing(Target(address_of(target))) as client:
        keys, names = SourceKeys(client), [(db, key) for db in range(3) for key in (b"a", b"b", b"c", b"d", b"e")]
        writes = """SET e 1; FLUSHALL; SELECT 1; SET e 1; FLUSHDB; RPUSH a 1; LPOP a; MSET b 1 c 1; RENAME b d
            ; MOVE c 0; COPY d a DB 0; SWAPDB 1 2; SELECT 0; MULTI; DEL a; SADD a 1; SUNIONSTORE b a e; EXEC"""
        client.send_in_order(0, batch := [line.encode().split() for line in writes.split(";")])
        keys.note(0, batch)
        assert keys.first_foreign(0, [[b"DEL", b"a"], [b"SET", b"a", b"1"], [b"SET", b"e", b"1"]]) is None
        own = [(0, b"a"), (0, b"b"), (0, b"c"), (2, b"d")]
        client.ask_all([(db, (b"SET", key, b"1")) for db, key in names])
        assert [(db, key) for db, key in names if not keys.first_foreign(db, [[b"DEL", key]])] == own


def test_replace_spares_a_key_that_another_source_writes_during_the_copy(target):
    with closing(Target(address_of(target))) as client:
        checked = Import(client, VALKEY, 0, replaces=True, is_whole=False)
        target.client().set("text", "other")
        with pytest.raises(Failed, match="'text'"):
            checked.write()
    assert target.client().get("text") == b"other"
