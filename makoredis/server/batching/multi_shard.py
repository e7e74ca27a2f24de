"""Pipelines of plain commands for several shards: those of many clients share one two-phase commit.

Each shard runs its commands in the same order of clients, so the transaction equals the pipelines one after the other.
Requests wait in *lanes*, and each lane of writes has one group in flight, since two would often want the same keys:

* Only requests for the same set of shards share a lane, so that none waits for a shard that it does not need.
* A group first tries its locks. Requests that name a key which was locked lately have a lane of their own, whose groups
  queue for their locks. So a hot key changes hands once per group, and holds up only the clients that want it.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from itertools import repeat

from makoredis.base.record import wire_encode
from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.cluster.node import Node
from makoredis.data.effects import Effect
from makoredis.server.batching.leader import message_alone
from makoredis.server.batching.request import Request, split_replies
from makoredis.server.jobs.operations import RunPart, decode_ran
from makoredis.server.lookup.keys import Name, locks_on
from makoredis.server.request.in_flight import Outstanding, Requests, SharedTicket
from makoredis.txn.commit.coordinator import Finished, Verdict
from makoredis.txn.commit.messages import Part

GROUP_COMMANDS_MAX = 1024
"""Of one transaction; more clients go into the next one."""
GROUP_BYTES_MAX = 2 * 1024 * 1024
"""The same for their arguments."""
QUEUE_SECONDS_MAX = 0.25
"""Writes wait this long for the group before them."""
CONTENDED_SECONDS = 1.0
"""The keys that were locked are forgotten this often."""

_Lane = tuple[frozenset[int], int, int, bool, bool]
"""Shards, database, protocol, whether the requests write, and whether they queue for locks."""


class Group:
    """The requests of one transaction."""

    def __init__(self, lane: _Lane, members: list[Outstanding], began: float) -> None:
        self.lane = lane
        self.members = members
        self.began = began
        self.awaited: set[Name] = set()
        """See `Ran.awaited`."""


class MultiShard:
    """The groups of this node's clients."""

    def __init__(self, node: Node, requests: Requests) -> None:
        self.node = node
        self.shards = node.shards
        self.requests = requests
        self._queued: dict[_Lane, list[Outstanding]] = {}
        self._writing: dict[_Lane, Group] = {}
        """The latest group of writes in flight."""
        self._contended: set[tuple[int, bytes | None]] = set()
        self._contended_until = 0.0

    def add(self, members: list[Outstanding]) -> None:
        """Takes a turn's requests."""
        if self._contended and self.node.now() > self._contended_until:
            self._contended.clear()
        for outstanding in members:
            self._queue(outstanding, must_wait=False)
        self.begin_due()

    def _queue(self, outstanding: Outstanding, *, must_wait: bool) -> None:
        request = outstanding.own_request()
        must_wait = must_wait or not self._contended.isdisjoint(request.names)
        lane = (frozenset(request.shards or ()), request.database, request.protocol, request.is_write, must_wait)
        self._queued.setdefault(lane, []).append(outstanding)

    def begin_due(self) -> None:
        """Begins the groups that need not wait any longer."""
        now = self.node.now()
        for lane, queued in list(self._queued.items()):
            while queued and (lane not in self._writing or now - self._writing[lane].began > QUEUE_SECONDS_MAX):
                count = _group_size(queued)
                members = [each for each in queued[:count] if each.session.closed_reason is None]
                del queued[:count]
                if members:
                    self._begin(Group(lane, members, now))
            if not queued:
                del self._queued[lane]

    def _begin(self, group: Group) -> None:
        _, _, _, is_write, must_wait = group.lane
        if is_write:
            self._writing[group.lane] = group
        self.shards.coordinator.begin(
            SharedTicket(partial(self._finished, group)),
            _parts_of(self.node, group),
            is_read_only=not is_write,
            combine=partial(_check_waiters, group) if is_write else None,
            is_tentative=not must_wait,
            is_ordered=must_wait,
        )

    def _finished(self, group: Group, result: Finished) -> None:
        if self._writing.get(group.lane) is group:
            del self._writing[group.lane]
        if result.verdict is Verdict.DONE:
            self._answer(group, result.results, result.ts)
        elif result.verdict is Verdict.DECLINED:
            self._divide(group, {(lock.db, lock.key) for lock in result.blocked})
        else:
            for outstanding in group.members:
                self.requests.settle(outstanding, result)
        self.begin_due()

    def _divide(self, group: Group, locked: set[tuple[int, bytes | None]]) -> None:
        """Nothing was done. The requests that were in the way go on apart from the others."""
        if locked and not self._contended:
            self._contended_until = self.node.now() + CONTENDED_SECONDS
        self._contended |= locked
        is_explained = bool(group.awaited) or any(
            not locked.isdisjoint(each.own_request().names) for each in group.members
        )
        for outstanding in group.members:
            if group.awaited.isdisjoint(outstanding.own_request().names):
                self._queue(outstanding, must_wait=not is_explained)
            else:
                self.requests.resolve(outstanding, Result(b"", 0, [], Stop.SPLIT), 0)

    def _answer(self, group: Group, results: Mapping[int, bytes], ts: int) -> None:
        """Only reads can be cut short: a request then ends before its first command without a reply."""
        replies: dict[int, Iterator[bytes]] = {}
        times: dict[int, Iterator[int]] = {}
        for shard, encoded in results.items():
            result = decode_ran(encoded).result
            replies[shard] = repeat(result.replies) if result.stop == Stop.FAILED else iter(split_replies(result))
            times[shard] = iter(result.nanos)
        for outstanding in group.members:
            found: list[bytes] = []
            nanos: list[int] = []
            is_cut = False
            for shard in outstanding.own_request().shards or ():
                reply, took = next(replies[shard], b""), next(times[shard], 0)
                is_cut = is_cut or not reply
                if not is_cut:
                    found.append(reply)
                    nanos.append(took)
            self.requests.resolve(outstanding, Result(b"".join(found), len(found), nanos), ts)


def _group_size(queued: list[Outstanding]) -> int:
    """How many of the first requests fit into a group; at least one."""
    commands = size = 0
    for count, outstanding in enumerate(queued):
        commands += len(outstanding.own_request().commands)
        size += outstanding.own_request().size()
        if count and (commands > GROUP_COMMANDS_MAX or size > GROUP_BYTES_MAX):
            return count
    return len(queued)


def _parts_of(node: Node, group: Group) -> dict[int, Part]:
    shards, database, protocol, is_write, _ = group.lane
    own = {shard: Request(0, database, protocol) for shard in sorted(shards)}
    for outstanding in group.members:
        request = outstanding.own_request()
        for shard, route, argv in zip(request.shards or (), request.routes, request.commands):
            own[shard].add(route, argv, route.keys(argv))
    after_ts = max([outstanding.session.seen_ts for outstanding in group.members])
    parts: dict[int, Part] = {}
    for shard, request in own.items():
        operation = wire_encode(RunPart(message_alone(node, request), may_cut=not is_write))
        locks = locks_on(dict.fromkeys(request.names), is_exclusive=request.is_write)
        parts[shard] = Part(operation, locks, after_ts=after_ts)
    return parts


def _check_waiters(group: Group, results: Mapping[int, bytes]) -> dict[int, list[Effect]] | None:
    """Commits what the shards have prepared, unless a waiting client has to be served between two commands."""
    group.awaited = {name for each in results.values() for name in decode_ran(each).awaited}
    return None if group.awaited else {}
