"""The audit log: who has logged in, been denied, or administered this node (docs/security.md).

A line is written on the client's node, with the command's reply. Only names and numbers are taken from a request, by a
table that allows them command by command, and only the code from an error: its text may quote a password.
"""

import re
import time
from collections.abc import Sequence
from functools import partial

from makoredis.base import console
from makoredis.base.config import SECRET_PARAMETERS
from makoredis.base.errors import ClientError
from makoredis.cluster.node import Node
from makoredis.commands.table import CommandRow
from makoredis.search.catalog import name_of_entry
from makoredis.server.acl.audit_file import AuditFile, Fields
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ALIASES, PARAMETERS
from makoredis.server.config.search_names import SEARCH_PARAMETERS
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.caller import ALL_RIGHTS
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.stats.redaction import HIDDEN
from makoredis.server.users.user import DEFAULT, User
from resp.decode import split_array

WORD_BYTES_MAX = 128
WORDS_MAX = 64

_INDEX_NAME_COUNTS = {
    **dict.fromkeys(("FT.CREATE", "FT._CREATEIFNX", "FT.ALTER", "FT._ALTERIFNX", "FT.SYNUPDATE"), 1),
    **dict.fromkeys(("FT.DROPINDEX", "FT._DROPINDEXIFX", "FT.DROP"), 2),  # with DD or KEEPDOCS
    **dict.fromkeys(("FT.ALIASADD", "FT._ALIASADDIFNX", "FT.ALIASUPDATE"), 2),
    **dict.fromkeys(("FT.ALIASDEL", "FT._ALIASDELIFX", "FT.DICTADD", "FT.DICTDEL"), 1),
}
_EVENTS = {
    **dict.fromkeys(_INDEX_NAME_COUNTS, "indexes"),
    **dict.fromkeys(("ACL|SETUSER", "ACL|DELUSER", "ACL|LOAD", "ACL|SAVE"), "users"),
    **dict.fromkeys(("CONFIG|SET", "CONFIG|REWRITE", "MAKO|SET", "MAKO|UNSET"), "parameters"),
    **dict.fromkeys(("FUNCTION|LOAD", "FUNCTION|DELETE", "FUNCTION|FLUSH", "FUNCTION|RESTORE"), "functions"),
    **dict.fromkeys(("MAKO|ADD", "MAKO|JOIN", "MAKO|REMOVE", "MAKO|REPLACE", "MAKO|PROMOTE"), "members"),
    **dict.fromkeys(("MAKO|RECOVER", "MAKO|ADDSHARD", "MAKO|REMOVESHARD"), "members"),
    **dict.fromkeys(("FLUSHALL", "FLUSHDB", "SFLUSH", "SWAPDB", "SCRIPT|FLUSH"), "flush"),
    **dict.fromkeys(("MAKO|BACKUP", "MAKO|SNAPSHOT", "SAVE", "BGSAVE", "SYNC", "PSYNC"), "backup"),
    **dict.fromkeys(("MAKO|RESTORE", "MAKO|DEFINE"), "restore"),
    **dict.fromkeys(("MIGRATE", "FUNCTION|DUMP"), "export"),
    **dict.fromkeys(("ACL|GETUSER", "ACL|LIST", "CONFIG|GET"), "secrets"),  # only if the reply has one
}
"""Any other command with the flag `admin` is the event `admin`, unless it only reads."""
_READS = frozenset((
    *("ACL|DRYRUN", "ACL|LOG", "ACL|USERS", "CLIENT|LIST", "CLIENT|NO-EVICT"),
    *("LATENCY|DOCTOR", "LATENCY|GRAPH", "LATENCY|HISTOGRAM", "LATENCY|HISTORY", "LATENCY|LATEST", "MODULE|LIST"),
    *("SLOWLOG|GET", "SLOWLOG|LEN", "CLUSTER|REPLICAS", "CLUSTER|SLAVES", "REPLCONF", "MAKO|PLAN", "MAKO|DEFINITIONS"),
    *("CLUSTER|COUNT-FAILURE-REPORTS", "PFDEBUG", "PFSELFTEST"),
))  # fmt: skip
_READING_STEPS = {
    "MAKO|BACKUP": (b"PREPARE", b"READ", b"END"),
    "MAKO|ARCHIVE": (b"HOLD", b"READ"),  # see `Audit.consumer`
    "MAKO|JOIN": (b"OFFER", b"ROSTER", b"FIND"),
    "MAKO|RECOVER": (b"STATE", b"AUDIT"),
    "MAKO|STANDBY": (b"GET", b"TAKEOVERS"),
}
_SHOWN_COUNTS = {
    **_INDEX_NAME_COUNTS,
    **dict.fromkeys(("MAKO|SET", "MAKO|UNSET", "MAKO|JOIN", "MAKO|RECOVER", "MAKO|STANDBY", "FUNCTION|DELETE"), 1),
    **dict.fromkeys(("MAKO|ADD", "MAKO|REMOVE", "MAKO|REPLACE", "MAKO|PROMOTE", "MAKO|TRANSFER"), WORDS_MAX),
    **dict.fromkeys(("MAKO|ADDSHARD", "MAKO|REMOVESHARD", "MAKO|MOVE", "MAKO|DRAIN", "MAKO|UNDRAIN"), WORDS_MAX),
    **dict.fromkeys(("MAKO|ARCHIVE", "MAKO|BALANCER", "SWAPDB"), WORDS_MAX),
    "ACL|GETUSER": 1,
    "MIGRATE": 2,
}
"""How many of their first arguments are names or numbers."""
_has_password = re.compile(rb"(?:^|[\s(])[><#!]").search
"""Whether a word has a rule with a password or its hash, also where rules were quoted as one word."""
_has_hash = re.compile(rb"[#\n][0-9a-f]{64}[ \r]").search
_set_parameters = re.compile(rb"\n(%b)\r\n\$[1-9]" % "|".join(SECRET_PARAMETERS).encode()).findall
"""The names of the secrets that have a value in a reply to CONFIG GET."""
_NOT_RUN = (b"-EXECABORT", b"*-1", b"_")
"""Replies of EXEC."""
_STARTED = b"started"
"""In place of a reply."""

Command = tuple[Route, list[bytes]]


class Audit:
    """Does nothing without `audit-log`."""

    def __init__(self, node: Node, config: Config) -> None:
        """Raises: Fatal."""
        path, settings = config.table["audit-log"], node.settings
        self._file: AuditFile | None = None
        if path:
            reserve_bytes = 2 * settings.disk_free_bytes_min
            self._file = AuditFile(path, int(settings.id), node.store.directory.path, reserve_bytes, node.now)
        self.is_on = self._file is not None

    def tick(self) -> None:
        if self._file is not None:
            self._file.tick(_now())

    def close(self) -> None:
        if self._file is not None:
            self._file.report_gap(_now())

    def _write(self, session: Client, user: User, event: str, command: str, outcome: str, more: Fields) -> None:
        if self._file is None:
            return
        name = None if user is ALL_RIGHTS else _text(user.name)
        fields: Fields = {"event": event, "user": name, "address": session.address, "command": command}
        is_failure = outcome in ("failed", "denied", "aborted")
        source = (session.address.rpartition(":")[0], name) if is_failure else None
        fields |= {"outcome": outcome, **more}
        self._file.write(_now(), fields, source=source, is_routine=is_failure or event == "login")

    # -- events without a reply to wait for

    def started_with(self, users: Sequence[bytes], parameters: Sequence[bytes]) -> None:
        """Logs the users and shared parameters that this start's files or command line have changed."""
        for event, names in ("users", users), ("parameters", parameters):
            if names and self._file is not None:
                fields: Fields = {"event": event, "user": None, "address": "", "command": "start", "outcome": "ok"}
                self._file.write(_now(), {**fields, "arguments": _texts(names)})

    def login(self, session: Session, name: bytes, command: str, *, has_succeeded: bool) -> None:
        self._write(session, session.user, "login", command, "ok" if has_succeeded else "failed", {"user": _text(name)})

    def denied(self, session: Client, row: CommandRow, reason: str, context: str) -> None:
        self._write(session, session.user, "denied", _name(row), "denied", {"reason": reason, "context": context})

    def consumer(self, session: Session, kind: str, name: str) -> None:
        """A connection begins to read the log."""
        self._write(session, session.user, kind, "MAKO ARCHIVE", "ok", {"arguments": [_text(name.encode())]})

    def script_called(self, session: Session, route: Route, argv: list[bytes], database: int) -> None:
        """A script's command has succeeded."""
        self._command(session, session.user, database, "lua", (route, argv), b"+OK")

    def refused(self, session: Session, route: Route, argv: list[bytes], error: ClientError) -> None:
        """The dispatcher has refused a command. `AccessControl` has reported a NOPERM already."""
        context = "toplevel" if session.multi is None else "multi"
        if error.text.startswith("NOAUTH"):
            self.denied(session, route.row, "auth", context)
        elif event_of(route, argv) and not error.text.startswith("NOPERM"):
            reply = b"-" + error.text.encode(errors="replace")
            self._command(session, session.user, session.database, context, (route, argv), reply)

    # -- commands

    def begin(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """A command is about to run. `settle` has to follow."""
        if route.name == "EXEC":
            if any(event_of(*each) for each in session.queued()):
                session.watch_reply(partial(self._block, session, session.user, session.database, session.queued()))
        elif route.name == "HELLO" and not session.authenticated:
            session.watch_reply(partial(self._hello, session, route.row))
        elif event_of(route, argv):
            state = (session, session.user, session.database)
            session.watch_reply(partial(self._command, *state, "toplevel", (route, argv)))

    def settle(self, session: Session) -> None:
        """Its handler has returned. A command without a reply now or in flight, such as SAVE, has begun."""
        if not session.wait.has_request():
            session.show_reply(_STARTED)

    def _hello(self, session: Session, row: CommandRow, reply: bytes) -> None:
        if reply.startswith(b"-NOAUTH"):
            self.denied(session, row, "auth", "toplevel")

    def _block(self, session: Session, user: User, database: int, queued: list[Command], reply: bytes) -> None:
        has_run = reply[:1] == b"*" and not reply.startswith(b"*-1")
        replies = split_array(reply) if has_run else [reply] * len(queued) * reply.startswith(_NOT_RUN)
        if len(replies) != len(queued):  # the block has failed halfway, or its SUBSCRIBE has several replies
            replies = [b""] * len(queued)
        for (route, argv), own in zip(queued, replies):
            if event_of(route, argv) and not own.startswith(b"-NOPERM"):
                self._command(session, user, database, "multi", (route, argv), own)
            elif has_run and own[:1] != b"-" and (name := _login_name(route, argv)) is not None:
                user = User(name)
            elif route.name == "SELECT" and own[:1] == b"+":
                database = int(argv[1])

    def _command(
        self, session: Session, user: User, database: int, context: str, command: Command, reply: bytes
    ) -> None:
        """An empty reply means that the connection has ended first."""
        route, argv = command
        more: Fields = {"context": context}
        event, outcome = event_of(route, argv), "ok"
        if event == "secrets" and not (_set_parameters if route.name == "CONFIG|GET" else _has_hash)(reply):
            return
        if not reply or reply.startswith(b"-UNKNOWN"):
            outcome = "unknown"
        elif reply == _STARTED:
            outcome = "started"
        elif reply.startswith(_NOT_RUN) and context == "multi":
            outcome = "aborted"
        elif reply.startswith(b"-NOPERM"):  # of its handler, which needs a further right
            event, outcome, more["reason"] = "denied", "denied", "command"
        elif reply.startswith(b"-"):
            outcome, more["error"] = "failed", _text(reply[1:].split(maxsplit=1)[0])
        if shown := _shown(route, argv[route.skip :], reply, has_succeeded=outcome == "ok"):
            more["arguments"] = _texts(shown)
        if route.name == "FLUSHDB":
            more["database"] = database
        self._write(session, user, event, _name(route.row), outcome, more)


def event_of(route: Route, argv: list[bytes]) -> str:
    """Empty if a command is not audited."""
    name = route.name
    if name in _READING_STEPS and argv[2].upper() in _READING_STEPS[name]:
        return ""
    if name == "FUNCTION|LIST":  # `makoredis export` of every release begins with it, and then only reads keys
        return "export" if any(word.upper() == b"WITHCODE" for word in argv[2:]) else ""
    if name == "MAKO|STANDBY" and argv[2].upper() == b"SET" and argv[4:] == [b""]:
        return "promotion"
    if name == "FT.CONFIG":
        return "parameters" if argv[1].upper() == b"SET" else ""
    is_read = name in _READS and (name != "ACL|LOG" or argv[-1].upper() != b"RESET")
    return _EVENTS.get(name) or ("admin" if "admin" in route.row.flags and not is_read else "")


def _shown(route: Route, words: list[bytes], reply: bytes, *, has_succeeded: bool) -> Sequence[bytes]:
    """The arguments that are neither a value nor a password. In a request that has failed, any word may be one."""
    if route.name == "CONFIG|SET":
        names = [word.lower() for word in words[::2]]
        return [name for name in names if (text := name.decode("latin-1")) in PARAMETERS or text in ALIASES]
    if route.name == "CONFIG|GET":
        return _set_parameters(reply)
    if route.name == "FT.CONFIG":
        return [SEARCH_PARAMETERS[name].encode() for word in words[1:2] if (name := word.upper()) in SEARCH_PARAMETERS]
    if route.name == "MAKO|DEFINE":
        return [name_of_entry(words[0])]
    if route.name in ("ACL|SETUSER", "ACL|DELUSER"):
        return [HIDDEN if _has_password(word) else word for word in words[: None if has_succeeded else 1]]
    if route.name == "FUNCTION|LOAD":
        return reply.split(b"\r\n")[1:2] if has_succeeded else []  # the library's name
    return words[: _SHOWN_COUNTS.get(route.name, 0)]


def _login_name(route: Route, argv: list[bytes]) -> bytes | None:
    """The user that a successful command has switched to, if any."""
    if route.name == "AUTH":
        return argv[1] if len(argv) == 3 else DEFAULT
    name, at = None, 2
    while route.name == "HELLO" and at + 1 < len(argv):
        is_login = argv[at].upper() == b"AUTH"
        name, at = (argv[at + 1], at + 3) if is_login else (name, at + 2)
    return name


def _name(row: CommandRow) -> str:
    return row.name.replace("|", " ")


def _texts(words: Sequence[bytes]) -> list[str]:
    return [_text(word) for word in words[:WORDS_MAX]] + ["..."] * (len(words) > WORDS_MAX)


def _text(word: bytes) -> str:
    return word[:WORD_BYTES_MAX].decode("utf-8", "backslashreplace") + "..." * (len(word) > WORD_BYTES_MAX)


def _now() -> str:
    return console.time_text(time.time())
