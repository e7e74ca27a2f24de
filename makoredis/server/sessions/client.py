"""What a command sees of the client that has sent it."""

from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.ports import Port
from makoredis.server.sessions.caching import Tracking
from makoredis.server.sessions.caller import NO_RIGHTS, SERVER, Caller
from makoredis.server.sessions.modes import (
    NO_MARKS,
    NO_SUBSCRIPTIONS,
    Login,
    Multi,
    Queued,
    ReplyMode,
    Subscriptions,
    Tool,
)
from makoredis.server.users.user import User

INTERNAL: Final = "internal"
"""The address of a client of the server's own."""


class Client:
    """A client's login, name, database and modes. Without a connection it stands for a caller on another node.

    Invariant: `is_special` is set exactly while its commands are not simply run and answered. The dispatcher looks at
    nothing else for most clients, so each method that changes a term of it ends in `_changed`.
    """

    def __init__(self, id: int, address: str, laddress: str, port: Port = Port.PLAIN, has_tls: bool = False) -> None:
        self.id = id
        self.address = address
        self.laddress = laddress
        self.port = port
        self.has_tls = has_tls
        self.caller = Caller(NO_RIGHTS, id, False)
        self.login = Login.NONE
        self.library_name = self.library_version = b""
        self.credential = b""
        """This is the hash of the password of its last login, a marker for a certificate, or empty."""
        self.logged_in_us = 0
        self.was_redirected = False
        self.last_command: list[bytes] = []
        self.seen_ts = 0
        """A snapshot read must not be older than this."""
        self.in_exec = 0
        """How many queued commands EXEC is running, whose replies are elements of one array; 0: it is not."""
        self.subscriptions = NO_SUBSCRIPTIONS
        self.tracking: Tracking | None = None
        self.is_special = True
        self._set_defaults()

    def _set_defaults(self) -> None:
        """Declares the fields that RESET returns to their first values."""
        self.database = 0
        self.protocol = 2
        self.name = b""
        self.reply_mode = ReplyMode.ON
        self.tool = Tool.NONE
        self.reads_here = False
        """READONLY: reads may be answered by a follower."""
        self.no_evict = False
        self.is_monitor = False
        self.multi: Multi | None = None
        self.watch_marks = NO_MARKS
        """Watched keys, and the timestamp up to which their writes don't count."""

    def _changed(self) -> None:
        is_listening = self.tracking is not None or self.subscription_count() > 0
        has_modes = is_listening or self.reads_here or self.caller.no_touch or self.reply_mode is ReplyMode.OFF
        self.is_special = has_modes or self.is_occupied() or self.is_restricted()

    # -- questions

    @property
    def user(self) -> User:
        return self.caller.user

    @property
    def authenticated(self) -> bool:
        return self.login is not Login.NONE

    @property
    def is_server(self) -> bool:
        """Whether it stands for the server, which runs a command at a group's leader (`Administer`)."""
        return self.caller is SERVER

    @property
    def is_internal(self) -> bool:
        return self.address == INTERNAL

    @property
    def is_cluster_client(self) -> bool:
        return self.port is not Port.PLAIN

    @property
    def is_at_replica_port(self) -> bool:
        return self.port is Port.REPLICA

    @property
    def is_tool(self) -> bool:
        return self.tool is not Tool.NONE

    def is_occupied(self) -> bool:
        """Returns whether its next command has to pass all checks of the dispatcher, whatever its user may do."""
        if self.login is Login.NONE or self.multi is not None or self.is_monitor:
            return True
        is_skipping = self.reply_mode is ReplyMode.SKIP or self.reply_mode is ReplyMode.SKIP_NEXT
        return is_skipping or (self.protocol == 2 and self.subscription_count() > 0)

    def is_restricted(self) -> bool:
        return self.caller.is_restricted()

    def reply_limit(self, bytes_max: int) -> int:
        """Returns a limit of the node for replies, or 0 if there is none or the client is exempt from it."""
        return 0 if bytes_max == 0 or self.no_evict or self.is_tool or self.is_internal else bytes_max

    def is_quiet(self) -> bool:
        """Returns whether CLIENT REPLY hides the reply to the present command."""
        return self.reply_mode is ReplyMode.OFF or self.reply_mode is ReplyMode.SKIP

    def queued(self) -> Queued:
        return [] if self.multi is None else self.multi.queued

    def subscription_count(self) -> int:
        own = self.subscriptions
        return len(own.channels) + len(own.patterns) + len(own.shard_channels)

    def redirect(self) -> int:
        """Returns the client that gets its invalidations; -1: it does not track, 0: itself."""
        return -1 if self.tracking is None else self.tracking.redirect

    def copy(self) -> "Client":
        """Returns a client without a connection that has the same login, name, database and protocol."""
        other = Client(self.id, self.address, self.laddress)
        other.database, other.protocol = self.database, self.protocol
        other.name, other.last_command = self.name, self.last_command
        other.act_for(self.caller, self.login)
        return other

    # -- changes

    def reset(self) -> None:
        """Runs the part of RESET that no table of the server has to know of."""
        self._set_defaults()
        self.set_no_touch(False)

    def act_for(self, caller: Caller, login: Login) -> None:
        self.caller, self.login = caller, login
        self._changed()

    def log_in(self, user: User, login: Login) -> None:
        """Takes a user, or notes that the rights of its user have changed."""
        user.was_used = True
        self.act_for(Caller(user, self.id, self.caller.no_touch), login)

    def note_credential(self, credential: bytes, wall_us: int) -> None:
        """Notes with what and when it has logged in (`AccessControl.check_late_logins`)."""
        self.credential, self.logged_in_us = credential, wall_us

    def set_no_touch(self, no_touch: bool) -> None:
        self.act_for(Caller(self.caller.user, self.id, no_touch), self.login)

    def select(self, database: int) -> None:
        self.database = database
        self._changed()

    def set_protocol(self, protocol: int) -> None:
        self.protocol = protocol
        self._changed()

    def rename(self, name: bytes) -> None:
        """Raises: ClientError for a name that would break a line of CLIENT LIST."""
        check_name(name)
        self.name = name

    def describe_library(self, attribute: bytes, value: bytes) -> None:
        """Runs CLIENT SETINFO. No value can break a line of CLIENT LIST. Raises: ClientError."""
        word = attribute.lower()
        if word not in (b"lib-name", b"lib-ver"):
            raise ClientError(f"ERR Unrecognized option '{printable(attribute)}'")
        if not _is_one_word(value):
            raise ClientError(f"ERR {attribute.decode()} cannot contain spaces, newlines or special characters.")
        if word == b"lib-name":
            self.library_name = value
        else:
            self.library_version = value

    def set_reply_mode(self, mode: ReplyMode) -> None:
        self.reply_mode = mode
        self._changed()

    def end_command(self) -> None:
        """CLIENT REPLY SKIP is about one command."""
        if self.reply_mode is ReplyMode.SKIP:
            self.set_reply_mode(ReplyMode.ON)
        elif self.reply_mode is ReplyMode.SKIP_NEXT:
            self.set_reply_mode(ReplyMode.SKIP)

    def set_reads_here(self, reads_here: bool) -> None:
        self.reads_here = reads_here
        self._changed()

    def set_no_evict(self, no_evict: bool) -> None:
        self.no_evict = no_evict

    def begin_copy(self) -> None:
        """Exempts a client that copies data. One that restores keeps its wider exemptions."""
        if self.tool is Tool.NONE:
            self.tool = Tool.COPY

    def begin_restore(self, *, may_overcommit: bool) -> None:
        self.tool = Tool.OVERCOMMIT if may_overcommit else Tool.RESTORE

    def set_tracking(self, tracking: Tracking | None) -> None:
        self.tracking = tracking
        self._changed()

    def begin_monitoring(self) -> None:
        self.is_monitor = True
        self._changed()

    def note_command(self, argv: list[bytes]) -> None:
        self.last_command = argv

    def note_redirection(self, argv: list[bytes]) -> None:
        """Notes a write that was sent to the master instead of being run. That happens once on a connection."""
        self.last_command, self.was_redirected = argv, True

    def forget_arguments(self) -> None:
        """Keeps only the name of the last command, because values may be long."""
        if len(self.last_command) > 2:
            self.last_command = self.last_command[:2]

    def see(self, ts: int) -> None:
        """Notes that it was answered as of a timestamp. `seen_ts` never falls."""
        if ts > self.seen_ts:
            self.seen_ts = ts

    def subscribe(self, kind: int, name: bytes) -> None:
        if self.subscriptions is NO_SUBSCRIPTIONS:
            self.subscriptions = Subscriptions()
        self.subscriptions.by_kind[kind][name] = None
        self._changed()

    def unsubscribe(self, kind: int, name: bytes) -> None:
        del self.subscriptions.by_kind[kind][name]
        self._changed()

    def begin_transaction(self) -> None:
        self.multi = Multi()
        self._changed()

    def leave_transaction(self) -> None:
        """Leaves MULTI and forgets watched keys."""
        self.multi, self.watch_marks = None, NO_MARKS
        self._changed()

    def set_in_exec(self, count: int) -> None:
        self.in_exec = count

    def watch(self, name: tuple[int, bytes], ts: int) -> None:
        """Watches a key for writes behind a timestamp, unless it is watched already."""
        if self.watch_marks is NO_MARKS:
            self.watch_marks = {}
        self.watch_marks.setdefault(name, ts)

    def unwatch(self) -> None:
        self.watch_marks = NO_MARKS


def check_name(name: bytes) -> None:
    """Raises: ClientError when a client name has spaces, or other than printable characters."""
    if not _is_one_word(name):
        raise ClientError("ERR Client names cannot contain spaces, newlines or special characters.")


def _is_one_word(text: bytes) -> bool:
    return all(33 <= byte <= 126 for byte in text)
