"""Many requests in flight from one thread: pipelining, routing by slot, and retries.

This is an epoll loop over hiredis parsers, because redis-py costs more CPU time per request than the servers do.

* Every call that is submitted finishes once, with a reply or an error that retrying cannot fix.
* A call whose connection breaks, or that a leaderless cluster turns away, is sent again. Its first attempt may have
  taken effect, which `in_doubt` counts so that checks can allow for it.
"""

import select
import socket
import ssl
from collections import Counter, deque
from collections.abc import Sequence
from time import monotonic
from typing import Any

import hiredis
from hiredis import ReplyError
from redis.crc import REDIS_CLUSTER_HASH_SLOTS

from makobench.request import Command, Request, prepare
from makobench.target import STATUS, Address, SlotRange, Target, may_hide_leaders, parse_slots

RETRY_SECONDS = 0.02
DOWN_SECONDS = 0.5
"""A node that refused a connection is left alone for so long."""
READ_BYTES = 65_536

_NOT_EXECUTED = ("MOVED", "ASK", "NOSCRIPT", "LOADING", "MASTERDOWN", "BUSY")
_MAYBE_EXECUTED = ("TRYAGAIN", "CLUSTERDOWN")
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
_HOUSEKEEPING = -1
"""The client number of calls that the connections make for themselves."""
_SLOTS = prepare("slots", "", ("CLUSTER", "SLOTS"))
_STATUS = prepare("slots", "", STATUS)


class Call:
    """One execution of a request, over all its attempts."""

    __slots__ = ("client", "error", "missing", "reply", "request", "started")

    def __init__(self, request: Request, client: int, started: float) -> None:
        self.request = request
        self.client = client
        self.started = started
        self.missing = request.replies
        self.reply: Any = None
        """To its last command."""
        self.error = ""


class _Link:
    """The connection of one client to one node."""

    def __init__(self, sock: socket.socket, client: int, address: Address) -> None:
        self.socket = sock
        self.client = client
        self.address = address
        self.reader = hiredis.Reader()
        self.calls: deque[Call] = deque()
        self.unsent = bytearray()
        self.is_blocked = False


class Connections:
    """The connections of numbered clients. Each has one, or with cluster-aware routing one per leader."""

    def __init__(self, target: Target, clients: Sequence[int], scripts: Sequence[str] = ()) -> None:
        self.retries = 0
        self.in_doubt: Counter[str] = Counter()
        """By kind of request, the attempts that may or may not have taken effect."""
        self._target = target
        self._scripts = scripts
        self._epoll = select.epoll()
        self._by_fd: dict[int, _Link] = {}
        self._links: dict[tuple[int, Address], _Link] = {}
        self._unflushed: list[_Link] = []
        self._delayed: deque[tuple[float, Call]] = deque()
        self._down_until: dict[Address, float] = {}
        self._nodes = [*target.addresses, *target.fallbacks]
        self._leaders: list[Address] = []
        """By slot; empty without cluster-aware routing."""
        self._refresh_at = 0.0
        self._learn(target.slot_ranges() if target.is_cluster else [])
        for client in clients:
            for address in set(self._leaders) or [target.addresses[client % len(target.addresses)]]:
                self._connect(client, address)

    def close(self) -> None:
        for link in self._by_fd.values():
            link.socket.close()
        self._epoll.close()

    def submit(self, call: Call) -> None:
        """Queues a call. The next `poll` sends it."""
        if self._leaders:
            address = self._leaders[call.request.slot]
        else:
            address = self._target.addresses[call.client % len(self._target.addresses)]
        link = self._links.get((call.client, address)) or self._reconnect(call.client, address)
        if link is None:
            self._delayed.append((monotonic() + RETRY_SECONDS, call))
        else:
            self._queue(link, call)

    def poll(self, seconds: float) -> list[Call]:
        """Sends what is queued, waits at most so long for replies, and returns the calls that have finished."""
        if self._delayed:
            seconds, now = min(seconds, RETRY_SECONDS), monotonic()
            while self._delayed and self._delayed[0][0] <= now:
                self.submit(self._delayed.popleft()[1])
        while self._unflushed:
            unflushed, self._unflushed = self._unflushed, []
            for link in unflushed:
                self._flush(link)
        events = self._epoll.poll(0)
        # select() waits to the microsecond. epoll rounds up to a millisecond, which would count as latency.
        if not events and seconds > 0 and select.select([self._epoll], [], [], seconds)[0]:
            events = self._epoll.poll(0)
        finished: list[Call] = []
        for fd, mask in events:
            link = self._by_fd[fd]
            if mask & select.EPOLLOUT:
                self._unflushed.append(link)
            if mask != select.EPOLLOUT:
                self._read(link, finished)
        return finished

    def _queue(self, link: _Link, call: Call) -> None:
        if not link.unsent:
            self._unflushed.append(link)
        link.unsent += call.request.data
        link.calls.append(call)

    def _flush(self, link: _Link) -> None:
        if not link.unsent:
            return
        try:
            del link.unsent[: link.socket.send(link.unsent)]
        except _WOULD_BLOCK:
            pass
        except OSError:
            self._drop(link)
            return
        if link.is_blocked != bool(link.unsent):
            link.is_blocked = not link.is_blocked
            self._epoll.modify(link.socket, select.EPOLLIN | (select.EPOLLOUT if link.is_blocked else 0))

    def _read(self, link: _Link, finished: list[Call]) -> None:
        try:
            data = link.socket.recv(READ_BYTES)
        except _WOULD_BLOCK:
            return
        except OSError:
            data = b""
        if not data:
            self._drop(link)
            return
        calls, reader = link.calls, link.reader
        reader.feed(data)
        while calls and (reply := reader.gets()) is not False:
            call = calls[0]
            call.missing -= 1
            if type(reply) is ReplyError:
                call.error = call.error or str(reply)
            if call.missing:
                continue
            calls.popleft()
            call.reply = reply
            if call.request.replies > 1 and type(reply) is list:  # of EXEC, which holds the errors of its commands
                call.error = call.error or next((str(each) for each in reply if type(each) is ReplyError), "")
            if call.client == _HOUSEKEEPING:
                if call.request is _SLOTS and not call.error:
                    self._learn(ranges := parse_slots(reply, link.address))
                    if may_hide_leaders(ranges):
                        self._queue(link, Call(_STATUS, _HOUSEKEEPING, 0.0))
                elif call.request is _STATUS and not call.error:
                    self._learn(self._target.parse_status(reply, link.address))
            elif not call.error or not self._retry_after_error(link, call):
                finished.append(call)

    def _retry_after_error(self, link: _Link, call: Call) -> bool:
        code = call.error.partition(" ")[0]
        if code == "MOVED" and not self._leaders:
            call.error += " (use --cluster)"
            return False
        if code == "MOVED" and not call.error.startswith(f"MOVED {call.request.slot} "):
            call.error += " (this server takes no transactions over several slots)"
            return False
        if code not in _NOT_EXECUTED and code not in _MAYBE_EXECUTED:
            return False
        if code == "MOVED":
            self._refresh_slots(link)
        elif code == "NOSCRIPT":
            self._housekeep(link, [("SCRIPT", "LOAD", source) for source in self._scripts])
        self._retry(call, is_in_doubt=code in _MAYBE_EXECUTED)
        return True

    def _retry(self, call: Call, *, is_in_doubt: bool) -> None:
        self.retries += 1
        self.in_doubt[call.request.kind] += is_in_doubt
        call.missing, call.error = call.request.replies, ""
        self._delayed.append((monotonic() + RETRY_SECONDS, call))

    def _drop(self, link: _Link) -> None:
        del self._by_fd[link.socket.fileno()], self._links[link.client, link.address]
        self._epoll.unregister(link.socket)
        link.socket.close()
        link.unsent.clear()
        for call in link.calls:
            if call.client != _HOUSEKEEPING:
                self._retry(call, is_in_doubt=True)

    def _connect(self, client: int, address: Address) -> _Link:
        link = _Link(self._target.connect(address), client, address)
        self._by_fd[link.socket.fileno()] = self._links[client, address] = link
        self._epoll.register(link.socket, select.EPOLLIN)
        self._housekeep(link, self._target.greeting())
        return link

    def _reconnect(self, client: int, wanted: Address) -> _Link | None:
        """A connection to that node, or else to any that is up."""
        others = [address for address in self._nodes if address != wanted]
        first = client % max(len(others), 1)
        for address in (wanted, *others[first:], *others[:first]):
            link = self._links.get((client, address))
            if link is None and self._down_until.get(address, 0.0) <= monotonic():
                try:
                    link = self._connect(client, address)
                except ConnectionError, TimeoutError, FileNotFoundError, ssl.SSLError:
                    self._down_until[address] = monotonic() + DOWN_SECONDS
            if link is not None:
                if self._leaders and address != wanted:
                    self._refresh_slots(link)
                return link
        return None

    def _housekeep(self, link: _Link, commands: Sequence[Command]) -> None:
        """Sends commands whose failure shows in the calls behind them."""
        if commands:
            self._queue(link, Call(prepare("", "", *commands), _HOUSEKEEPING, 0.0))

    def _refresh_slots(self, link: _Link) -> None:
        if self._refresh_at <= monotonic():
            self._refresh_at = monotonic() + 5 * RETRY_SECONDS
            self._queue(link, Call(_SLOTS, _HOUSEKEEPING, 0.0))

    def _learn(self, ranges: list[SlotRange]) -> None:
        for first, last, leader in ranges:
            self._leaders = self._leaders or [leader] * REDIS_CLUSTER_HASH_SLOTS
            self._leaders[first : last + 1] = [leader] * (last + 1 - first)
            if leader not in self._nodes:
                self._nodes.append(leader)
