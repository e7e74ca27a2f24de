"""Reads and changes a cluster's records of unfinished takeovers from Redis (docs/adr/0220)."""

import time
from collections.abc import Callable
from contextlib import closing, suppress
from hashlib import sha256
from typing import cast

from makoredis.base.record import changed, wire_encode
from makoredis.client.cluster import LIST_SECONDS, attempts, local_status, member_addresses
from makoredis.client.wire import Address, Failed, Refused, Wire, plain
from makoredis.copying.loader.target import PATIENCE_SECONDS, Target
from makoredis.server.state.takeovers import PROCESS_PREFIX, TAKEOVER, Takeover, copies_of, takeovers_of

CHECK_SECONDS = 1.0
"""A takeover reads its record at least at this interval, so that it ends when it was replaced."""


class Records:
    """This is the target's list of unfinished takeovers. Methods raise Refused."""

    def __init__(self, target: Target) -> None:
        self._target = target

    def read(self) -> list[Takeover]:
        return takeovers_of(self._ask(b"TAKEOVERS"))

    def loads(self) -> list[Takeover]:
        """Returns the records of restores and imports, which the other methods leave alone."""
        return _loads_of(self._ask(b"TAKEOVERS"))

    def update(self, change: Callable[[list[Takeover]], list[Takeover]]) -> None:
        """Applies a change until the list has it. An attempt is dropped if it overlaps with another process's."""
        stored = self._ask(b"TAKEOVERS")
        for _ in attempts(PATIENCE_SECONDS):
            new = [*change(takeovers_of(stored)), *_loads_of(stored)]
            self._ask(b"SETTAKEOVERS", stored, wire_encode(new) if new else b"")
            stored = self._ask(b"TAKEOVERS")
            if change(takeovers_of(stored)) == takeovers_of(stored):
                return
        raise Refused(f"{self._target.address.place} has not stored the record of the takeover")

    def fence(self, is_meant: Callable[[Takeover], bool], token: bytes = b"") -> None:
        """Gives some takeovers another token, or none, so that the leaders refuse the writes of their processes."""
        if any(map(is_meant, self.read())):
            self.update(lambda all: [changed(r, token=token, has_failed=True) if is_meant(r) else r for r in all])
            if not self._target.checks_tokens:  # with a node of 0.10.0, a process ends when it has read its record
                time.sleep(2 * CHECK_SECONDS)

    def fence_all(self) -> None:
        """Takes the tokens from the records of takeovers and of loads."""
        for _ in attempts(PATIENCE_SECONDS):
            records = copies_of(stored := self._ask(b"TAKEOVERS"))
            fenced = [changed(each, token=b"", has_failed=each.kind == TAKEOVER) for each in records]
            if fenced == records:
                return
            self._ask(b"SETTAKEOVERS", stored, wire_encode(fenced))
        raise Refused(f"{self._target.address.place} has not stored the records of its unfinished copies")

    def gone(self, tokens: set[bytes]) -> set[bytes]:
        """Returns the tokens whose processes show no `Presence` at any node that responds."""
        names: set[bytes] = set()
        for member in [self._target.address, *member_addresses(self._target.address)] if tokens else ():
            with suppress(Refused):
                names |= {name.encode() for name in local_status(member).get("takeover_processes", ())}
        return {token for token in tokens if _name_of(token) not in names}

    def _ask(self, *words: bytes) -> bytes:
        return cast(bytes, self._target.ask(b"MAKO", b"STANDBY", *words))


class Presence:
    """This connection shows that the process with a token runs. It closes when that is killed, so nobody has to ask."""

    def __init__(self, target: Target, token: bytes) -> None:
        self._target = target
        self._greeting = b"HELLO", b"2", b"SETNAME", _name_of(token)
        self._wire: Wire | None = None

    def show(self) -> None:
        """Opens the connection, or keeps it from being closed as idle. It may be missing until the next call."""
        try:
            self._wire = self._wire or Wire(self._target.address, LIST_SECONDS)
            self._wire.ask(*self._greeting)
        except Refused:
            self.close()

    def close(self) -> None:
        if self._wire is not None:
            self._wire.close()
            self._wire = None


def _name_of(token: bytes) -> bytes:
    """Other users may see the name, and must not learn the token."""
    return PROCESS_PREFIX + sha256(token).hexdigest()[:16].encode()


def _loads_of(encoded: bytes) -> list[Takeover]:
    return [each for each in copies_of(encoded) if each.kind != TAKEOVER]


def check_no_takeover(members: list[Address], outcome: str = "the standby is not promoted") -> None:
    """Raises Failed if the source may have held deadlines, or lack keys of an unfinished copy."""
    for address in members:
        with suppress(Refused), closing(Wire(address, LIST_SECONDS)) as wire:
            wire.ask(b"HELLO", b"3")
            status = plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL"))
            if sources := status.get("takeovers"):
                remedy = f"{outcome}, because its keys might never expire; end that takeover first"
                raise Failed(f"{address.place} has an unfinished takeover from {sources[0]}; {remedy}")
            if copies := status.get("unfinished_copies"):
                raise Failed(f"{outcome}, because at {address.place} {copies[0]}")
            return
