"""The connections of an archiver or a consumer to the members of a cluster (`server.transfer.archives`)."""

from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from math import inf
from typing import cast

from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import changed, wire_decoder, wire_encode
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import ClusterClient, member_addresses
from makoredis.client.wire import Address, Refused, Wire
from makoredis.cluster.topology.shard_set import METADATA, ShardSet
from makoredis.copying.archive.archive import REPORT_SECONDS, report
from makoredis.server.transfer.archives import Description, Entries, HoldRequest, ReadRequest

REPLY_SECONDS = 2.0
"""A node that hangs delays the archive by so long."""
GRACE_SECONDS = 0.05
"""The same for a consumer, if the leaders of all groups have responded."""
SHORT_READ_SECONDS = 0.5
"""While another node has the same entries."""
READ_SECONDS = 8.0
READ_SECONDS_MAX = 600.0
"""For a node that has just responded. One entry can have hundreds of megabytes, so a timeout raises the next limit."""
PAUSE_SECONDS = 5.0
"""After a timeout, a node is left alone for so long."""
MEMBERS_SECONDS = 10.0
"""Between two looks at the members' addresses, while all members respond."""
MEMBERS_SECONDS_MIN = 0.5
THREADS = 16

Report = Callable[[str, str], None]
"""Takes a level and a line."""

_decode_description: Callable[[bytes], Description] = wire_decoder(Description)
_decode_entries: Callable[[bytes], Entries] = wire_decoder(Entries)


class Link:
    """To one address. It reconnects by itself; requests raise Refused."""

    def __init__(self, address: Address, report: Report) -> None:
        self.address = address
        self._report = report
        self.failure = ""
        """Of the last `HOLD`."""
        self.paused_until = 0.0
        self.confirmed: set[int] = set()
        """The groups whose logs, on the present connection, are known to have the entries that were fetched."""
        self._report_due = 0.0
        self._slow_group_seconds: dict[int, float] = {}
        self._client = ClusterClient(address, REPLY_SECONDS)

    def hold(self, request: HoldRequest) -> Description:
        encoded = wire_encode(changed(request, level_max=LEVEL_MAX))
        return _decode_description(self._ask(b"HOLD", encoded, REPLY_SECONDS))

    def try_hold(self, request: HoldRequest) -> Description | None:
        """Reports each new cause of a failure, and its end."""
        try:
            description = self.hold(request)
        except Refused as error:
            if str(error) != self.failure:
                self._report("warning", f"{self.address.place}: {error}; retrying")
            self.failure = str(error)
            return None
        if self.failure:
            self._report("info", f"{self.address.place} responds again")
        self.failure = ""
        return description

    def read(self, request: ReadRequest, *, is_patient: bool = True) -> Entries:
        seconds = self._slow_group_seconds.get(request.shard, READ_SECONDS) if is_patient else SHORT_READ_SECONDS
        try:
            entries = _decode_entries(self._ask(b"READ", wire_encode(request), seconds))
        except Refused as error:
            if self.paused_until > monotonic():
                self._slow_group_seconds[request.shard] = min(4 * seconds, READ_SECONDS_MAX)
            if monotonic() >= self._report_due and error.code != "TRYAGAIN":
                self._report_due = monotonic() + REPORT_SECONDS
                text = f"the log of group {request.shard} cannot be read: {error}"
                self._report("warning", f"{self.address.place}: {text}")
            raise
        self._slow_group_seconds.pop(request.shard, None)
        return entries

    def _ask(self, action: bytes, argument: bytes, seconds: float) -> bytes:
        began = monotonic()
        try:
            wire = self._client.wire()
            wire.set_timeout(seconds)
            return _request(wire, action, argument)
        except Refused:
            self.close()
            if monotonic() - began >= REPLY_SECONDS:
                self.paused_until = monotonic() + PAUSE_SECONDS
            raise

    def close(self) -> None:
        self.confirmed.clear()
        self._client.close()


Answers = dict[Link, Description]


class Nodes:
    """The address from the command line, and the members that it has named."""

    def __init__(self, seed: Address, report: Report = report) -> None:
        self.seed = Link(seed, report)
        self._report = report
        self.links = {seed.place: self.seed}
        self._members_at = -inf
        self._pool = ThreadPoolExecutor(THREADS)
        self._requests: dict[Link, Future[Description | None]] = {}
        """The last of each link. A link is not used until that has ended."""

    def add(self, address: Address) -> None:
        """A member that is known from an earlier run."""
        self.links.setdefault(address.place, Link(address, self._report))

    def hold(self, request: HoldRequest, *, is_patient: bool = True) -> Answers:
        """Sends a request to all nodes at once. Returns the descriptions of those that have taken it."""
        late = wait(self._requests.values(), None if is_patient else 0).not_done
        self._requests = {link: each for link, each in self._requests.items() if each in late}
        links = [link for link in self.links.values() if link.paused_until <= monotonic()]
        links = [link for link in links if link not in self._requests]
        if len(links) > 1:
            answers = self._hold_all(request, links, is_patient=is_patient)
        else:
            answers = {link: reply for link in links if (reply := link.try_hold(request)) is not None}
        age = monotonic() - self._members_at
        if answers and age >= (MEMBERS_SECONDS if is_complete(answers) else MEMBERS_SECONDS_MIN):
            self._find_members(answers)
        return answers

    def _hold_all(self, request: HoldRequest, links: list[Link], *, is_patient: bool) -> Answers:
        sent = {link: self._pool.submit(link.try_hold, request) for link in links}
        self._requests |= sent
        done, late = wait(sent.values(), None if is_patient else GRACE_SECONDS)
        while True:
            answers = {link: reply for link, each in sent.items() if each in done and (reply := each.result())}
            if not late or has_all_leaders(answers):
                return answers
            more, late = wait(late, return_when=FIRST_COMPLETED)
            done |= more

    def _find_members(self, answers: Answers) -> None:
        """The seed's node is not reached twice: the address that it announces may be one that only peers can use."""
        self._members_at = monotonic()
        asked, seed = max(answers, key=lambda link: 0 in answers[link].led), answers.get(self.seed)
        check_cluster = partial(describe, history=answers[asked].history)
        with suppress(Refused):
            members = member_addresses(asked.address, None if seed is None else seed.node, check_cluster)
            addresses = [self.seed.address, *members]
            links = {each.place: self.links.get(each.place) or Link(each, self._report) for each in addresses}
            for place in self.links.keys() - links.keys():
                self.links[place].close()
            self.links = links

    def close(self) -> None:
        self._pool.shutdown()
        for link in self.links.values():
            link.close()


def describe(wire: Wire, history: str) -> Description:
    """Of the node at the end of this very connection, which an address may not determine. Raises: Refused."""
    request = HoldRequest(history, "", None, closes_logs=False, level_max=LEVEL_MAX)
    return _decode_description(_request(wire, b"HOLD", wire_encode(request)))


def _request(wire: Wire, action: bytes, argument: bytes) -> bytes:
    return b"".join(cast(list[bytes], wire.ask(b"MAKO", b"ARCHIVE", action, argument)))


def has_all_leaders(answers: Answers) -> bool:
    """Returns whether the leader of every group has responded."""
    led = {shard for each in answers.values() for shard in each.led}
    return METADATA in led and led.issuperset(newest_set(answers).replicated())


def newest_set(answers: Answers) -> ShardSet:
    return max((each.shard_set for each in answers.values()), key=lambda known: known.version)


def committed_ts(answers: Answers) -> int:
    """Returns the highest committed timestamp, which all logs will reach. A clock's may die with its node."""
    return max((each.committed_ts or 0 for each in answers.values()), default=0)


def is_complete(answers: Answers) -> bool:
    """Whether every member has responded."""
    members = {node for each in answers.values() for node in each.members}
    return members <= {each.node for each in answers.values()}
