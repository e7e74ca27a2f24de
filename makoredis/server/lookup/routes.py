"""Which command is answered where: one lookup from a request's first words to what runs it.

A *data* route runs a handler of `makoredis.commands` on the keyspace; a *session* route runs one of
`makoredis.server.commands`, which see the server and the connection instead.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from importlib import import_module
from pkgutil import iter_modules
from typing import Any, Final, TypeVar

from makoredis.base.errors import ClientError, printable
from makoredis.base.latencies import no_latencies, record_latency
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.counters import Counters
from makoredis.commands.registry import COMMANDS, load
from makoredis.commands.table import TABLE, CommandRow
from makoredis.data.keyspace import DATABASE_COUNT_DEFAULT
from makoredis.server.lookup.reach import GUARD, MESSAGE, OTHER_DATABASES, SCRIPT, Reach, kind_of, reach_of
from resp.replies import Raw, Reply

NO_REPLY: Final = Raw(b"")
"""Of a session command that has answered by itself, or whose answer comes later. Nothing is sent for it."""
CONDITIONAL_EXEC: Final = b"EXEC|IF"
"""The first word of an EXEC with conditions, in a request. No client can call it by this name."""


class Route(Counters):
    """One command as dispatch sees it, with its counters."""

    def __init__(
        self, row: CommandRow, handler: Callable[..., Any], summary: str, databases: Callable[[], int], *, is_data: bool
    ) -> None:
        super().__init__()
        self.databases = databases
        """It returns how many databases a command may name."""
        self.row = row
        self.name = row.name
        self.handler = handler
        self.summary = summary
        self.is_data = is_data
        self.reach = reach_of(row, is_data=is_data)
        self.kind = kind_of(row, self.reach)
        self.arity = row.arity
        self.names_other_databases = row.name in OTHER_DATABASES
        has_one_key = row.first_key == row.last_key < abs(row.arity) and self.kind != MESSAGE
        self.only_key = row.first_key if has_one_key and not self.names_other_databases else 0
        """The position of its key if it always has exactly one; else 0."""
        self.is_write = row.is_write
        is_read = self.reach is Reach.ELSEWHERE or ("readonly" in row.flags and self.reach is not Reach.DEFINITIONS)
        self.may_change = not is_read or (self.kind == GUARD and row.is_write)
        """Whether a request with it needs exclusive locks and the log: also scripts and messages."""
        self.reads = row.name in _WRITES_THAT_READ or ("readonly" in row.flags and row.name not in _SILENT)
        """Whether a missing key is a miss."""
        names_keys = bool(row.key_specs) and row.group != "search"
        self.counts_lookups = names_keys and (self.reads or row.name.startswith("OBJECT|"))
        self.skip = 2 if "|" in row.name else 1
        """How many words the name has: the arguments begin there."""
        self.runs_scripts = self.kind == SCRIPT
        self.allowed_in_subscribe = row.name in _SUBSCRIBER_COMMANDS
        self.nanos = 0
        """Time spent in it."""
        self.latencies = no_latencies()

    def run(self, subject: object, argv: list[bytes]) -> Any:
        """Calls the handler on an `Access`, or on a session. Raises: ClientError."""
        handler, count = self.handler, len(argv) if self.skip == 1 else 0
        if count == 2:  # as the last line, which takes half as long as a quick command
            return handler(subject, argv[1])
        if count == 3:
            return handler(subject, argv[1], argv[2])
        if count == 4:
            return handler(subject, argv[1], argv[2], argv[3])
        if count == 5:
            return handler(subject, argv[1], argv[2], argv[3], argv[4])
        if count == 6:
            return handler(subject, argv[1], argv[2], argv[3], argv[4], argv[5])
        return handler(subject, *argv[self.skip :])

    def accepts(self, word_count: int) -> bool:
        """Whether the arity is right."""
        return word_count == self.arity or 0 < -self.arity <= word_count

    def keys(self, argv: list[bytes]) -> list[bytes]:
        """The keys that it names."""
        if self.kind == MESSAGE:
            return []
        return [argv[self.only_key]] if self.only_key else self.row.keys(argv)

    def is_on_keys(self) -> bool:
        return self.reach not in (Reach.ELSEWHERE, Reach.MESSAGE, Reach.DEFINITIONS)

    @property
    def seconds(self) -> float:
        return self.nanos / 1e9

    def ran(self, nanos: int) -> None:
        """Counts one call."""
        self.calls += 1
        self.nanos += nanos
        record_latency(self.latencies, nanos)


_SUBSCRIBER_COMMANDS = frozenset(
    ("SUBSCRIBE", "UNSUBSCRIBE", "PSUBSCRIBE", "PUNSUBSCRIBE", "SSUBSCRIBE", "SUNSUBSCRIBE", "PING", "QUIT", "RESET")
)

_WRITES_THAT_READ = frozenset((
    "GETDEL", "GETEX", "GETSET", "XREADGROUP", "SORT", "GEORADIUS", "GEORADIUSBYMEMBER", "GEOSEARCHSTORE", "PFMERGE",
    "BITOP", "COPY", "SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE", "ZRANGESTORE", "ZINTERSTORE", "ZUNIONSTORE",
    "ZDIFFSTORE", "XACK",
))  # fmt: skip
"""What they write to is no miss: they say so (`Access.notes_misses`) when they come to that."""
FLUSHES = ("FLUSHALL", "FLUSHDB")
_SILENT = frozenset(("OBJECT|ENCODING", "OBJECT|FREQ", "OBJECT|IDLETIME", "OBJECT|REFCOUNT", "MEMORY|USAGE"))

_SESSION_PACKAGE: Final = "makoredis.server.commands"
"""Its modules register their handlers here when they are imported."""
_SESSION_COMMANDS: dict[str, tuple[Callable[..., Reply], str]] = {}
_Bound = TypeVar("_Bound", bound=Callable[..., Reply])


def session_command(name: str, summary: str) -> Callable[[_Bound], _Bound]:
    """Binds `handler(server, session, *arguments) -> Reply` to a row of the table."""

    def bind(handler: _Bound) -> _Bound:
        assert name not in _SESSION_COMMANDS, name
        _SESSION_COMMANDS[name] = (handler, summary)
        return handler

    return bind


def _default_databases() -> int:
    return DATABASE_COUNT_DEFAULT


class Routes:
    """All routes of a server, by name in any case. Counters are per server, so that tests can run several."""

    def __init__(
        self,
        renamed: Mapping[str, str] | None = None,
        databases: Callable[[], int] = _default_databases,
        server: object = None,
    ) -> None:
        """
        Args:
            renamed: `rename-command`: names of commands → what clients call them instead; empty = they may not.
            server: the first argument of the handlers of session routes.
        """
        load()
        handlers = import_module(_SESSION_PACKAGE)
        for module in iter_modules(handlers.__path__, f"{_SESSION_PACKAGE}."):
            import_module(module.name)
        self.by_name: dict[str, Route] = {
            name: Route(command.row, command.handler, command.summary, databases, is_data=True)
            for name, command in COMMANDS.items()
        }
        for name, (handler, summary) in _SESSION_COMMANDS.items():
            assert name not in self.by_name, name
            self.by_name[name] = Route(TABLE[name], partial(handler, server), summary, databases, is_data=False)
        plain = self.by_name["EXEC"]
        self.conditional_exec = Route(plain.row, plain.handler, plain.summary, databases, is_data=False)
        """A route of its own, so that a request's kinds show whether it has conditions."""
        self.conditional_exec.name = CONDITIONAL_EXEC.decode()
        self.conditional_exec.kind |= GUARD
        self._all = list(self.by_name.values())
        self.descriptions: dict[tuple[bool, int], bytes] = {}
        """The encoded replies of COMMAND (False) and COMMAND DOCS (True), by protocol, once they were requested."""
        self.containers = {name.split("|")[0] for name in self.by_name if "|" in name}
        self.direct: dict[bytes, Route] = {}
        """The commands without subcommands, by the spellings that clients use."""
        for name, route in self.by_name.items():
            if "|" not in name and name not in self.containers:
                self.direct[name.encode()] = route
                self.direct[name.lower().encode()] = route
        self._meant: dict[str, str] = {}
        """What is said → which command is meant (empty: none), where that is not the same."""
        for name, other in (renamed or {}).items():
            self._meant[name] = ""
            if other:
                self._meant[other] = name
        if "RESTORE" in self._meant:  # it does the same
            self._meant.setdefault("MAKO.LOAD", "")
        for name in self._meant:
            self.direct.pop(name.encode(), None)
            self.direct.pop(name.lower().encode(), None)

    def find(self, argv: Sequence[bytes]) -> Route:
        """The route of a request.

        Raises: ClientError with Redis's texts for an unknown command, subcommand or a wrong number of arguments.
        """
        return _with_arity(self.find_any_arity(argv), argv)

    def find_valid(self, argv: Sequence[bytes]) -> Route | None:
        """The same, but None where that would raise. Nothing is counted."""
        try:
            route = self.find_any_arity(argv)
        except ClientError:
            return None
        return route if route.accepts(len(argv)) else None

    def find_admitted(self, argv: Sequence[bytes]) -> Route:
        """Returns a route at a leader, where the commands that a node adds keep their names even if renamed."""
        if argv[0] == CONDITIONAL_EXEC:
            return self.conditional_exec
        if argv[0] in (b"MAKO", b"CLUSTER"):
            return _with_arity(self._subcommand(argv[0].decode(), argv), argv)
        return self.by_name[argv[0].decode()] if argv[0] in (b"MULTI", b"EXEC", b"WATCH") else self.find(argv)

    def find_any_arity(self, argv: Sequence[bytes]) -> Route:
        """The same without looking at the number of arguments."""
        route = self.direct.get(argv[0])
        if route is not None:
            return route
        name = self.meant_name(argv[0])
        route = None if "|" in name else self.by_name.get(name)
        if name in self.containers and (route is None or len(argv) > 1):
            route = self._subcommand(name, argv)
        if route is None:
            raise ClientError(unknown_command(argv))
        return route

    def meant_name(self, word: bytes) -> str:
        """Returns the name of the command that a client's first word stands for; empty if it is disabled."""
        name = word.decode("latin-1").upper()
        return self._meant.get(name, name)

    def display_name(self, argv: Sequence[bytes]) -> str:
        """How CLIENT LIST names a request: `get`, `client|list`, `NULL` for none."""
        if not argv:
            return "NULL"
        name = argv[0].decode("latin-1").upper()
        if name in self.containers and len(argv) > 1:
            name += "|" + argv[1].decode("latin-1").upper()
        return name.lower() if name in self.by_name else "NULL"

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        for route in self.by_name.values():
            route.calls = route.rejected = route.failed = 0
            route.nanos = 0
            route.latencies = no_latencies()

    def call_count(self) -> int:
        """Since start or CONFIG RESETSTAT."""
        count = 0
        for route in self._all:
            count += route.calls
        return count

    def used(self) -> list[Route]:
        """Returns the routes that have been called since then."""
        return [route for route in self._all if route.calls > 0]

    def _subcommand(self, name: str, argv: Sequence[bytes]) -> Route:
        if len(argv) == 1:
            raise wrong_arity(name)
        word = argv[1]
        route = self.by_name.get(f"{name}|{word.decode('latin-1').upper()}")
        if route is None:
            raise ClientError(f"ERR unknown subcommand '{printable(word[:128])}'. Try {name} HELP.")
        return route


def _with_arity(route: Route, argv: Sequence[bytes]) -> Route:
    """Returns the route if it accepts this many arguments. Raises: ClientError."""
    if not route.accepts(len(argv)):
        route.rejected += 1
        raise wrong_arity(route.name)
    return route


def unknown_command(argv: Sequence[bytes]) -> str:
    arguments = b""
    for argument in argv[1:]:
        if len(arguments) >= 128:
            break
        arguments += b"'" + argument[: 128 - len(arguments)].partition(b"\0")[0] + b"' "
    return f"ERR unknown command '{printable(argv[0][:128])}', with args beginning with: {printable(arguments)}"
