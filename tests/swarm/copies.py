"""The table of the actions that copy data. Every copy has to equal the model at its moment.

A copy that is taken in a storm is checked at the next rest, when the history up to its moment is known.
"""

import json
import re
import shlex
import subprocess
from base64 import b64decode
from contextlib import closing

from makoredis.copying.archive.moments import moment_text, parse_moment
from makoredis.copying.loader.backup_file import BackupFile
from makoredis.data.rdb.file import Entry, read_file
from makoredis.storage.directory import read_identity
from tests.swarm.connection import Connection, ask, read_all
from tests.swarm.contents import CATALOG, Contents, short
from tests.swarm.events import Events, When
from tests.swarm.logins import OPERATOR
from tests.swarm.model import Model
from tests.swarm.replies import Error

COPIES = Events()
CORE_TYPES = (b"string", b"list", b"set", b"zset", b"stream", b"hash")
MOMENT_SECONDS = 0.6
"""A timestamp may be this far from the true time: a leader promises timestamps ahead, and clocks differ."""


def _is_key(name, entry):
    return name[0] >= 0


def of_backup(run, path):
    contents = Contents(run.model.start_ms)
    with path.open("rb") as file:
        backup = BackupFile(file)
        for space in backup.pieces():
            contents.add_space(space)
        return contents.add_space(backup.definitions())


def of_dump(run, path):
    contents = Contents(run.model.start_ms)
    with path.open("rb") as file:
        for each in read_file(file):
            if isinstance(each, Entry):
                contents.add(each.db, each.key, each.value, each.deadline_ms)
    return contents


def _copy(run, rng, kind, take):
    """Takes a copy now, and another one at the next rest if this one fails."""
    path, since = run.driver.new_path(kind), run.driver.now()

    def check(until):
        contents, keeps = (of_backup(run, path), None) if kind == "backup" else (of_dump(run, path), _is_key)
        run.history.check(f"a copy by {kind}", contents, since, until, keeps=keeps)
        run.files["backup" if kind == "backup" else "dump"].append((path, since, until))

    def again():
        run.insist(lambda: take(path), f"{kind} works without faults")
        check(run.driver.now())

    is_taken, until = take(path), run.driver.now()
    run.at_rest.append((lambda: check(until)) if is_taken else again)
    return is_taken


@COPIES.row(0.4)
def backup(run, rng):
    return _copy(run, rng, "backup", lambda path: run.ctl(rng, "backup", path).status == 0)


@COPIES.row(0.12)
def export(run, rng):
    return _copy(run, rng, "export", lambda path: run.tool(rng, "export", path).status == 0)


@COPIES.row(0.15)
def sync(run, rng):
    def take(path):
        return run.finish(run.driver.launch("redis-cli", [*run.any_node(rng).address(), "--rdb", path])).status == 0

    return _copy(run, rng, "sync", take)


@COPIES.row(0.6, When.REST)
def dump_file(run, rng):
    """SAVE writes a right dump. An older one that is put back refuses the start, and none is ever overwritten."""
    node, *others = run.nodes()
    if others or node.is_old:
        return False
    path = node.home / "dump.rdb"
    run.insist(lambda: ask(node, "SAVE"), "SAVE works")
    run.check_present("dump.rdb", of_dump(run, path), _is_key)
    saved = path.read_bytes()
    run.write_mark(rng)
    run.insist(lambda: ask(node, "SAVE"), "SAVE works")
    node.kill()
    is_older = saved != path.read_bytes()  # the mark may have been evicted
    path.write_bytes(saved)
    if is_older:
        advice = re.search(r"To keep the data of makoredis, run `(.*?)`", output := node.refused_start())
        assert advice, f"a start beside an older dump is not refused: {output}"
        subprocess.run(shlex.split(advice[1]), check=True)
    node.start()
    run.insist(lambda: ask(node, "SAVE"), "SAVE works")
    assert saved in [each.read_bytes() for each in node.home.glob("*dump.rdb*")], "a dump that was put back is gone"
    return True


def _load(run, what, load, since, until, keeps=None):
    """Replaces the cluster's data by a copy, and goes on with that. Returns False if a memory limit refuses it.

    Among faults a load may fail, and is then repeated. One that reports success has to be whole.
    """
    began, tool, told = run.driver.now(), None, len(run.story)
    if "faulty-loads" in run.plan:
        run.disturb(run.plan.rng(f"{what} {since}"), has_begun=lambda: "writing" in run.last_tool.errors())
        tool = load()
        run.await_late_writes(after_failed_load=tool.status != 0)
    if tool is None or tool.status:
        tool = load()
    # A step during the first attempt can make the clock pass through the moment again, which is then refused.
    is_stepped = "was stepped" in tool.errors() and any("clock-step" in line for line in run.story[told:])
    if tool.status and not run.excuses.grant("moment in a clock step" if is_stepped else "refused load"):
        raise AssertionError(f"{what} fails: {tool.errors()}")
    if tool.status:
        run.abandon_load(run.plan.rng(f"{what} {since} abandoned"))
    contents = run.read_all()
    if tool.status == 0:
        run.history.check(what, contents, since, until, run.clients.families()[bool(keeps) :])
    run.history.adopt(contents, run.clients.families(), began)
    return tool.status == 0


@COPIES.row(0.4, When.REST)
def restore(run, rng):
    if not run.files["backup"]:
        backup(run, rng)
        run.at_rest.pop()()
    path, since, until = rng.choice(run.files["backup"])
    assert run.ctl(rng, "check", path).status == 0
    return _load(run, "a restore", lambda: run.ctl(rng, "restore", "--replace", path, seconds=60), since, until)


@COPIES.row(0.08, When.REST)
def import_(run, rng):
    if not run.files["dump"]:
        export(run, rng)
        run.at_rest.pop()()
    path, since, until = rng.choice(run.files["dump"])

    def load():
        return run.tool(rng, "import", path, *next(options))

    began, options = run.driver.now(), iter([[], ["--replace"]])
    run.insist(lambda: ask(run.any_node(rng), "FLUSHALL", "FUNCTION FLUSH"), "a flush works")
    run.history.adopt(Contents(run.model.start_ms), run.clients.families(), began)
    return _load(run, "an import", load, since, until, _is_key)


class _Service:
    """A tool that runs throughout. As under systemd, it is started again if it has ended, or if its node is gone."""

    def __init__(self, run, rng, program, words):
        self.run, self.rng, self.program, self.words = run, rng, program, words
        self.output, self.tool, self.node = run.driver.new_path("output"), None, None
        self.may_have_missed_a_step = False
        run.services.append(self)

    def keep_running(self):
        if self.tool is None or self.tool.status is not None or self.node not in self.run.nodes():
            self.restart()

    def restart(self):
        if self.tool is not None:
            assert "Traceback" not in self.tool.errors(), f"a tool has crashed: {self.tool.errors()}"
            self.tool.kill()
        self.may_have_missed_a_step |= self.run.has_wrong_clocks
        self.node = self.run.any_node(self.rng)
        self.tool = self.run.driver.launch(self.program, self.words(self.node), self.output)

    def await_(self, condition, what):
        def is_done():
            self.run.last_refusal = self.tool and self.tool.errors()
            return (self.tool and condition()) or self.keep_running()

        return self.run.insist(is_done, what)

    def has_lost_log(self):
        is_lost = self.tool.status == 1 and any(each in self.tool.errors() for each in ("--snapshot", "--replace"))
        is_right = not is_lost or self.run.excuses.grant("consumer without its log")
        assert is_right, f"a consumer has lost its log: {self.tool.errors()}"
        return is_lost

    def close(self):
        self.run.services.remove(self)
        self.tool.kill()

    def retire(self, name):
        """Ends the tool and its hold, as the manual asks. Otherwise nodes keep logs for it, also of removed shards."""
        self.close()
        words = ["each", "MAKO", "ARCHIVE", "FORGET", name]
        self.run.insist(lambda: self.run.ctl(self.rng, *words).status == 0, "the cluster forgets a follower of its log")


@COPIES.row(0.8)
def full_backup(run, rng):
    return run.ctl(rng, "--no-wait", "full-backup").status == 0


@COPIES.row(0.4)
def restart_tool(run, rng):
    for service in run.services:
        service.restart()
    return bool(run.services)


@COPIES.row(0.3, When.THROUGHOUT)
def archive(run, rng):
    place, driver = run.driver.new_path("archive"), run.driver
    run.archiver = service = _Service(run, rng, "makoctl", lambda node: [*node.address(), "archive", place])

    def periods():
        status = run.ctl(rng, "archive-status", place).json()
        found, steps = status.get("periods", ()), status.get("clock_steps")
        assert not steps or "clock-step" in run.plan, f"the archive has a step of a clock that was right: {steps}"
        return [[driver.time_of(parse_moment(each[end], 0)) for end in ("from", "to")] for each in found]

    def restorable(moment):
        """Returns the moment, or the later one that its refusal names after a gap or a missed step of the clock."""
        tool = run.ctl(rng, "restore", "--replace", "--at", moment, place, "--dry-run")
        found, is_step = re.search(r"moments are \S+ and (\S+Z);", tool.errors()), "was stepped" in tool.errors()
        excuse = "moment in a clock step" if is_step else "gap in an archive"
        if found and (service.may_have_missed_a_step or not is_step) and run.excuses.grant(excuse):
            return driver.time_of(parse_moment(found[1], 0)) <= driver.now() and restorable(found[1])
        return tool.status == 0 and moment

    service.await_(periods, "an archive begins")
    while True:
        yield
        if run.has_new_history:
            return service.retire(place)
        margin = MOMENT_SECONDS + 3 * ("clock-step" in run.plan)
        if is_present := rng.random() < 0.4:  # then only one state is right
            driver.sleep(margin)
        now = driver.now()
        service.await_(lambda now=now: any(end >= now for _, end in periods()), "the archive reaches the present")
        if run.logins:
            run.logins.check_copy("the archive", "--at", "latest", place)
        if known := [(max(0, first), min(last, now)) for first, last in periods() if first < now and last > 0]:
            first, last = rng.choice(known)
            writes = [each.since for versions in run.history.versions.values() for each in versions]
            at = now if is_present else rng.choice([each for each in writes if first <= each <= last] or [last])
            moment = moment_text(driver.timestamp_of(at))
            if is_present:
                moment = run.insist(lambda moment=moment: restorable(moment), "the present is archived")
            words = ["restore", "--replace", "--at", moment, place]
            if is_present or "clock-step" not in run.plan or run.ctl(rng, *words, "--dry-run").status == 0:
                _load(run, "an archive", lambda words=words: run.ctl(rng, *words, seconds=60), at - margin, at + margin)


@COPIES.row(0.4, When.THROUGHOUT)
def changes(run, rng):
    """The feed is replayed on a model of its own. Each of its lines has to lead to a state that has existed."""
    position = run.driver.new_path("position")
    words = ["changes", "--snapshot", "--consumer", position.name, "--position-file", position]
    service = _Service(run, rng, "makoctl", lambda node: [*node.address(), *words])
    copy, count = Model(run.model.start_ms - 10**7, run.model.space.config), 0
    service.await_(position.exists, "the feed begins")
    while True:
        yield
        mark = run.write_mark(rng)
        service.await_(
            lambda mark=mark: mark in service.output.read_text() or service.has_lost_log(), "the feed goes on"
        )
        if service.has_lost_log():
            return service.retire(position.name)
        contents = Contents(run.model.start_ms)
        for line in map(json.loads, service.output.read_bytes().split(b"\n")[count:-1]):
            commands = [[_bytes(word) for word in each] for each in line["commands"]]
            before, count = copy.families, count + 1
            if [b"FLUSHDB"] in commands:  # as the manual asks of a target that drops its indexes with the keys
                last = max(at for at, each in enumerate(commands, 1) if each == [b"FLUSHDB"])
                commands[last:last] = [[b"MAKO", b"DEFINE", *each] for each in copy.space.catalog.items()]
            for each, reply in zip(commands, copy.run(0, commands)):
                assert not isinstance(reply, Error), f"the feed cannot be replayed: {short(each)}: {reply}"
            contents.families.update(copy.families)
            changed = [family for family, entries in copy.families.items() if entries is not before.get(family)]
            if line["position"]:
                run.history.check("a line of the feed", contents, 0, run.driver.now(), changed)
        run.check_present("the feed", contents)


def _bytes(word):
    return word.encode() if isinstance(word, str) else b64decode(word["base64"])


def _catch_up(run, rng, service, copy, what, gives_up=bool):
    """Waits until a copy has a new mark. One that the source has evicted is written again."""
    marks = [run.write_mark(rng)]

    def has_mark():
        if not ask(run.any_node(rng), "EXISTS mark") and run.model.policy != "noeviction":
            if len(marks) > 3:  # records of MAKO ONCE can take all room, and then each mark goes at once
                ask(run.any_node(rng), "CONFIG SET maxmemory 16mb")
            marks.append(run.write_mark(rng))
        return gives_up() or ask(copy, "GET mark") == marks[-1].encode()

    service.await_(has_mark, what)


def _fits_redis(name, entry):
    return name[0] != CATALOG and entry[0] in (*CORE_TYPES, b"definition")


@COPIES.row(0.2, When.THROUGHOUT)
def redis_replica(run, rng):
    redis, port = run.driver.start_redis(), run.driver.free_port()
    words = ["serve-replicas", "--port", port, "--skip-unsupported"]
    service = _Service(run, rng, "makoctl", lambda node: [*node.address(), *words])
    service.await_(lambda: ask(redis, f"REPLICAOF 127.0.0.1 {port}"), "Redis starts")
    first, *others = run.nodes()
    standalone = read_identity(first.data) if "grow" in run.plan and not others else None

    def is_refused():
        """A survivor that goes on alone is another cluster, whose data a replica gets only at an operator's request.

        So is a cluster that has grown from a standalone node, once a repair has replaced that node's directory.
        """
        is_replaced = standalone is not None and read_identity(first.data).directory_id != standalone.directory_id
        is_other = run.has_new_history or is_replaced
        return is_other and re.search("gets no data: .* another cluster", service.tool.errors())

    while True:
        yield
        _catch_up(run, rng, service, redis, "a Redis replica catches up", is_refused)
        if is_refused():
            service.restart()
            service.await_(lambda: "REPLICAOF NO ONE" in service.tool.errors(), "a restart keeps the replica's copy")
            ask(redis, "REPLICAOF NO ONE")
            service.restart()  # its next refusal is a new one
            ask(redis, f"REPLICAOF 127.0.0.1 {port}")
            _catch_up(run, rng, service, redis, "a Redis replica is copied again")
        if run.ctl(rng, "wait-replica", f"127.0.0.1:{redis.port}", seconds=30).status == 0:  # nothing was left out
            run.check_present("a Redis replica", read_all(redis, run.model.start_ms, is_redis=True), _fits_redis)


@COPIES.row(0.1, When.REST)
def migrate(run, rng):
    entries = {name: entry for each in run.model.families.values() for name, entry in each.items()}
    # Redis 7.0 restores neither the deadlines of fields, nor a stream's idempotent IDs and released entries.
    kinds = CORE_TYPES[: -2 if "newer-options" in run.plan else -1]
    names = [name for name, entry in entries.items() if entry[0] in kinds and entry[2] is None][:20]
    redis = run.driver.start_redis()
    for db, key in names:
        words = [b"MIGRATE", b"127.0.0.1", b"%d" % redis.port, key, b"%d" % db, b"30000", b"COPY", b"REPLACE"]
        run.insist(lambda db=db, words=words: ask(run.any_node(rng), f"SELECT {db}", words), "MIGRATE works")
    with closing(Connection(redis)) as connection:
        run.check_present("MIGRATE", connection.read(names, Contents(run.model.start_ms)), lambda at, _: at in names)
    return bool(names)


def _disturb(site, rng, **conditions):
    """Starts some faults. Behind them, a node that could not start on its full disk is started again."""
    site.disturb(rng, **conditions)
    if "full-disk" in site.plan:
        site.driver.spawn(site.await_calm)


@COPIES.row(0.8)
def standby_faults(run, rng):
    return run.standby is not None and _disturb(run.standby, rng)


@COPIES.row(0.15, When.THROUGHOUT)
def standby(run, rng):
    """At the last rest the standby takes over, by a switch there and back or by a promotion."""
    site = run.open_standby(run.plan.of_standby())
    other = site.any_node(rng)
    login = ["--source-user", OPERATOR[0], "--users"] * bool(run.logins)
    words = [*other.address(), *login]
    service = _Service(run, rng, "makoredis", lambda node: ["follow", f"127.0.0.1:{node.port}", *words])
    if "standby-faults" in run.plan:
        _disturb(site, rng, has_begun=lambda: service.tool)
    while True:
        _catch_up(run, rng, service, other, "a standby catches up", service.has_lost_log)
        if service.has_lost_log():
            if run.has_new_history:  # only a promoted standby is replaced by another cluster at its source's address
                site.await_calm()
                run.ctl(rng, "promote-standby", "--force", node=other, seconds=30)
            words.append("--replace")
            service.restart()
            _catch_up(run, rng, service, other, "a standby is copied again")
            continue
        site.await_late_writes()
        if run.logins:
            run.logins.check_site(site, "a standby's node")
        run.check_present("a standby", site.insist(lambda: read_all(other, run.model.start_ms), "it is read"))
        if run.is_last_rest:
            break
        yield
    node = run.any_node(rng)
    service.close()
    steps = [(other, ["promote-standby", "--force"])]
    if rng.random() < 0.5:
        ways = ((other, node), (node, other))
        steps = [(to, ["switchover", "--from", f"127.0.0.1:{of.port}", *login]) for to, of in ways]
    for at, words in steps:
        if "standby-faults" in run.plan and len(steps) > 1:
            _disturb(rng.choice((run, site)), rng)
        tool = _change_role(run, rng, at, words)
        if is_refused := tool.status:
            tool = _change_role(run, rng, at, ["promote-standby", "--force"])
        for each in (site, run):
            each.await_calm()
            contents = each.insist(lambda each=each: read_all(each.any_node(rng), run.model.start_ms), "it is read")
            run.check_present(f"a cluster after {words[0]}", contents)
        if at is other:
            _end_hold(run, rng, tool)
        if is_refused:
            break
        if at is node:
            _give_up_standby(run, rng)
    for each in site.nodes():
        each.retire()
    run.await_health()


def _end_hold(run, rng, tool):
    """Follows the advice of a promotion. Until then the source keeps logs for the standby, also of removed shards."""
    if advice := re.search(r"`makoctl (each MAKO ARCHIVE FORGET \S+)`", tool.json().get("text", "")):
        run.insist(lambda: run.ctl(rng, *advice[1].split()).status == 0, "the source forgets a promoted standby")


def _give_up_standby(run, rng):
    """Ends the hold with which a standby could resume after the switch back. It keeps the logs of moved replicas."""
    status = run.insist(lambda: (tool := run.ctl(rng, "status")).status == 0 and tool.json(), "the status is shown")
    names = [each["name"] for each in status["consumers"] if each["name"].startswith("standby-")]
    assert len(names) <= 1, f"a switch has left a hold behind: {names}"
    for name in names:
        words = ["each", "MAKO", "ARCHIVE", "FORGET", name]
        run.insist(lambda words=words: run.ctl(rng, *words).status == 0, "the source forgets a retired standby")


def _change_role(run, rng, node, words):
    """Repeats a command until it succeeds, or is refused for good because the source has given up its log."""

    def attempt():
        tool = run.ctl(rng, *words, node=node, seconds=30)
        is_lost = words[0] == "switchover" and "the position is too old" in tool.errors()
        return (tool.status == 0 or (is_lost and run.excuses.grant("consumer without its log"))) and tool

    return run.insist(attempt, words[0])
