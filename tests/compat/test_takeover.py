"""A takeover is recorded in its target, and ends with status 0 only if the copy is whole."""

import os
import pty
import signal
import socket
import socketserver
from contextlib import closing, suppress
from itertools import count
from threading import Thread
from types import SimpleNamespace

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis.replay import HistoryWriter
from makoredis.copying.from_redis.takeover import KEPT_MAX
from makoredis.copying.from_redis.verify import verify
from makoredis.copying.loader.rdb_batches import batches_of
from makoredis.copying.loader.target import Target
from makoredis.data.rdb import listpack, types
from resp.encode import encode_command
from resp.parser import RequestParser
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.processes import wait_for
from tests.cluster.security.test_least_rights import RULES
from tests.compat.takeovers import real_cluster, reasons
from tests.compat.test_follow import following, told
from tests.compat.test_follow_completeness import LATE, VALKEY, port_of, stop
from tests.compat.test_rdb_tool import LIBRARY, real_server
from tests.forked_process import MAKOREDIS, pause, run_forked, start_forked
from tools.ports import free_ports


@pytest.fixture
def target(new_server):
    return new_server(port=free_ports(1)[0]).start()


@pytest.fixture
def real(tmp_path):
    with real_server(tmp_path) as client:
        yield client


@pytest.fixture
def log(tmp_path):
    return tmp_path / "log"


def address_of(server):
    return Address("127.0.0.1", server.port, "default", "")


def follow_once(source, target, log, *options, **settings):
    with following(source, target, log, *options, **settings) as process:
        return stop(process, log)


def commands(text):
    return b"".join(encode_command(line.encode().split()) for line in text.split(";"))


# -- the record


@pytest.mark.parametrize("fault", ["eviction", pytest.param("kill", marks=pytest.mark.long)])
def test_the_next_run_deletes_what_the_source_has_deleted(real, target, log, fault):
    ours = target.client()
    ours.set("own", 1)
    real.pipeline().mset({"stays": 1, "goes": 1}).set("timed", 1, pxat=LATE).function_load(LIBRARY).execute()
    with following(real, target, log) as process:
        wait_for(lambda: reasons(target), "health knows of it")
        if fault == "eviction":
            ours.config_set("maxmemory-policy", "volatile-random", "maxmemory", 1)
            assert process.wait(60) == 1 and "evicted 1 keys" in log.read_text()
            ours.config_set("maxmemory", 0)
    target.kill()
    assert "--replace" in reasons(target.start())[0]
    ours = target.client()
    real.pipeline().delete("goes").function_flush().execute()
    status, text = follow_once(real, target, log)
    assert status == 1 and "unfinished takeover" in text and ours.exists("goes")
    status, text = follow_once(real, target, log, "--replace", "--verify")
    assert status == 0 and "1 other keys were kept" in text, text
    assert sorted(ours.keys()) == [b"own", b"stays", b"timed"] and ours.pexpiretime("timed") == LATE
    assert not ours.function_list()
    wait_for(lambda: not reasons(target), "the record is gone")


def test_keys_that_may_be_stale_are_neither_deleted_nor_accepted(real, target, log):
    ours = target.client()
    ours.mset({f"own:{number}": 1 for number in range(KEPT_MAX + 1)})
    real.set("goes", 1)
    with following(real, target, log) as process:
        real.flushall()
        assert process.wait(60) == 1 and "FLUSHALL on 127.0.0.1" in log.read_text()
    status, text = follow_once(real, target, log, "--replace")
    assert status == 1 and "may have left them" in text and ours.dbsize() == KEPT_MAX + 2
    ours.flushall()
    assert follow_once(real, target, log)[0] == 0


def test_verify_finds_an_extra_key_beside_kept_ones(real, target, log):
    target.client().set("own", 1)
    with following(real, target, log, "--verify") as process:
        target.client().set("extra", 1)
        status, text = stop(process, log)
    assert status == 1 and "such as 'extra'" in text


def test_copies_of_an_unfinished_takeover_have_true_deadlines(target, new_server, tmp_path, log):
    other = new_server().start()
    ours, theirs, exported = target.client(), other.client(), tmp_path / "export.rdb"

    def check(client):
        assert (client.pexpiretime("text"), client.hpexpiretime("hash", "f")) == (LATE, [LATE])
        client.flushall()

    with told(VALKEY, "") as port, following(ours, target, log, port=port) as process:
        ctl("-p", target.port, "backup", tmp_path / "backup")
        assert "unfinished takeover" in ctl("-p", other.port, "restore", tmp_path / "backup")["warnings"][0]
        check(theirs)
        assert not reasons(other)
        assert rdb_tool.main(["export", str(exported), "--port", str(target.port)]) == 0
        assert rdb_tool.main(["import", str(exported), "--port", str(other.port)]) == 0
        check(theirs)
        ours.execute_command("ACL", "SETUSER", "default", "-mako|backup")
        assert rdb_tool.main(["export", str(exported), "--port", str(target.port)]) == 1
        assert run_forked("follow", "127.0.0.1:1", "--port", target.port, "--abandon")[0] == 1
        assert run_forked("follow", f"127.0.0.1:{port}", "--port", target.port, "--abandon")[0] == 0
        assert process.wait(60) == 1 and "no longer has this takeover" in log.read_text()
    check(ours)
    wait_for(lambda: not reasons(target), "the record is gone")


def test_a_dump_has_true_deadlines(real, tmp_path, log):
    real.set("timed", 1, pxat=LATE)
    (folder := tmp_path / "target").mkdir()
    target = SimpleNamespace(port=free_ports(1)[0])
    server = start_forked(["--port", target.port, "--dir", folder, "--dbfilename", "own.rdb"], tmp_path / "server")
    try:
        wait_for((ours := redis.Redis(port=target.port)).ping, "the server is ready")
        with following(real, target, log):
            ours.save()
    finally:
        server.kill()
    assert [entry.deadline_ms for entry in next(batches_of(folder / "own.rdb"))] == [LATE]


@pytest.mark.long
def test_an_archive_has_true_deadlines_at_each_moment(real, target, new_server, tmp_path, log):
    other, far = new_server().start(), 51_900_000_000_000
    real.set("timed", 1, pxat=LATE)
    with Archiver(tmp_path).start(target) as archiver:
        archiver.wait()
        with following(real, target, log) as process:
            during = archiver.wait()
            assert stop(process, log)[0] == 0
        target.client().set("far", 1, pxat=far)
        for moment in during, archiver.wait():
            archiver.restore(other, moment)
            assert other.client().pexpiretime("timed") == LATE
    assert other.client().pexpiretime("far") == far


def test_a_bad_record_is_refused(target):
    with pytest.raises(redis.ResponseError, match="invalid takeover"):
        target.client().execute_command("MAKO", "STANDBY", "SETTAKEOVERS", "", "text")
    assert target.client().execute_command("MAKO", "STANDBY", "SETTAKEOVERS", "outdated", "") is None


# -- several sources


def test_the_masters_of_a_redis_cluster(target, tmp_path):
    ours, logs = target.client(), [tmp_path / "log0", tmp_path / "log1"]
    with real_cluster(tmp_path) as (first, second):
        for master, tag in (first, "{b}"), (second, "{a}"):
            master.set(f"{tag}old", 1)
            master.function_load(LIBRARY)
        with following(first, target, logs[0], "--verify") as one, following(second, target, logs[1]) as two:
            for master in first, second:
                master.function_delete("lib")
                master.function_load(LIBRARY)
            first.flushall()
            first.pipeline().set("{b}brief", 1).flushdb().set("{b}new", 1).execute()
            wait_for(lambda: ours.exists("{b}new") and ours.function_list(), "the writes are here")
            for status, text in stop(two, logs[1]), stop(one, logs[0]):
                assert status == 0, text
        assert sorted(ours.keys()) == [b"{a}old", b"{b}new"]

        ours.flushall()
        with following(first, target, logs[0]) as one, following(second, target, logs[1]) as two:
            slot, ids = first.cluster("KEYSLOT", "b"), [each.cluster("MYID") for each in (first, second)]
            second.cluster("SETSLOT", slot, "IMPORTING", ids[0])
            first.cluster("SETSLOT", slot, "MIGRATING", ids[1])
            first.migrate("127.0.0.1", port_of(second), "{b}new", 0, 60_000, replace=True)
            assert two.wait(60) == 1 and "'{b}new' was migrated" in logs[1].read_text()
            status, text = stop(one, logs[0])
            assert status == 1 and "have changed" in text
        assert "is migrating a slot" in follow_once(first, target, logs[0], "--replace")[1]
        for master in second, first:
            master.cluster("SETSLOT", slot, "NODE", ids[1])
        assert "had other slots" in follow_once(second, target, logs[1], "--replace")[1]
        ours.flushall()
        for master in second, first:
            status, text = follow_once(master, target, logs[0], "--verify")
            assert status == 0, text
    assert sorted(ours.keys()) == [b"{a}old", b"{b}new"]
    wait_for(lambda: not reasons(target), "the records are gone")


def test_a_flush_spares_the_keys_of_an_independent_source(real, target, tmp_path, log):
    with following(real, target, log) as process, told(VALKEY, "") as port:
        assert follow_once(real, target, tmp_path / "other", port=port)[0] == 0
        real.flushall()
        assert process.wait(60) == 1 and "has other keys as well" in log.read_text()
    assert target.client().dbsize() == 7


# -- the connections


def test_a_terminal_that_hangs_up(real, target, log):
    real.set("timed", 1, pxat=LATE)
    terminal, device = pty.openpty()
    opening = f"import os\nfor each in 1, 2: os.dup2(os.open({os.ttyname(device)!r}, os.O_RDWR | os.O_NOCTTY), each)\n"
    process = start_forked(["follow", f":{port_of(real)}", "--port", target.port], log, program=opening + MAKOREDIS)
    try:
        os.set_blocking(terminal, False)
        wait_for(lambda: b"bytes behind" in os.read(terminal, 1 << 16), "the tool shows its progress")
        os.close(terminal)
        process.send_signal(signal.SIGHUP)
        assert process.wait(60) == 1
    finally:
        process.kill()
        os.close(device)
    assert target.client().pexpiretime("timed") == LATE and "has failed" in reasons(target)[0]


def test_sigterm_finishes_nothing(real, target, log):
    with following(real, target, log) as process:
        process.terminate()
        assert process.wait(60) == 1 and "only Ctrl-C finishes" in log.read_text()
    assert "has failed" in reasons(target)[0]


def test_ctrl_c_finishes_nothing_beside_a_writer(real, target, log):
    with following(real, target, log) as process:
        process.send_signal(signal.SIGINT)
        wait_for(lambda: real.incr("orders") and process.poll() is not None, "the tool has ended")
        assert process.wait(60) == 1 and "still takes writes" in log.read_text()
    assert "has failed" in reasons(target)[0]


@pytest.mark.parametrize("words", ["DEL plain:{}", "UNLINK timed:{}", "HDEL hash {}"])
def test_ctrl_c_finishes_nothing_beside_a_client_that_deletes(real, target, log, words):
    script = "redis.call('SET', 'plain:' .. i, 1) redis.call('SETEX', 'timed:' .. i, 900, 1)"
    real.eval(f"for i = 0, 2000 do {script} redis.call('HSET', 'hash', i, 1) end", 0)
    numbers = count()
    with following(real, target, log) as process:
        process.send_signal(signal.SIGINT)
        wait_for(lambda: real.execute_command(words.format(next(numbers))) and process.poll() is not None, "it ends")
        assert process.wait(60) == 1 and "still takes writes" in log.read_text()


def test_keys_that_expire_are_no_writes(real, target, log):
    real.eval("for i = 1, 500 do redis.call('PSETEX', i, 20 * i, 1) end", 0)
    with following(real, target, log) as process:
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0, log.read_text()


def test_a_source_whose_auth_takes_no_user(real, target, log, monkeypatch):
    """A proxy refuses the second argument as Redis 5 does."""

    def copy(source, sink):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)

    class Proxy(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", port_of(real))) as behind, suppress(OSError):
                Thread(target=copy, args=(behind, self.request), daemon=True).start()
                parser = RequestParser()
                while data := self.request.recv(1 << 16):
                    for words in parser.parse(data):
                        if words[0] == b"AUTH" and len(words) > 2:
                            self.request.sendall(b"-ERR wrong number of arguments for 'auth' command\r\n")
                        else:
                            behind.sendall(encode_command(words))

    real.set("key", 1)
    real.config_set("requirepass", "word")
    monkeypatch.setenv("REDISCLI_AUTH", "word")
    monkeypatch.setenv("MAKOREDIS_PASSWORD", "word")
    target.client().config_set("requirepass", "word")
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as proxy:
        Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        status, text = follow_once(real, target, log, "--verify", port=proxy.server_address[1])
        proxy.shutdown()
    assert status == 0 and "1 keys verified" in text, text


@pytest.mark.parametrize("less", [[], ["-spublish"]], ids=["documented", "fewer"])
def test_least_rights(target, log, less):
    ours = target.client()
    ours.execute_command("ACL", "SETUSER", "follow", "on", ">word", *RULES["follow"], *less)
    with told(VALKEY, "SCRIPT LOAD return\nMULTI\nSPUBLISH channel 1\nSCRIPT FLUSH\nINCR count\nEXEC") as port:
        status, text = follow_once(ours, target, log, "--user", "follow", "--password", "word", port=port)
    assert status == 0 and ours.get("count") == b"1" and "SCRIPT LOAD is not repeated" in text, text
    assert ("SPUBLISH is not" in text) == bool(less)


def test_a_connection_that_was_closed_in_a_lull(target):
    replay, ours = HistoryWriter(address_of(target), "Redis"), target.client(db=3)
    replay.apply([[b"SELECT", b"3"], [b"INCR", b"count"]])
    assert ours.client_kill_filter(_type="normal", skipme=True)
    replay.apply([[b"INCR", b"count"]])
    with pytest.raises(Failed, match="`databases` must be above"):
        replay.apply([[b"SELECT", b"99"], [b"FLUSHDB"]])
    replay.finish()
    assert ours.get("count") == b"2"


@pytest.mark.long
@pytest.mark.parametrize("durability", ["sync", "interval"])
def test_a_target_that_restarts_in_a_lull(real, new_server, log, durability):
    target = new_server(port=free_ports(1)[0], durability=durability, parameters={"timeout": 1}).start()
    with following(real, target, log, "--verify") as process:
        with target.connect() as idle:
            assert not idle.recv(1)
        real.incr("count")
        wait_for(lambda: real.info()["slave0"]["offset"] == real.info()["master_repl_offset"], "the write is applied")
        pause(process.pid)
        target.kill()
        target.start()
        process.send_signal(signal.SIGCONT)
        real.incr("count")
        status, text = stop(process, log)
    assert (status, "has restarted" in text) == ((0, False) if durability == "sync" else (1, True)), text


def test_a_capped_stream_of_redis_6_is_verified(target, tmp_path):
    """Redis 6.2.6 has saved this file after the same commands."""
    (path := tmp_path / "old.rdb").write_bytes(bytes.fromhex(CAPPED))
    ours = target.client()
    ours.xgroup_create("s", "g", mkstream=True)
    for number in 1, 2, 3:
        ours.xadd("s", {"f": "v"}, id=number, maxlen=1, approximate=False)
        ours.xreadgroup("g", "c", {"s": ">"}, noack=True)
    with closing(Target(address_of(target))) as client:
        assert verify(client.wire(), path, has_exact_deadlines=True, allows_other_keys=False) == 1


CAPPED = (
    "524544495330303039fa0972656469732d76657205362e322e36fa0a72656469732d62697473c040fa056374696d65c246cc386bfa087573"
    "65642d6d656dc200600d00fa0c616f662d707265616d626c65c000fe00fb01000f0173011000000000000000010000000000000000c32b33"
    "13330000001400010102010101816602000103010020010381760204200a0001c00a0002200180150101ff010300010167030000010163e1"
    "f4ddd5a201000000ffad78de2d4b79cf49"
)


def test_deadlines_of_fields_are_compared_as_on_the_source(target):
    """Valkey sends the condition with all fields. The far deadline is not held, and the near one is."""
    replay, far = HistoryWriter(address_of(target), "Valkey"), 6_000_000_000_000
    writes = f"""HSET h a 1 b 1 c 1 d 1; HPEXPIREAT h {LATE} FIELDS 2 a c; HPEXPIREAT h {far} GT FIELDS 2 a b
        ; MULTI; HPEXPIREAT h {far} LT FIELDS 2 c d; HPEXPIREAT h {LATE} LT FIELDS 1 d; EXEC"""
    replay.apply(line.encode().split() for line in writes.split(";"))
    replay.finish()
    assert target.client().hpexpiretime("h", *"abcd") == [far, -1, LATE, LATE]


# -- files


@pytest.mark.parametrize("trailer", ["00ffff", "7fff", "00ffffff", "7fffff"])
def test_both_forms_of_a_listpack_element_at_a_limit_are_read(trailer):
    """Redis 7.0 writes the longer trailers, and Redis 8.8 and Valkey 9.1 the shorter ones."""
    text = bytes((1 << 7 * len(bytes.fromhex(trailer).lstrip(b"\0"))) - 6)
    body = b"\xf0" + len(text).to_bytes(4, "little") + text + bytes.fromhex(trailer) + b"\x07\x01\xff"
    assert listpack.decode((6 + len(body)).to_bytes(4, "little") + b"\2\0" + body) == [text, 7]
    assert listpack.encode_nodes([b"a", text], -5)[1:] == [(types.QUICKLIST_PLAIN, text)], "every Redis reads this"


def test_an_import_whose_keys_are_evicted_fails(real, target, tmp_path):
    """The check beforehand takes overwritten keys to be as large as the new ones."""
    ours = target.client()
    real.mset({number: bytes(100_000) for number in range(200)})
    real.save()
    ours.mset(dict.fromkeys(range(200), 1))
    ours.config_set("maxmemory-policy", "allkeys-random", "maxmemory", ours.info("memory")["used_memory"] + 8_000_000)
    with pytest.raises(Failed, match="raise its maxmemory"):
        rdb_tool.import_file(address_of(target), tmp_path / "dump.rdb", replaces=True)


def test_an_append_only_file_is_imported_whole(real, target, tmp_path):
    ours, single, folder = target.client(), tmp_path / "appendonly.aof", tmp_path / "parts"
    real.set("balance", 100)
    real.save()
    base = (tmp_path / "dump.rdb").read_bytes()
    later = commands(f"PEXPIREAT balance 1000; DECRBY balance 30; PEXPIREAT balance {LATE}; SELECT 1; FLUSHDB")
    folder.mkdir()
    files = {
        single: base + later,
        tmp_path / "plain.aof": commands("SET balance 100") + later,
        tmp_path / "damaged.aof": base + b"?" + later,
        tmp_path / "marked.rdb": base + b"a1" * 20,
        folder / "a.aof.1.base.rdb": base,
        folder / "a.aof.1.incr.aof": later,
        folder / "a.aof.manifest": b"file a.aof.1.base.rdb seq 1 type b\nfile a.aof.1.incr.aof seq 1 type i\n",
    }
    for path, content in files.items():
        path.write_bytes(content)
    target.client(db=1).set("own", 1)
    for path in single, tmp_path / "plain.aof", folder:
        assert run_forked("import", path, "--port", target.port) == (0, f"1 keys imported from {path}\n")
        assert (ours.pexpiretime("balance"), ours.getdel("balance")) == (LATE, b"70")
    for path, cause in (tmp_path / "damaged.aof", "is damaged"), (folder / "a.aof.1.base.rdb", "only one part"):
        status, text = run_forked("import", path, "--port", target.port)
        assert status == 1 and cause in text and not ours.dbsize(), text
    assert rdb_tool.import_file(address_of(target), tmp_path / "marked.rdb", replaces=False)
    assert target.client(db=1).exists("own")


@pytest.mark.parametrize("denied", ["pexpiretime", "dump", "scan", "select", "dbsize"])
def test_an_export_without_a_right_keeps_the_old_file(makoredis_server, tmp_path, denied):
    ours, path = makoredis_server.client(), tmp_path / "dump.rdb"
    path.write_bytes(b"yesterday")
    ours.set("exported", 1)
    ours.execute_command("ACL", "SETUSER", "export", "on", "nopass", "~*", "+@all", "-mako|backup", f"-{denied}")
    status = rdb_tool.main(["export", str(path), "--port", str(makoredis_server.port), "--user", "export"])
    ours.pipeline(transaction=False).delete("exported").acl_deluser("export").acl_log_reset().execute()
    assert status == 1 and path.read_bytes() == b"yesterday"
