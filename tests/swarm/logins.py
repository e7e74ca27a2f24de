"""The row `logins` protects a cluster, and changes its passwords by commands and by edits of single nodes' files.

New nodes, and some that return empty, have the files of the cluster's first day. At each rest, every revoked login
has to fail at every node and in every copy, and all nodes have to show the same users and shared parameters.
"""

from itertools import count
from unittest.mock import patch

from makoredis.copying.loader.restore import Restore
from makoredis.server.settings.model import SHARED_PARAMETERS, USER
from makoredis.server.users.user import user_from
from tests.swarm.connection import Connection, Unavailable, ask, try_to_ask
from tests.swarm.events import Events

LOGINS = Events()
OPERATOR = "operator", "constant"
"""The clients and the tools log in with this."""
VARIABLES = {"MAKOREDIS_USER": OPERATOR[0], "MAKOREDIS_PASSWORD": OPERATOR[1], "REDISCLI_AUTH": OPERATOR[1]}
FIRST_DAY = {"default": "first", "ann": "a", "bob": "b"}
NAMES = (*FIRST_DAY, "eve")
RIGHTS = "~* &* +@all"


def configure(config, passwords, parameters):
    """Gives a node's configuration the users and the shared parameters of its files."""
    users = [OPERATOR, *(pair for pair in passwords.items() if pair[0] != "default")]
    config.users = [f"{name} on >{password} {RIGHTS}".encode().split() for name, password in users]
    config.stated = ["requirepass", *parameters]


def _command(name, password):
    if name == "default":
        return f"CONFIG SET requirepass {password}"
    return f"ACL SETUSER {name} reset on >{password} {RIGHTS}" if password else f"ACL DELUSER {name}"


class Logins:
    """Knows which logins have to work. A user changes at most once between two rests, so no order matters."""

    def __init__(self, run):
        self.run, self.valid, self.revoked, self._numbers = run, dict(FIRST_DAY), set(), count(1)
        self._changes = {}
        """By user, a function that says whether the change is certain to take effect."""

    def change(self, rng, may_delete, make):
        """Changes a user. `make` takes the name and the password, which is empty for a deletion."""
        if not (names := [name for name in NAMES if name not in self._changes]):
            return False
        name, password = rng.choice(names), f"word{next(self._numbers)}"
        password = "" if name != "default" and may_delete(name) and rng.random() < 0.4 else password
        self.run.story[-1] += f" of {name} to {password or 'none'}"
        if name in self.valid:
            self.revoked.add((name, self.valid.pop(name)))
        self.valid |= {name: password} if password else {}
        self._changes[name] = bool
        self._changes[name] = make(name, password)
        return True

    def check_nodes(self):
        run = self.run
        for name, is_certain in self._changes.items():
            if not is_certain():
                words = _command(name, self.valid.get(name, ""))
                run.insist(lambda words=words: ask(run.any_node(run.rng), words, "PING"), "a login changes")
        self._changes = {}
        self.check_site(run, "a node")
        shown = ["ACL LIST", f"CONFIG GET {' '.join(sorted(SHARED_PARAMETERS))}"]

        def agree():
            run.last_refusal = views = [[ask(node, each) for each in shown] for node in run.nodes()]
            return all(each == views[0] for each in views)

        run.insist(agree, "all nodes have the same users and shared parameters")

    def check_site(self, site, what):
        for node in site.nodes():
            self._await(lambda node=node: self._faults(lambda *login: _accepts(node, *login)), f"{what}, {node.id},")

    def check_copy(self, what, *words):
        """Checks the users that a restore would set. An archive has a change a little later than the nodes."""

        def faults():
            with patch.object(Restore, "check", autospec=True, side_effect=Restore.check) as check:
                self.run.ctl(self.run.rng, "restore", "--replace", "--users", "--dry-run", *words)
            if not check.called:
                raise Unavailable(self.run.last_refusal)
            *_, entries, of_files = check.call_args.args
            found = {key.removeprefix(USER).decode(): rules for key, rules in (of_files | entries).items() if rules}
            return self._faults(
                lambda name, word: name in found and user_from(name.encode(), found[name]).accepts(word.encode())
            )

        self._await(faults, what)

    def _faults(self, accepts):
        wrong = [*sorted(self.revoked), ("default", "any")]
        faults = [f"the revoked login {login} works" for login in wrong if accepts(*login)]
        return faults + [f"the login {login} fails" for login in self.valid.items() if not accepts(*login)]

    def _await(self, faults, what):
        def is_right():
            self.run.last_refusal = found = faults()
            return not found

        self.run.insist(is_right, f"{what} has the right logins")


def _accepts(node, name, password):
    connection = Connection(node)
    try:
        return bool(connection.ask(f"AUTH {name} {password}"))
    except Unavailable as error:
        if "WRONGPASS" not in str(error):
            raise
        return False
    finally:
        connection.close()


@LOGINS.row(0.8)
def change_login(run, rng):
    def make(name, password):
        is_answered = try_to_ask(run.any_node(rng), _command(name, password)) is not None
        return lambda: is_answered

    return run.logins.change(rng, lambda name: True, make)


@LOGINS.row(0.8)
def edit_login(run, rng):
    """One node restarts with a changed or deleted login in its files. The edit goes if the node's directory does."""
    node = rng.choice(run.nodes())

    def make(name, password):
        run.story[-1] += f" at node {node.id}"
        node.kill()
        rows = node.process.rows
        node.passwords = {user: word for user, word in (node.passwords | {name: password}).items() if word}
        is_member = node.process.node.identity.is_admitted
        node.start()
        return lambda: is_member and node.process.rows is rows and node in run.nodes()

    return run.logins.change(rng, node.passwords.__contains__, make)
