"""Draws edits of files, commands, joins and reinstalls on a protected cluster, and tries every login at each rest."""

from itertools import count
from random import Random

import pytest

from makoredis.server.settings import local
from makoredis.server.users.user import hash_of
from tests.sim.cluster.damage.test_identity import votes_everywhere
from tests.sim.cluster.metadata.test_settings import answer
from tests.sim.cluster.world import Network, World
from tests.sim.operations.test_node_files import files  # noqa: F401

STEPS = 10
LIMIT, DEFAULT_LIMIT = "hash-max-listpack-entries", "512"


class Story(World):
    """The cluster, its nodes' files, and the logins and the limit that have to be in force."""

    def __init__(self, seed, lines):
        Network.__init__(self, seed, 3, shards=1)
        self.draws, self.lines, self.numbers = Random(seed), lines, count(1)
        self.logins, self.revoked, self.limit = {"default": "first", "ann": "a", "bob": "b"}, set(), "7"
        for process in self.processes.values():
            self.install(process)
            process.start()
        self.until(self.is_ready)

    def install(self, process):
        """Gives a node the files from the cluster's first day."""
        process.parameters = {"requirepass": "first", LIMIT: "7"}
        self.lines[process.id] = ["ann on >a ~* +@all", "bob on >b ~* +@all"]

    def admin(self, process, command):
        *_, reply = answer(self, process.id, f"AUTH {self.logins['default']}", command)
        assert reply in ("OK", 0, 1), reply

    def set_login(self, name, password):
        if name in self.logins:
            self.revoked.add((name, self.logins.pop(name)))
        self.logins |= {name: password} if password else {}

    def new_login(self, name):
        self.set_login(name, f"word{next(self.numbers)}")
        return self.logins[name]

    def edit_file(self, process):
        name, lines = self.draws.choice(["default", "ann", "bob", "eve", LIMIT]), self.lines[process.id]
        is_removed = self.draws.random() < 0.5
        others = [line for line in lines if not line.startswith(name)]
        if name == "default":
            process.parameters["requirepass"] = self.new_login(name)
        elif name == LIMIT and is_removed and LIMIT in process.parameters:
            del process.parameters[LIMIT]
            self.limit = DEFAULT_LIMIT
        elif name == LIMIT:
            process.parameters[LIMIT] = self.limit = str(10 + next(self.numbers))
        elif is_removed and others != lines:
            self.lines[process.id] = others
            self.set_login(name, "")
        else:
            self.lines[process.id] = [*others, f"{name} on >{self.new_login(name)} ~* +@all"]
        self.restart(process)

    def command(self, process):
        name, password = self.draws.choice(["default", "ann", "bob", "eve"]), f"word{next(self.numbers)}"
        if name == "default":
            self.admin(process, f"CONFIG SET requirepass {password}")
        elif self.draws.random() < 0.5:
            self.admin(process, f"ACL SETUSER {name} reset on >{password} ~* +@all")
        else:
            self.admin(process, f"ACL DELUSER {name}")
            password = ""
        self.set_login(name, password)

    def missed_command(self, process):
        process.crash()
        self.run(3000)
        self.command(self.draws.choice(self.up()))
        process.start()

    def restart(self, process):
        process.crash()
        process.start()

    def reinstall(self, process):
        process.crash()
        process.wipe()
        self.install(process)
        process.start()
        self.until(lambda: votes_everywhere(self, process), 60_000)

    def add(self, process):
        if len(self.processes) < 5:
            self.install(new := self.new_node(has_joined=self.draws.random() < 0.5))
            new.start()
            self.admin(process, self.add_command(new.id))
            self.until(lambda: votes_everywhere(self, new), 60_000)

    def rest(self):
        self.until(lambda: all(each.server.admission.is_confirmed for each in self.up()))
        self.run(1000)
        for process in self.up():
            for name, password in sorted(self.revoked):
                assert "WRONGPASS" in answer(self, process.id, f"AUTH {name} {password}")[0], "a revoked login works"
            for name, password in self.logins.items():
                shown = answer(self, process.id, f"AUTH {name} {password}", f"CONFIG GET {LIMIT}")
                assert shown == ["OK", [LIMIT, self.limit]], "a node has other values"
            assert answer(self, process.id, "GET k")[0].startswith("NOAUTH")
            assert process.server.acl.lines() == self.up()[0].server.acl.lines()
            self.check_copies(process.server.settings)

    def check_copies(self, settings):
        """A backup takes its users from the node, and an archive from the log."""
        for entries in (settings.local.for_backup() | settings.local.stated, settings._logged().entries):
            words = {word for rules in entries.values() for word in rules or ()}
            assert all(b"#" + hash_of(word.encode()) in words for word in self.logins.values()), "a copy lacks a login"
            assert not any(b"#" + hash_of(word.encode()) in words for _, word in self.revoked), "a copy is outdated"


def run(seed, lines):
    story = Story(seed, lines)
    actions = [*[story.edit_file] * 3, story.command, story.missed_command, story.restart, story.reinstall, story.add]
    for _ in range(STEPS):
        story.rest()
        story.draws.choice(actions)(story.draws.choice(story.up()))
    story.rest()


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(each, marks=pytest.mark.release) for each in range(2, 40))])
def test_no_revoked_login_works_and_all_nodes_agree(files, seed):  # noqa: F811
    run(seed, files)


def test_a_mutation_that_keeps_the_users_of_files_is_noticed(files, monkeypatch):  # noqa: F811
    monkeypatch.setattr(
        local.LocalSettings, "_value", lambda self, key: self._in_force.get(key, self.of_files.get(key))
    )
    with pytest.raises(AssertionError, match="revoked login"):
        for seed in range(3):
            run(seed, files)
