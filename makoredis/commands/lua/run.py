"""What one run of a script may do: commands on the transaction's access, under the rules for scripts."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import Any, Final

from makoredis.base.clock import HybridClock
from makoredis.base.errors import ClientError
from makoredis.commands.arguments import database_number
from makoredis.commands.counters import Counters
from makoredis.commands.lua.seeded import SeededRandom
from makoredis.commands.registry import COMMANDS
from makoredis.commands.table import DENY_OOM, NO_SCRIPT, READONLY, TABLE, CommandRow
from makoredis.data.access import Access
from resp.replies import OK, Error, Reply

_UNKNOWN: Final = ClientError("ERR Unknown Redis command called from script")
_WRONG_ARITY: Final = ClientError("ERR Wrong number of args calling Redis command from script")
_NOT_ALLOWED: Final = ClientError("ERR This Redis command is not allowed from script")
_READ_ONLY: Final = ClientError("ERR Write commands are not allowed from read-only scripts.")
_FLUSHES: Final = frozenset(("FLUSHALL", "FLUSHDB", "SWAPDB"))


class RunEnded(Exception):
    """The server ends a run that has not written, or whose writes are undone. `text` is the error reply's."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


class RunKind(Enum):
    """What runs."""

    SCRIPT = "script"
    FUNCTION = "function"
    LIBRARY = "library"
    """The code of a library, while it is loaded."""


class Surroundings(ABC):
    """What scripts need of the server beyond the keyspace."""

    @abstractmethod
    def begin(self, kind: RunKind, name: bytes, run: "ScriptRun") -> None:
        """A run begins: of the script with that SHA1, or the function with that name."""

    @abstractmethod
    def end(self) -> None:
        """It is over."""

    @abstractmethod
    def interrupt(self) -> None:
        """Is called at least every 100,000 instructions. Raises: RunEnded."""

    @abstractmethod
    def run(self, row: CommandRow, argv: Sequence[bytes]) -> Reply:
        """Executes a command that is not one on keys. Raises: ClientError."""

    @abstractmethod
    def is_plain(self) -> bool:
        """Whether nothing has to be looked at for a single command: permissions, monitors, refused writes."""

    @abstractmethod
    def has_only_bounds(self) -> bool:
        """Whether that holds but for `check_bounds`."""

    @abstractmethod
    def only_keys(self) -> Mapping[str, int]:
        """Returns the position of the key for each command whose bounds depend on one key alone."""

    @abstractmethod
    def check_bounds(self, command: "ScriptCommand", argv: tuple[bytes, ...]) -> None:
        """A command is about to run and be counted at a shard's leader. Raises: RunEnded."""

    @abstractmethod
    def is_restricted(self) -> bool:
        """Whether the caller's permissions have to be looked at."""

    @abstractmethod
    def permission_refusal(self, access: Access, row: CommandRow, argv: Sequence[bytes]) -> ClientError | None:
        """Why the caller may not run a command, noted in the log; None: it is allowed."""

    @abstractmethod
    def is_permitted(self, row: CommandRow, argv: Sequence[bytes]) -> bool:
        """The same without taking note."""

    @abstractmethod
    def write_refusal(
        self, row: CommandRow | None, argv: Sequence[bytes], *, is_write: bool, denies_oom: bool
    ) -> ClientError | None:
        """Why a command that writes (disk) or takes memory (limit) may not run now. No `row`: the script as a whole."""

    @abstractmethod
    def error_reply(self, error: ClientError) -> Error:
        """The reply for a command's error, which is counted."""

    @abstractmethod
    def will_count(self, counters: Counters) -> None:
        """A command is about to be counted, in a run that is not plain."""

    @abstractmethod
    def has_monitors(self) -> bool:
        """Whether somebody wants to see every command."""

    @abstractmethod
    def notes_misses(self, row: CommandRow) -> bool:
        """Whether somebody wants to hear of keys that this command reads and that are missing."""

    @abstractmethod
    def note_command(self, row: CommandRow, argv: Sequence[bytes]) -> None:
        """A command is about to run, whose keys the caller may cache."""

    @abstractmethod
    def is_audited(self, row: CommandRow, argv: Sequence[bytes]) -> bool:
        """Whether the audit log records a command that is about to run. It ends the run if it cannot do so here."""

    @abstractmethod
    def audit(self, row: CommandRow, number: int, argv: Sequence[bytes]) -> None:
        """Such a command has succeeded, on the database with that number."""

    @abstractmethod
    def monitor(self, row: CommandRow, number: int, argv: Sequence[bytes]) -> None:
        """Shows a command on the database with that number."""

    @abstractmethod
    def log(self, level: int, message: bytes) -> None:
        """A line for the server's log; 0 = debug … 3 = warning."""


class ScriptCommand:
    """A command as scripts see it, with all that does not depend on the run worked out before."""

    __slots__ = (
        "arity", "changes", "counters", "denies_oom", "handler", "is_container", "is_forbidden", "is_plain", "is_write",
        "may_be_audited", "name", "only_key", "reads", "row", "skip",
    )  # fmt: skip

    def __init__(
        self, row: CommandRow, handler: Callable[..., Reply] | None, counters: Counters | None, only_key: int
    ) -> None:
        self.row = row
        self.name = row.name
        self.handler = handler
        """None for commands that are not on keys."""
        self.only_key = only_key
        """The position from `Surroundings.only_keys`, or 0."""
        self.arity = row.arity
        self.is_forbidden = NO_SCRIPT in row.flags
        self.is_container = bool(row.row.get("has_subcommands"))
        self.is_write = row.is_write
        self.reads = READONLY in row.flags
        self.changes = row.is_write or "may_replicate" in row.flags
        """Whether read-only scripts may not call it."""
        self.denies_oom = DENY_OOM in row.flags
        self.skip = 2 if "|" in row.name else 1
        is_on_indexes = row.name == "FT.CONFIG" or (row.name.startswith("FT.") and row.is_write and not row.key_specs)
        self.may_be_audited = is_on_indexes or row.name in _FLUSHES or "admin" in row.flags
        is_special = self.is_forbidden or self.is_container or self.may_be_audited
        self.is_plain = handler is not None and not is_special and self.skip == 1
        """Whether nothing but the arity has to be looked at, in a script that may do what it wants."""
        self.counters = Counters() if counters is None else counters


def script_commands(
    counters: Mapping[str, Counters], *, has_server: bool, only_keys: Mapping[str, int] | None = None
) -> dict[bytes, ScriptCommand]:
    """All commands as scripts find them: by name in upper and lower case; subcommands in upper case, with `|`."""
    found: dict[bytes, ScriptCommand] = {}
    for name, row in TABLE.items():
        command = COMMANDS.get(name)
        handler = command.handler if command is not None else None
        if name == "SELECT":
            handler = _select
        known = ScriptCommand(row, handler, counters.get(name), only_keys.get(name, 0) if only_keys else 0)
        if handler is None and not has_server and not known.is_forbidden and not known.is_container:
            continue
        found[name.encode()] = known
        if "|" not in name:
            found[name.lower().encode()] = known
    return found


def _select(access: Access, number: bytes) -> Reply:
    """SELECT within a script holds until its end."""
    access.select(database_number(number, access.space.usable_count()))
    return OK


def _invoke(handler: Callable[..., Reply], access: Access, argv: tuple[bytes, ...], skip: int) -> Reply:
    count = len(argv) - skip
    if count == 1:  # as the last line, which costs as much as a quick command
        return handler(access, argv[skip])
    if count == 2:
        return handler(access, argv[skip], argv[skip + 1])
    if count == 3:
        return handler(access, argv[skip], argv[skip + 1], argv[skip + 2])
    first: tuple[Any, ...] = (access,)
    return handler(*(first + argv[skip:]))  # Any other form builds a list first.


class ScriptRun:
    """The host of one run.

    Attributes:
        has_written: whether it called a command that writes. Then it has to be left to its end: half a script would be
            worse than waiting, or than a little more memory.
    """

    __slots__ = (
        "_access", "_allows_oom", "_bounded", "_commands", "_is_free", "_is_monitored", "_is_read_only",
        "_is_restricted", "_protocol", "_start", "_surroundings", "has_written",
    )  # fmt: skip

    def __init__(
        self,
        access: Access,
        commands: dict[bytes, ScriptCommand],
        surroundings: Surroundings | None,
        *,
        is_read_only: bool,
        allows_oom: bool,
    ) -> None:
        self._access = access
        self._commands = commands
        self._surroundings = surroundings
        self._is_read_only = is_read_only
        self._allows_oom = allows_oom
        is_plain = surroundings is None or surroundings.is_plain()
        self._is_restricted = not is_plain and surroundings is not None and surroundings.is_restricted()
        self._is_monitored = not is_plain and surroundings is not None and surroundings.has_monitors()
        is_bounded = not is_plain and surroundings is not None and surroundings.has_only_bounds()
        self._bounded = surroundings if is_bounded else None
        self._is_free = (is_plain or is_bounded) and not is_read_only
        self._protocol = 0
        """What replies are wanted in, as the last command was told; 0: it is to be told anew."""
        self._start = None if self._is_free else (len(access.effects), len(access.undo), len(access.notices))
        """To roll back to, for as long as a full shard may still refuse the run."""
        self.has_written = False

    def reply_room(self) -> int:
        """Returns how many bytes the script's result may have."""
        return self._access.reply_room

    def renew(self, access: Access) -> bool:
        """Makes this the run of another script, if nothing has to be looked at there either."""
        if self._access is not access or (self._surroundings is not None and not self._surroundings.is_plain()):
            return False
        self._protocol = 0
        self.has_written = False
        return True

    def call(self, argv: tuple[bytes, ...], protocol: int) -> Reply:
        """One command. Its errors are replies; what raises anything else ends the run."""
        command, count = self._commands.get(argv[0]), len(argv)
        if (
            command is None
            or not (self._is_free and command.is_plain)
            or (count != command.arity and (command.arity > 0 or count < -command.arity))
        ):
            return self._call_checked(command, argv, protocol)
        if self._bounded is not None:
            self._bounded.check_bounds(command, argv)
        command.counters.calls += 1
        if command.is_write:
            self.has_written = True
        access, handler = self._access, command.handler
        assert handler is not None  # plain commands have one
        access.counts_lookups = command.counters.counts_lookups
        if protocol != self._protocol:
            access.protocol = self._protocol = protocol
        try:
            return _invoke(handler, access, argv, 1)
        except ClientError as error:
            command.counters.failed += 1
            return self._error(error)

    def _call_checked(self, command: ScriptCommand | None, argv: tuple[bytes, ...], protocol: int) -> Reply:
        if command is None or command.is_container or command.skip > 1:
            command = self._find(argv)
            if command is None:
                return self._error(_UNKNOWN)
        if self._surroundings is not None:
            self._surroundings.will_count(command.counters)
        arity, count = command.arity, len(argv)
        if count != arity and (arity > 0 or count < -arity):
            return self._reject(command, _WRONG_ARITY)
        if command.is_forbidden:
            return self._reject(command, _NOT_ALLOWED)
        refusal = self._refusal(command, argv)
        if refusal is not None:
            return self._reject(command, refusal)
        surroundings = self._surroundings
        if not command.may_be_audited or surroundings is None or not surroundings.is_audited(command.row, argv):
            return self._execute(command, argv, protocol)
        reply = self._execute(command, argv, protocol)
        if not isinstance(reply, Error):
            surroundings.audit(command.row, self._access.number, argv)
        return reply

    def _find(self, argv: Sequence[bytes]) -> ScriptCommand | None:
        """A command that is written in mixed case or has a subcommand."""
        name = argv[0].upper()
        command = self._commands.get(name)
        if b"|" in name:
            return None
        if command is not None and command.is_container and len(argv) > 1:
            return self._commands.get(command.name.encode() + b"|" + argv[1].upper())
        return command

    def _reject(self, command: ScriptCommand, error: ClientError) -> Error:
        command.counters.rejected += 1
        return self._error(error)

    def _refusal(self, command: ScriptCommand, argv: Sequence[bytes]) -> ClientError | None:
        surroundings = self._surroundings
        if self._is_restricted and surroundings is not None:
            refused = surroundings.permission_refusal(self._access, command.row, argv)
            if refused is not None:
                return refused
        if command.changes and self._is_read_only:
            return _READ_ONLY
        if surroundings is None or not (command.is_write or command.denies_oom):
            return None
        row, denies_oom = command.row, command.denies_oom and not self._allows_oom
        if not self.has_written:
            refusal = surroundings.write_refusal(row, argv, is_write=command.is_write, denies_oom=denies_oom)
            if refusal is not None:
                return refusal
        if self._start is not None and not self._allows_oom:
            self._check_room(command, argv, surroundings.write_refusal(row, argv, is_write=False, denies_oom=True))
        return None

    def _check_room(self, command: ScriptCommand, argv: Sequence[bytes], lack: ClientError | None) -> None:
        """Redis refuses nothing after the first write. Here that holds after the first write to a full shard: if that
        one adds data, the whole run is undone. Raises: RunEnded."""
        assert self._start is not None
        if lack is not None and command.denies_oom:
            effect_count, undo_count, notice_count = self._start
            self._access.rollback_to(effect_count, undo_count)
            del self._access.notices[notice_count:]
            command.counters.rejected += 1
            raise RunEnded(lack.text)
        if not command.denies_oom and (lack is not None or not command.row.keys(argv)):
            self._start = None

    def _execute(self, command: ScriptCommand, argv: tuple[bytes, ...], protocol: int) -> Reply:
        command.counters.calls += 1
        if command.is_write:
            self.has_written = True
        access, surroundings = self._access, self._surroundings
        if self._is_monitored and surroundings is not None:
            surroundings.monitor(command.row, access.number, argv)
        access.protocol, self._protocol = protocol, 0
        if surroundings is not None:
            surroundings.note_command(command.row, argv)
        access.counts_lookups = command.counters.counts_lookups
        access.notes_misses = surroundings is not None and surroundings.notes_misses(command.row)
        try:
            if command.handler is not None:
                return _invoke(command.handler, access, argv, command.skip)
            if surroundings is None:
                raise _UNKNOWN
            return surroundings.run(command.row, argv)
        except ClientError as error:
            command.counters.failed += 1
            return self._error(error)

    def _error(self, error: ClientError) -> Error:
        if self._surroundings is not None:
            return self._surroundings.error_reply(error)
        error.__traceback__ = None  # constants would gather tracebacks for ever
        return Error(error.text)

    def may_run(self, argv: Sequence[bytes]) -> bool | bytes | None:
        command = self._find(argv)
        if command is None:
            return None
        if not command.row.accepts(len(argv)):
            return b"ERR Wrong number of args for redis.acl_check_cmd()"
        if not self._is_restricted or self._surroundings is None:
            return True
        return self._surroundings.is_permitted(command.row, argv)

    def log(self, level: int, message: bytes) -> None:
        if self._surroundings is not None:
            self._surroundings.log(level, message)

    def clock(self) -> HybridClock | None:
        """That of its transaction."""
        return self._access.clock

    def lacking(self) -> int:
        """How many keys it has touched that it does not have; if any, it will have to be repeated."""
        return self._access.lacking()

    def random_state(self) -> int | None:
        """Returns the state with which `math.random` begins; None if it goes on from the last run, as in Redis."""
        rng = self._access.rng
        return rng.getrandbits(48) if isinstance(rng, SeededRandom) else None

    def interrupt(self) -> None:
        if self._surroundings is not None:
            self._surroundings.interrupt()
