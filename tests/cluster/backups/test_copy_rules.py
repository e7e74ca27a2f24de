"""Every kind of copy follows the five rules of docs/adr/0286. `KINDS` has a check, or a reason, for each pair."""

import re
import signal
import socket
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

from makoredis.base.record import wire_decoder
from makoredis.server.state.lineage import grown_id
from makoredis.server.state.takeovers import LOADS, STANDBY_COPY, TAKEOVER, copies_of
from makoredis.server.transfer.standby import Role, consumer_of
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_redis_replicas import catch_up, port_of, serving
from tests.cluster.backups.test_standby import following
from tests.cluster.following import makoctl
from tests.cluster.processes import ROOT, WAIT_SECONDS, Commands, wait_for
from tests.compat.test_rdb_tool import real_server
from tests.forked_process import MAKOCTL, MAKOREDIS, run_forked, start_forked
from tools.ports import free_ports

pytestmark = pytest.mark.redis
NO_SLEEP = "import time; time.sleep = lambda seconds: None\n"
SUSPENDED = """
import os, signal
from makoredis.copying.loader.target import Target
from resp.replies import Error
send = Target.send
def suspended(self, requests):
    if requests and requests[0][1][0] in (b"MAKO.LOAD", b"RESTORE"):
        Target.send = send
        os.kill(os.getpid(), signal.SIGSTOP)
        if not isinstance((replies := send(self, requests))[0], Error):
            os._exit(0)
        return replies
    return send(self, requests)
Target.send = suspended
"""
"""The tool stops behind all of its own checks, with its first keys in hand.

If that write lands, the tool exits. A `follow` would go on to copy the key's deletion, which hides the late write.
"""
UNCHECKED = "from makoredis.server.state.conditions import Conditions; Conditions.accepts = lambda *_: True\n"
LIMITED = ("ACL", "SETUSER", "default", "resetkeys", "~public:*", "-@all", "+get", "+ping")
ADMIN = ("ACL", "SETUSER", "admin", "on", ">word", "~*", "&*", "+@all")
LOGIN = ("--user", "admin", "--password", "word")


def from_sources(program):
    """Returns a program that runs another on the sources, because compiled code does not call a patched method."""
    environment = f"os.environ | {{'PYTHONPATH': {str(ROOT)!r}}}"
    return (
        f"import os, sys; os.execve(sys.executable, [sys.executable, '-c', {program!r}, *sys.argv[1:]], {environment})"
    )


class Scene(ExitStack):
    """A scene starts the servers and tools of one check, and ends them."""

    def __init__(self, folder):
        super().__init__()
        self.folder, self._count = folder, 0

    def start(self, program, *words):
        self._count += 1
        log = self.folder / f"process{self._count}.log"
        process = start_forked(words, log, program=program)
        process.output = log.read_text
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def server(self, patch=""):
        """Returns a server with a dump.rdb. It has the user `admin`, as whom `admin` runs commands."""
        (port,) = free_ports(1)
        (folder := self.folder / str(port)).mkdir()
        program = from_sources(patch + MAKOREDIS) if patch else MAKOREDIS
        server = self.start(program, "--port", port, "--dir", folder, "--dbfilename", "dump.rdb")
        server.port, server.dump = port, folder / "dump.rdb"
        server.client = lambda **login: self.enter_context(redis.Redis(port=port, retry=None, **login))
        wait_for(lambda: server.client().execute_command(*ADMIN), "the server is ready")
        server.admin = server.client(username="admin", password="word")
        return server

    def source(self, kind):
        """Returns a source with one key."""
        if kind == "takeover":
            real = self.enter_context(real_server(self.folder))
            real.execute_command(*ADMIN)
            source = SimpleNamespace(port=port_of(real), admin=real)
        else:
            source = self.server()
        source.admin.set("key", "old")
        return source

    def inbound(self, kind, source, target):
        """Returns the program and the words of a copy, which may replace an earlier one."""
        file, port = self.folder / "dump.rdb", ("--port", target.port)
        if kind == "import":
            assert run_forked("export", file, "--port", source.port)[0] == 0
            return MAKOREDIS, "import", file, "--replace", *port
        if kind == "restore":
            ctl("-p", source.port, *LOGIN, "backup", file)
            return MAKOCTL, *port, "restore", "--replace", file
        if kind == "restore --at":
            with Archiver(self.folder).start(source, *LOGIN) as archiver:
                archiver.wait()
            return MAKOCTL, *port, "restore", "--replace", "--at", "latest", *archiver.place
        return MAKOREDIS, "follow", f"127.0.0.1:{source.port}", "--replace", *port

    def suspended(self, program, *words):
        process = self.start(NO_SLEEP + SUSPENDED + program, *words)
        status = Path(f"/proc/{process.pid}/status")
        wait_for(lambda: process.poll() is not None or "T (stopped)" in status.read_text(), "it has stopped")
        assert process.poll() is None, process.output()
        return process


@pytest.fixture
def scene(tmp_path):
    with Scene(tmp_path) as scene:
        yield scene


# -- inbound copies


def has_one_record(scene, kind):
    target = scene.server()
    scene.suspended(*scene.inbound(kind, scene.source(kind), target))
    mark = wire_decoder(Role)(target.admin.execute_command("MAKO", "STANDBY", "GET")).mark
    (record,) = filter(None, [mark, *copies_of(target.admin.execute_command("MAKO", "STANDBY", "TAKEOVERS"))])
    assert getattr(record, "kind", STANDBY_COPY) == kind.split()[0] and record.token
    assert re.search("[0-9a-f]{32}", record.history), "it identifies the source"
    with pytest.raises(redis.BusyLoadingError):
        target.admin.get("key")


def value_after_a_late_write(scene, kind, patch=""):
    """A second tool replaces a suspended one, the key is deleted, and the first one goes on."""
    source, target = scene.source(kind), scene.server(patch)
    program, *words = scene.inbound(kind, source, target)
    first, second = scene.suspended(program, *words), scene.start(NO_SLEEP + program, *words)
    if words[0] == "follow":
        wait_for(lambda: "until Ctrl-C" in second.output(), "the second tool has copied the keys")
        source.admin.delete("key")
    else:
        assert second.wait(WAIT_SECONDS) == 0, second.output()
        target.admin.delete("key")
    wait_for(lambda: target.admin.get("key") is None, "the key is gone")
    first.send_signal(signal.SIGCONT)
    wait_for(lambda: first.poll() is not None or target.admin.get("key"), "the first tool has gone on")
    if not patch:
        assert first.poll() == 1 and "another process has" in first.output(), first.output()
    return target.admin.get("key")


def fences_its_earlier_tool(scene, kind):
    assert value_after_a_late_write(scene, kind) is None


def keeps_the_limits_of_strangers(scene, kind):
    source, target = scene.source(kind), scene.server()
    source.admin.execute_command(*LIMITED)
    program, *words = scene.inbound(kind, source, target)
    if words[0] == "follow":
        program, words = (
            f"import os; os.environ['REDISCLI_AUTH'] = 'word'\n{program}",
            [*words, "--source-user", "admin"],
        )
    refused = scene.start(program, *words)
    assert refused.wait(WAIT_SECONDS) == 1 and "needs no password" in refused.output(), refused.output()
    assert not target.admin.dbsize()
    tool = scene.start(program, *words, "--users", *LOGIN)
    wait_for(lambda: tool.poll() is not None or "until Ctrl-C" in tool.output(), "it has copied the keys")
    assert tool.poll() in (None, 0), tool.output()
    assert target.admin.get("key") == b"old" and target.client().get("public:key") is None
    with pytest.raises(redis.exceptions.NoPermissionError):
        target.client().get("key")


# -- outbound copies


def begin_half_restore(server):
    server.admin.execute_command("MAKO", "RESTORE", "BEGIN", "restore", "monday.backup", 1, "checksum", "token", "ALL")
    server.admin.flushall()


def save(kind, server, file):
    """Returns whether a file was written."""
    if kind == "dump":
        return server.admin.pipeline(transaction=False).save().execute(raise_on_error=False) == [True]
    if kind == "export":
        return run_forked("export", file, "--port", server.port, *LOGIN)[0] == 0
    with makoctl(file.with_name("log"), "-p", server.port, *LOGIN, "backup", file) as process:
        return process.wait(WAIT_SECONDS) == 0


def is_private_file(scene, kind):
    source = scene.source(kind)
    if kind == "archive":
        with Archiver(scene.folder).start(source) as archiver:
            archiver.wait()
        files = [each for each in Path(archiver.place[0]).rglob("*") if each.is_file() and each.stat().st_size]
    else:
        files = [source.dump if kind == "dump" else scene.folder / "file"]
        assert save(kind, source, files[0])
    assert {each.stat().st_mode & 0o777 for each in files} == {0o600}


def keeps_the_whole_file(scene, kind):
    source = scene.source(kind)
    file = source.dump if kind == "dump" else scene.folder / "file"
    assert save(kind, source, file)
    whole = file.read_bytes()
    begin_half_restore(source)
    assert not save(kind, source, file) and file.read_bytes() == whole


def sync(server, *before):
    with socket.create_connection(("127.0.0.1", server.port), WAIT_SECONDS) as connection:
        connection.sendall(b"".join(line + b"\r\n" for line in (*before, b"SYNC")))
        with connection.makefile("rb") as replies:
            return next(line for line in replies if line.startswith((b"-", b"REDIS")))


def refuses_strangers(scene, kind):
    source = scene.source(kind)
    source.admin.execute_command(*LIMITED)
    if kind == "SYNC":
        assert sync(source).startswith(b"-NOPERM")
    elif kind == "snapshot":
        assert "NOPERM" in ctl("-p", source.port, "changes", "--snapshot", status=1)["error"]
    else:
        words = "serve-replicas", "--port", *free_ports(1)
        assert "MAKOREDIS_REPLICA_PASSWORD" in ctl("-p", source.port, *LOGIN, *words, status=1)["error"]


def sends_no_half(scene, kind):
    source = scene.source(kind)
    begin_half_restore(source)
    if kind == "SYNC":  # a tool's connection is exempt from LOADING
        assert b"restore of monday.backup" in sync(source) and b"restore of monday" in sync(source, b"MAKO RESTORE")
    else:
        tool = scene.start(MAKOCTL, "-p", source.port, "changes", "--snapshot")
        assert tool.wait(WAIT_SECONDS) == 1 and "only part of its keys" in tool.output()


def lets_the_replica_keep_its_data(scene, kind):
    source, replica = scene.source(kind), scene.enter_context(real_server(scene.folder))
    tool = scene.enter_context(serving(scene.folder, source))
    replica.replicaof("127.0.0.1", tool.port)
    catch_up(replica, source.admin)
    begin_half_restore(source)
    wait_for(lambda: tool.output().count("keeps its data") >= 2, "the stream has ended, and a new copy is refused")
    assert replica.get("key") == b"old"
    source.admin.execute_command("MAKO", "RESTORE", "END", "token")
    catch_up(replica, source.admin)
    assert replica.get("key") is None


def carries_the_mark(scene, kind):
    source, target = scene.source(kind), scene.server()
    begin_half_restore(source)
    if kind == "standby":
        scene.enter_context(following(scene.folder, source, target))
    else:
        with Archiver(scene.folder).start(source) as archiver:
            moment = archiver.wait()
        target.admin.set("own", 1)
        assert "replaces no data" in archiver.restore(target, moment, status=1)["error"]
        assert target.admin.delete("own")
        assert "stays marked" in archiver.restore(target, moment, status=1)["left_out"][0]
    with pytest.raises(redis.BusyLoadingError):
        target.admin.get("key")
    if kind == "standby":
        assert "no client could use" in ctl("-p", target.port, "promote-standby", status=1)["error"]


# -- lineage


@contextmanager
def reading(scene, kind, node, state):
    """Runs a tool that resumes, and yields a function that waits until it has what the node has."""
    if kind == "archive":
        with Archiver(scene.folder).start(node) as archiver:
            yield archiver.wait
            assert archiver.stop() == 0 and len(archiver.status()["periods"]) == 1
    elif kind == "snapshot":
        position, log = scene.folder / "position", scene.folder / "changes"
        with makoctl(log, "-p", node.port, "changes", "--consumer", "search", "--position-file", position):
            wait_for(position.exists, "it has begun")
            yield (
                lambda: (
                    node.client().set(f"at{node.port}", 1)
                    and wait_for(lambda: f"at{node.port}" in log.read_text(), "it is read")
                )
            )
    elif kind == "standby":
        with following(scene.folder, node, state) as tool:
            assert tool.poll() is None
            yield lambda: catch_up(state.admin, node.client())
    else:
        with serving(scene.folder, node) as tool:
            state.replicaof("127.0.0.1", tool.port)
            yield lambda: catch_up(state, node.client())


def knows_the_grown_cluster(scene, kind):
    """The copy begins at a single node, and goes on at the node that has replaced it."""
    commands = scene.enter_context(Commands(scene.folder))
    first, state = commands.new().start().ready(), None
    if kind in ("standby", "serve-replicas"):
        state = scene.server() if kind == "standby" else scene.enter_context(real_server(scene.folder))
    with reading(scene, kind, first, state) as catch_up_with_node:
        catch_up_with_node()
    second = commands.new().start("--join", first.address).ready()
    wait_for(lambda: len(first.voters()) == 2, "the cluster has grown")
    wait_for(lambda: second.client().execute_command("MAKO", "REMOVE", 1), "the first node is removed")
    first.kill()
    with reading(scene, kind, second, state) as catch_up_with_node:
        catch_up_with_node()


def test_standbys_that_have_grown_from_one_disk_image_share_no_hold():
    assert consumer_of(grown_id("d" * 32, "a" * 32)) != consumer_of(grown_id("d" * 32, "b" * 32))


# -- the table

RULES = ("record", "token", "protection", "whole", "lineage")
OUT, IN = "its target is no cluster", "its source is no cluster"
ONCE = "it is never resumed"
RECORDED = has_one_record, fences_its_earlier_tool
KINDS = {
    "restore": (*RECORDED, keeps_the_limits_of_strangers, "see backup", ONCE),
    "restore --at": (*RECORDED, keeps_the_limits_of_strangers, "see archive", ONCE),
    "import": (*RECORDED, "an RDB file has no users", IN, IN),
    "takeover": (*RECORDED, keeps_the_limits_of_strangers, IN, IN),
    "standby": (*RECORDED, keeps_the_limits_of_strangers, carries_the_mark, knows_the_grown_cluster),
    "backup": (OUT, OUT, is_private_file, keeps_the_whole_file, ONCE),
    "export": (OUT, OUT, is_private_file, keeps_the_whole_file, ONCE),
    "dump": (OUT, OUT, is_private_file, keeps_the_whole_file, ONCE),
    "archive": (OUT, OUT, is_private_file, carries_the_mark, knows_the_grown_cluster),
    "SYNC": (OUT, OUT, refuses_strangers, sends_no_half, ONCE),
    "serve-replicas": (OUT, OUT, refuses_strangers, lets_the_replica_keep_its_data, knows_the_grown_cluster),
    "snapshot": (OUT, OUT, refuses_strangers, sends_no_half, knows_the_grown_cluster),
}
MODULES = {
    "admin/ctl/backup_tool.py": ("backup", "restore"),
    "copying/archive/full_backups.py": ("archive",),
    "copying/archive/restore.py": ("restore --at",),
    "copying/feed/feed.py": ("snapshot",),
    "copying/feed/printing.py": ("snapshot",),
    "copying/feed/replicas.py": ("serve-replicas",),
    "copying/from_redis/export.py": ("export",),
    "copying/from_redis/rdb_import.py": ("import",),
    "copying/from_redis/replay.py": ("takeover",),
    "copying/loader/download.py": ("backup",),
    "copying/loader/restore.py": ("restore",),
    "copying/standby/copying.py": ("standby",),
    "library/changes.py": ("snapshot",),
    "server/transfer/full_copy.py": ("SYNC",),
    "server/transfer/saves.py": ("dump",),
}
"""These modules load keys or read all of them, each for some kinds of copy."""
COPIES_KEYS = re.compile(
    r'\b(Load|Import)\(\S*target|\bRestore\(|begin_(backup|behind)\(|feed\.snapshot|"BACKUP", b"BEGIN'
)


def cells():
    for kind, row in KINDS.items():
        for rule, check in zip(RULES, row, strict=True):
            if callable(check):
                is_costly = (check is knows_the_grown_cluster and kind != "archive") or kind == "restore --at"
                is_costly |= check in (has_one_record, is_private_file, refuses_strangers)
                yield pytest.param(kind, check, id=f"{kind}-{rule}", marks=[pytest.mark.release] * is_costly)


@pytest.mark.parametrize(("kind", "check"), list(cells()))
def test_each_kind_follows_each_rule(scene, kind, check):
    check(scene, kind)


def test_the_table_has_every_kind():
    package = ROOT / "makoredis"
    found = {str(path.relative_to(package)) for path in package.rglob("*.py") if COPIES_KEYS.search(path.read_text())}
    assert found | {"server/transfer/saves.py"} == MODULES.keys(), "a module that copies keys needs its kind here"
    assert {kind for kinds in MODULES.values() for kind in kinds} == KINDS.keys()
    inbound = {kind.split()[0] for kind, row in KINDS.items() if row[:2] == RECORDED}
    assert inbound == {*LOADS, TAKEOVER, STANDBY_COPY}


@pytest.mark.release
@pytest.mark.parametrize("kind", [kind for kind, row in KINDS.items() if row[:2] == RECORDED])
def test_a_late_write_lands_without_the_servers_one_check(scene, kind):
    assert value_after_a_late_write(scene, kind, UNCHECKED) == b"old"


# -- what identifies a load


def test_a_load_is_finished_only_by_one_of_the_same_keys(scene):
    source, target = scene.source("import"), scene.server()
    program, *words = scene.inbound("import", source, target)
    scene.suspended(program, *words).kill()
    first = words[1].rename(scene.folder / "renamed.rdb")
    source.admin.rename("key", "other")
    other = scene.start(*scene.inbound("import", source, target))
    assert other.wait(WAIT_SECONDS) == 1 and "the import of dump.rdb is not finished" in other.output()
    assert "nothing was changed" in other.output() and "RESTORE ABANDON" in other.output()
    assert "partial" not in other.output() and not target.admin.dbsize()
    with pytest.raises(redis.BusyLoadingError):
        target.admin.get("key")
    assert run_forked("import", first, "--replace", "--port", target.port)[0] == 0
    assert target.admin.mget("key", "other") == [b"old", None]

    program, *words = scene.inbound("restore", source, target)
    scene.suspended(program, *words).kill()
    assert "no client could use" in ctl(*words, "--match", "other", status=1)["error"]
    with pytest.raises(redis.BusyLoadingError):
        target.admin.get("key")
    ctl(*words)
    assert target.admin.keys() == [b"other"]


@pytest.mark.parametrize(
    ("earlier", "kind"),
    [
        pytest.param(*pair, marks=[pytest.mark.release] * (pair != ("takeover", "import")))
        for pair in product(["import", "restore", "takeover", "standby"], repeat=2)
        if pair[0] != pair[1]
    ],
)
def test_status_0_behind_a_killed_copy_means_that_clients_get_the_keys(scene, earlier, kind):
    target = scene.server()
    scene.suspended(*scene.inbound(earlier, scene.source(earlier), target)).kill()
    (scene.folder / "dump.rdb").unlink(missing_ok=True)  # a Redis would load it
    tool = scene.start(*(words := scene.inbound(kind, scene.source(kind), target)))
    if words[1] == "follow":
        wait_for(lambda: "until Ctrl-C" in tool.output() or tool.poll() is not None, "it has copied the keys")
        if tool.poll() is None:
            tool.send_signal(signal.SIGINT)
    if tool.wait(WAIT_SECONDS) == 0 or "is not promoted" in tool.output():
        assert target.admin.get("key") == b"old"
    else:
        assert re.search("ABANDON|--abandon|promote-standby|--replace|FLUSHALL", tool.output()), tool.output()


def test_only_the_right_to_a_standbys_role_lets_a_client_write_there(scene):
    source, standby = scene.source("standby"), scene.server()
    scene.enter_context(following(scene.folder, source, standby))
    token = wire_decoder(Role)(standby.admin.execute_command("MAKO", "STANDBY", "GET")).mark.token
    for words in ("RESTORE", "ATTACH", token), ("RESTORE", "ATTACH", ""), ("STANDBY", "ATTACH", ""):
        with pytest.raises(redis.ResponseError, match="another process"):
            standby.admin.execute_command("MAKO", *words)
