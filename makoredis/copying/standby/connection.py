"""Connections to a standby, through whichever of its nodes responds (`server.transfer.standby`)."""

import secrets
import socket
from collections.abc import Callable
from contextlib import closing
from typing import Any, cast

from makoredis.base.record import changed, record, wire_decoder, wire_encode
from makoredis.client.cluster import REFUSALS, AllRefused, ClusterClient, retried
from makoredis.client.wire import Address, Failed, Refused, Wire, Words
from makoredis.server.state.lineage import belongs_to
from makoredis.server.state.takeovers import Takeover, copies_of
from makoredis.server.transfer.standby import FENCED, UNKNOWN, Mark, Role, is_recovered

REPLY_SECONDS = 5.0
"""Then the next node is tried."""

decode_role: Callable[[bytes], Role] = wire_decoder(Role)


class Fenced(Failed):
    def __init__(self) -> None:
        super().__init__("the standby was promoted, or another process has taken over")


class Standby:
    """The cluster, also before it has that role. Methods raise Failed, and Refused if no node responds in time."""

    def __init__(self, seed: Address, patience_seconds: float, token_prefix: bytes = b"") -> None:
        self.seed = seed
        self._token_prefix = token_prefix
        self.patience_seconds = patience_seconds
        self.cluster = ClusterClient(seed, REPLY_SECONDS)
        self._token = b""
        """With which new connections may write."""
        with closing(Wire(seed, patience_seconds)):  # a wrong address or password is not retried
            self.role = decode_role(self._ask(b"GET"))
        self.cluster.find_members()

    def refresh(self) -> None:
        """Reads the role again, and gives up the right to write."""
        self._token = b""
        self.role = decode_role(self._ask(b"GET"))

    def has_history(self, *histories: str) -> bool:
        """Returns whether one of some histories is this cluster's."""
        return any(belongs_to(each, self.role.ids) for each in histories)

    @property
    def mark(self) -> Mark:
        assert self.role.mark is not None
        return self.role.mark

    @property
    def is_recovered(self) -> bool:
        """Returns whether `makoctl recover` has run since the copy began, so that the position does not count."""
        return is_recovered(self.mark, self.role.recoveries)

    @property
    def address(self) -> Address:
        """Its connections go to any node, and may write if the mark is this process's."""
        seed = self.seed
        return _AnyNode(seed.host, seed.port, seed.user, seed.password, seed.tls, standby=self)

    def set_mark(self, mark: Mark | None) -> None:
        """With a new token, which fences all earlier connections."""
        old = b"" if self.role.mark is None else self.role.mark.token
        if mark is not None and mark.recoveries == UNKNOWN:
            mark = changed(mark, recoveries=self.role.recoveries)
        mark = None if mark is None else changed(mark, token=self._token_prefix + secrets.token_hex(8).encode())
        token, self._token = b"" if mark is None else mark.token, b""
        while True:  # it is dropped if it overlaps with another change; then the next attempt is fenced, or succeeds
            self._ask(b"SET", old, b"" if mark is None else wire_encode(mark))
            role = decode_role(self._ask(b"GET"))
            if token == (b"" if role.mark is None else role.mark.token):
                break
        self.role, self._token = role, token

    def note_users(self, differences: str) -> None:
        """Stores how the users differ, for a promotion without the source. The token stays."""
        mark = self.role.mark
        if mark is not None and mark.token == self._token and mark.user_differences != differences:
            noted = changed(mark, user_differences=differences)
            self._ask(b"SET", mark.token, wire_encode(noted))
            if self.role.mark is mark:
                self.role = changed(self.role, mark=noted)

    def copies(self) -> list[Takeover]:
        """Returns its records of unfinished takeovers, restores and imports, which are its source's."""
        return copies_of(self._ask(b"TAKEOVERS"))

    def forget_source(self) -> None:
        """Ends the hold from when the source was this cluster's standby."""
        self._ask(b"FORGET", b"" if self.role.mark is None else self.role.mark.token)

    def check_token(self) -> None:
        """Raises Fenced if the mark that this process has set was replaced."""
        self.connect().close()

    def connect(self) -> socket.socket:
        return self._first_to_respond((b"ATTACH", self._token) if self._token else (b"GET",))[0].socket

    def _ask(self, *words: bytes) -> bytes:
        wire, reply = self._first_to_respond(words)
        wire.close()
        return cast(bytes, reply)

    def _first_to_respond(self, words: Words) -> tuple[Wire, Any]:
        def attempt() -> tuple[Wire, Any]:
            try:
                return self.cluster.open(lambda wire: wire.ask(b"MAKO", b"STANDBY", *words))
            except AllRefused as error:
                if FENCED in error.failures:
                    raise Fenced from None
                kind = Failed if error.code in REFUSALS else Refused
                raise kind(f"{self.seed.place}: {error}") from None

        return retried(attempt, self.patience_seconds)


@record
class _AnyNode(Address):
    standby: Any = None

    def connect(self, timeout_seconds: float) -> socket.socket:
        if self.place != self.standby.seed.place:  # a copy for one particular node
            return Address.connect(self, timeout_seconds)
        sock: socket.socket = self.standby.connect()
        sock.settimeout(timeout_seconds)
        return sock
