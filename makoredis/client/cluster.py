"""The tools' client of a cluster: it connects, logs in, knows the members, and goes on to the next one.

A request whose reply was lost may have been executed. So the caller chooses between `once`, which never resends, and
`repeatable`, which does.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from makoredis.base.files import replace_file
from makoredis.base.uptime import monotonic
from makoredis.client.wire import TIMEOUT_SECONDS, Address, Refused, Wire, code_of, plain

RETRY_SECONDS = 0.2
LIST_SECONDS = 2.0
"""A node has this time to list the members."""

TRANSIENT = ("TRYAGAIN", "CLUSTERDOWN", "LOADING")
"""These errors pass by themselves, and the request was not executed. Any tool may send it again."""
TRANSIENT_IF_REPEATABLE = (*TRANSIENT, "UNKNOWN", "BUSY", "OOM")
"""A load also retries these, since its writes may take effect twice. Flushed keys count as memory for a moment."""
TRANSIENT_FOR_SERVICES = (*TRANSIENT_IF_REPEATABLE, "MISCONF", "NOREPLICAS", "READONLY")
"""A tool that runs until it is stopped also waits for an operator to cure these."""
DENIALS = ("NOAUTH", "NOPERM", "WRONGPASS", "DENIED")
"""These errors need another login, or more permissions."""
REFUSALS = ("ERR", *DENIALS)
"""No retry cures these errors."""

T = TypeVar("T")


class Members(msgspec.Struct):
    """A service's file has this, as JSON."""

    cluster_id: str
    places: list[str]


class AllRefused(Refused):
    """Every known member has failed. The text is a refusal that no retry cures, or else the first failure."""

    def __init__(self, failures: list[str]) -> None:
        super().__init__(first_of(REFUSALS, failures) or failures[0])
        self.failures = failures


class ClusterClient:
    """A client keeps one connection, which it opens on demand. It stays with its seed until `find_members`.

    Methods raise Refused. Threads may share a client if they use only connections from `open`.
    """

    def __init__(
        self, seed: Address, reply_seconds: float = TIMEOUT_SECONDS, greet: Callable[[Wire], object] = lambda wire: None
    ) -> None:
        """Each new connection is passed to `greet` after its login."""
        self.seed = seed
        self.reply_seconds = reply_seconds
        self.before_connect: Callable[[], object] = lambda: None
        self._greet = greet
        self._members = deque([seed])
        self._wire: Wire | None = None

    @property
    def members(self) -> list[Address]:
        return list(self._members.copy())

    def find_members(self) -> None:
        """Learns the members from the first one that responds, which also gets the next connection."""
        for address in self.members:
            with suppress(Refused):
                found = member_addresses(address, greet=self._greet)
                known = [address, self.seed, *(found if len(found) > 1 else ())]  # a lone node may announce `localhost`
                self._members = deque({each.place: each for each in known}.values())
                return

    def next_node(self) -> None:
        """Makes the next connection begin with another member."""
        self._members.rotate(-1)

    def wire(self) -> Wire:
        """Returns the kept connection, or a new one to the current member."""
        self._wire = self._wire or self._connect(lambda wire: None)[0]
        return self._wire

    def close(self) -> None:
        if self._wire is not None:
            self._wire.close()
            self._wire = None

    def once(self, work: Callable[[Wire], T]) -> T:
        """Makes one attempt. A failure closes the connection, so a late reply is never taken for a later request's."""
        try:
            return work(self.wire())
        except Refused:
            self.close()
            raise

    def repeatable(self, work: Callable[[Wire], T], *, finds_members: bool = False) -> T:
        """Tries the kept connection, and then a new one to each member."""
        if self._wire is not None:
            with suppress(Refused):
                return self.once(work)
        if finds_members:
            self.next_node()
            self.find_members()
        self._wire, result = self.open(work)
        return result

    def open(self, work: Callable[[Wire], T]) -> tuple[Wire, T]:
        """Tries repeatable work on each member. The caller owns the connection on which it succeeds."""
        failures: list[str] = []
        for _ in self.members:
            try:
                return self._connect(work)
            except Refused as error:
                failures.append(str(error))
                self.next_node()
        raise AllRefused(failures)

    def _connect(self, work: Callable[[Wire], T]) -> tuple[Wire, T]:
        self.before_connect()
        wire = Wire(self._members[0], self.reply_seconds)
        try:
            self._greet(wire)
            return wire, work(wire)
        except BaseException:
            wire.close()
            raise


def member_addresses(
    address: Address, but: int | None = None, greet: Callable[[Wire], object] = lambda wire: None
) -> list[Address]:
    """Returns a login for each member that a node knows, except for the one with this id. Raises: Refused."""
    status = local_status(address, greet)
    places = {
        node["id"]: place
        for node in status["nodes"]
        if (place := (address.tls and node["client_tls_address"]) or node["client_address"])
    }
    if address.members_file is not None and len(places) > 1 and status.get("cluster_id"):
        _remember(address.members_file, Members(status["cluster_id"], [*places.values()]))
    return [address.at(place) for node, place in places.items() if node != but]


def local_status(address: Address, greet: Callable[[Wire], object] = lambda wire: None) -> Any:
    """Returns a node's own view of its cluster. Raises: Refused."""
    with closing(Wire(address, LIST_SECONDS)) as wire:
        greet(wire)
        wire.ask(b"HELLO", b"3")
        return plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL"))


def _remember(file: Path, members: Members) -> None:
    """A tool works without the file, so a folder that cannot be written is no error."""
    content = msgspec.json.encode(members)
    with suppress(OSError):
        if not file.exists() or file.read_bytes() != content:
            file.parent.mkdir(0o700, parents=True, exist_ok=True)
            replace_file(file, content, 0o600)


def first_of(codes: tuple[str, ...], failures: Iterable[str]) -> str:
    """Returns the first failure with one of these codes, or an empty text."""
    return next((text for text in failures if code_of(text) in codes), "")


def attempts(seconds: float) -> Iterator[None]:
    """Yields at once, and again after each pause until the time is over."""
    deadline = monotonic() + seconds
    yield
    while monotonic() < deadline:
        time.sleep(RETRY_SECONDS)
        yield


def retried(
    attempt: Callable[[], T],
    seconds: float,
    is_transient: Callable[[Refused], bool] = lambda error: True,
    on_retry: Callable[[str], object] = lambda reason: None,
) -> T:
    """Repeats an attempt while it raises a transient Refused. When the time is over, the last one is raised."""
    deadline = monotonic() + seconds
    while True:
        try:
            return attempt()
        except Refused as error:
            if not is_transient(error) or monotonic() >= deadline:
                raise
            on_retry(str(error))
        time.sleep(RETRY_SECONDS)
