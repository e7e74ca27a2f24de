"""A client of this node, with its connection, its request in flight and its wait."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from makoredis.base.ports import Port
from makoredis.base.tls import TlsSocket
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.client_request import ClientRequest
from makoredis.server.sessions.connection import OPEN, Connection, Input, Phase
from makoredis.server.sessions.modes import Login
from makoredis.server.sessions.used_shards import UsedShards
from makoredis.server.sessions.wait import WaitEntry
from resp.encode import encode

REMOTE_BYTES_AT_FIRST: Final = 128 * 1024
"""What an answer from another node is taken for as long as none has come."""


class Session(Client):
    """Joins the parts, and keeps what one request leaves to the next.

    Invariants: it has one request in flight, and gets its replies when they are final, so they are in order. The
    request has the client's database, protocol and caller, and the parser has the limits of its login.
    """

    def __init__(self, id: int, connection: Connection, address: str, laddress: str, port: Port) -> None:
        super().__init__(id, address, laddress, port, isinstance(connection.sock, TlsSocket))
        self.copy_token = b""
        """This is the token of the inbound copy that the client writes; empty for any other client."""
        self.connection = connection
        self.wait = WaitEntry()
        self.unfenced: dict[int, bool] = {}
        """The shards at which a request that was given up may still run, and whether it may borrow keys of others."""
        self.used_shards = UsedShards()
        self.cut_max = 1 << 30
        """The next request begins no step behind so many commands. It falls when requests are cut short."""
        self.remote_bytes = REMOTE_BYTES_AT_FIRST
        """How long the next reply may be, judged by the last ones."""
        self.overdue = 0
        """How many of its next commands do not wait for a missing leader (`makoredis.server.state.outage`)."""
        self.has_overdue_input = False
        """Whether the rest of a pipeline that has timed out is still arriving. It is overdue, too."""
        self.stalled: Sequence[int] = ()
        """The shards that the request before them has waited for."""
        self.late_pushes: list[bytes] | None = None
        """What goes behind a reply that is not known yet; None: it need not."""
        self.on_reply: Callable[[bytes], None] | None = None
        """Gets the next reply, even one that CLIENT REPLY hides (`acl.audit`)."""
        self.after_reply: Callable[[], None] | None = None
        """This is called once the present request is answered, before the next command begins."""
        self.closing_reason: str | None = None
        """Why the server is closing it (`ClientTable.close`)."""
        self.closed_reason: str | None = None
        """Why it has ended. No stage knows it any more, though its connection may still send what is owed."""
        self.request = ClientRequest(id, self.caller, self)

    def write_copy(self, token: bytes) -> None:
        """Makes the client the writer of an inbound copy, for as long as this token is current."""
        self.copy_token = token

    def _changed(self) -> None:
        super()._changed()
        self.request.set_context(self.database, self.protocol, self.caller)
        self.connection.parser.authenticated = self.login is not Login.NONE

    def is_occupied(self) -> bool:
        return self.overdue > 0 or self.has_overdue_input or super().is_occupied()

    # -- input

    def has_more(self) -> bool:
        """Whether it has commands that will finish by themselves, so that they outlast the end of its input."""
        return bool(self.connection.backlog) if self.wait.reason is None else not self.wait.ends_with_input()

    def is_stalled(self) -> bool:
        """Returns whether its input may wait for ever: for another client, or until it reads its replies.

        Such a socket is read on, because the client may close it, or send all of a pipeline before it reads.
        """
        return self.connection.is_full or self.wait.ends_with_input()

    def hand_back(self, count: int, *, is_lasting: bool = True) -> None:
        """Cuts the request short. The commands from a position on begin the next one.

        Args:
            is_lasting: whether the next requests are likely to be cut short too.
        """
        if count < len(self.request.commands):
            self.connection.backlog.prepend(self.request.shorten(count))
            self.cut_max = max(2 * count, 2) if is_lasting else self.cut_max

    def judge_answers(self, size: int, count: int, count_max: int) -> None:
        """So many replies were so many bytes: the next ones may be as long, and the next request longer."""
        self.remote_bytes = max(size // count, self.remote_bytes - self.remote_bytes // 8)
        if count >= self.cut_max:
            self.cut_max = min(2 * count, count_max)

    def note_timeout(self, stalled: Sequence[int]) -> None:
        """A request has waited too long for a leader; so have the commands that were sent behind it."""
        self.stalled, self.overdue = stalled, self.connection.backlog.mark_overdue()
        self.has_overdue_input = self.connection.input is Input.PAUSED
        self._changed()

    def end_overdue_input(self) -> None:
        self.has_overdue_input = False
        self._changed()

    def add_overdue(self, count: int) -> None:
        """Counts commands that were sent before a timeout, and parsed behind it."""
        self.overdue += count
        self._changed()

    def take_overdue(self) -> bool:
        """Returns whether the next command is overdue, and counts it off."""
        if self.overdue == 0:
            self.stalled = ()  # input that may never end is refused only while a leader is missing or owes a fence
            return self.has_overdue_input
        self.add_overdue(-1)
        return True

    def awaits_fence(self, shards: Iterable[int]) -> bool:
        """Returns whether a request that was given up may still change one of these shards (`delays.fences`)."""
        return any(self.unfenced.values()) or any(shard in self.unfenced for shard in shards)

    # -- output

    def answer(self, reply: Any) -> None:
        """Sends a reply, unless CLIENT REPLY says not to."""
        if self.on_reply is not None:
            self.show_reply(encode(reply, self.protocol))
        if not self.is_quiet():
            self.connection.send(encode(reply, self.protocol))

    def answer_late(self, reply: Any) -> None:
        """The same for a command that has waited, under the CLIENT REPLY mode that it arrived in."""
        if not self.wait.is_silent:
            self.connection.send(encode(reply, self.protocol))

    def watch_reply(self, on_reply: Callable[[bytes], None]) -> None:
        self.on_reply = on_reply

    def show_reply(self, data: bytes) -> None:
        """Calls `on_reply`, once."""
        on_reply, self.on_reply = self.on_reply, None
        if on_reply is not None:
            on_reply(data)

    def follow_reply(self, after_reply: Callable[[], None]) -> None:
        self.after_reply = after_reply

    def run_after_reply(self) -> None:
        """Calls `after_reply`, once."""
        after_reply, self.after_reply = self.after_reply, None
        if after_reply is not None:
            after_reply()

    def push(self, data: bytes) -> None:
        """Sends something that belongs to no request (a message, an invalidation), behind the replies so far."""
        if self.closing_reason is not None:
            return  # its user may have lost the right to it
        if self.late_pushes is not None:
            self.late_pushes.append(data)
        else:
            self.connection.send(data)

    def hold_pushes(self) -> None:
        """Keeps pushes until `release_pushes`. An invalidation must not overtake the value that it is about."""
        if self.late_pushes is None:
            self.late_pushes = []

    def release_pushes(self) -> None:
        late, self.late_pushes = self.late_pushes, None
        for data in late or ():
            self.connection.send(data)

    # -- the end

    def stop_input(self, reason: str | None, now: float) -> None:
        """Begins to drain the connection. With a reason, the server has chosen that, and a deadline runs from now."""
        connection = self.connection
        if connection.phase is not OPEN and connection.phase is not Phase.DRAINING:
            connection.lose()
        if reason is not None and self.closing_reason is None:
            self.closing_reason = reason
            connection.touch(now)
        connection.enter(Phase.DRAINING)
        connection.backlog.clear()
        connection.want_flush()

    def end(self, reason: str) -> None:
        self.closed_reason = self.closing_reason or reason
        self.after_reply = None
        self.request.close()
