"""The archiver's connections to the members of a cluster (`server.transfer.archives` is the other side)."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from typing import cast

from makoredis.admin.archive.archive import REPORT_SECONDS, report
from makoredis.admin.wire import Address, Refused, Wire, plain
from makoredis.base.addresses import read_address
from makoredis.base.record import wire_decoder, wire_encode
from makoredis.server.transfer.archives import Description, Entries, HoldRequest, ReadRequest

REPLY_SECONDS = 2.0
"""A node that hangs delays the archive by so long."""
READ_SECONDS = 8.0
READ_SECONDS_MAX = 600.0
"""For a node that has just responded. One entry can have hundreds of megabytes, so a timeout raises the next limit."""
PAUSE_SECONDS = 5.0
"""After a timeout, a node is left alone for so long."""
MEMBERS_SECONDS = 10.0
"""Between two looks at the members' addresses, while all members respond."""
THREADS = 16

_decode_description: Callable[[bytes], Description] = wire_decoder(Description)
_decode_entries: Callable[[bytes], Entries] = wire_decoder(Entries)


class Link:
    """To one address. It reconnects by itself; requests raise Refused."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.failure = ""
        """Of the last `HOLD`."""
        self.paused_until = 0.0
        self._report_due = 0.0
        self._slow_group_seconds: dict[int, float] = {}
        self._wire: Wire | None = None

    def hold(self, request: HoldRequest) -> Description:
        return _decode_description(self._ask(b"HOLD", wire_encode(request), REPLY_SECONDS))

    def read(self, request: ReadRequest) -> Entries:
        seconds = self._slow_group_seconds.get(request.shard, READ_SECONDS)
        try:
            entries = _decode_entries(self._ask(b"READ", wire_encode(request), seconds))
        except Refused as error:
            if self.paused_until > time.monotonic():
                self._slow_group_seconds[request.shard] = min(4 * seconds, READ_SECONDS_MAX)
            if time.monotonic() >= self._report_due and not str(error).startswith("TRYAGAIN"):
                self._report_due = time.monotonic() + REPORT_SECONDS
                report("warning", f"{self.address.place}: the log of group {request.shard} cannot be read: {error}")
            raise
        self._slow_group_seconds.pop(request.shard, None)
        return entries

    def member_addresses(self) -> list[Address]:
        wire = Wire(self.address, REPLY_SECONDS)
        try:
            wire.ask(b"HELLO", b"3")
            nodes = plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL"))["nodes"]
        finally:
            wire.close()
        places = [(self.address.tls and node["client_tls_address"]) or node["client_address"] for node in nodes]
        return [replace(self.address, host=host, port=port) for host, port in map(read_address, filter(None, places))]

    def _ask(self, action: bytes, argument: bytes, seconds: float) -> bytes:
        began = time.monotonic()
        try:
            self._wire = self._wire or Wire(self.address, REPLY_SECONDS)
            self._wire.set_timeout(seconds)
            return _request(self._wire, action, argument)
        except Refused:
            self.close()
            if time.monotonic() - began >= REPLY_SECONDS:
                self.paused_until = time.monotonic() + PAUSE_SECONDS
            raise

    def close(self) -> None:
        if self._wire is not None:
            self._wire.close()
            self._wire = None


Answers = dict[Link, Description]


class Nodes:
    """The address from the command line, and the members that it has named."""

    def __init__(self, seed: Address) -> None:
        self.seed = Link(seed)
        self.links = {seed.place: self.seed}
        self._members_due = 0.0
        self._pool = ThreadPoolExecutor(THREADS)

    def hold(self, request: HoldRequest) -> Answers:
        """Sends a request to all nodes at once. Returns the descriptions of those that have taken it."""
        links = [link for link in self.links.values() if link.paused_until <= time.monotonic()]
        replies = self._pool.map(lambda link: _hold(link, request), links)
        answers = {link: reply for link, reply in zip(links, replies) if reply is not None}
        if answers and (time.monotonic() >= self._members_due or not is_complete(answers)):
            self._find_members(max(answers, key=lambda link: 0 in answers[link].led))
        return answers

    def _find_members(self, asked: Link) -> None:
        self._members_due = time.monotonic() + MEMBERS_SECONDS
        with suppress(Refused):
            addresses = [self.seed.address, *asked.member_addresses()]
            links = {each.place: self.links.get(each.place) or Link(each) for each in addresses}
            for place in self.links.keys() - links.keys():
                self.links[place].close()
            self.links = links

    def close(self) -> None:
        self._pool.shutdown()
        for link in self.links.values():
            link.close()


def describe(wire: Wire, history: str) -> Description:
    """Of the node at the end of this very connection, which an address may not determine. Raises: Refused."""
    return _decode_description(_request(wire, b"HOLD", wire_encode(HoldRequest(history, "", None))))


def _request(wire: Wire, action: bytes, argument: bytes) -> bytes:
    return b"".join(cast(list[bytes], wire.ask(b"MAKO", b"ARCHIVE", action, argument)))


def is_complete(answers: Answers) -> bool:
    """Whether every member has responded."""
    members = {node for each in answers.values() for node in each.members}
    return members <= {each.node for each in answers.values()}


def _hold(link: Link, request: HoldRequest) -> Description | None:
    try:
        description = link.hold(request)
    except Refused as error:
        if not link.failure:
            report("warning", f"{link.address.place}: {error}; retrying")
        link.failure = str(error)
        return None
    if link.failure:
        report("info", f"{link.address.place} responds again")
    link.failure = ""
    return description
