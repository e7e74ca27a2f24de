"""Pipelines of plain commands for several shards: those of many clients share one two-phase commit.

Each shard runs its commands in the same order of clients, so the transaction equals the pipelines one after the other.
Only requests for the same set of shards go together, so that none waits for a shard that it does not need. While one
group of writes is in flight the next one collects, since the two would often want the same keys.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.record import wire_encode
from makoredis.cluster.batch_messages import Result, Stop
from makoredis.cluster.shards import Shards
from makoredis.data.effects import Effect
from makoredis.server.request import INTERNAL_ERROR
from makoredis.server.shards.accounts import NULLS
from makoredis.server.shards.keys import Name, locks_on
from makoredis.server.shards.operations import Command, Ran, Run, decode_ran
from makoredis.server.shards.requests import Outstanding, Requests, SharedTicket
from makoredis.txn.coordinator import Finished, Verdict
from makoredis.txn.messages import Part
from resp.encode import encode

if TYPE_CHECKING:
    from makoredis.server.server import Server

GROUP_COMMANDS_MAX = 1024
"""Of one transaction; more clients go into the next one."""
GROUP_BYTES_MAX = 2 * 1024 * 1024
"""The same for their arguments."""
QUEUE_SECONDS_MAX = 0.05
"""Writes wait this long for the group before them."""
TENTATIVE_MAX = 3
"""A group drops the clients that meet locks this often; then it waits for its locks."""

_Kind = tuple[frozenset[int], int, bool]
"""What the requests of a group have in common: shards, protocol, and whether they write."""


class Group:
    """The requests of one transaction."""

    def __init__(self, kind: _Kind, members: list[Outstanding], declined: int) -> None:
        self.kind = kind
        self.members = members
        self.declined = declined
        """How often these requests have met locks."""
        self.awaited: set[Name] = set()
        """See `Ran.awaited`."""


class MultiShard:
    """The groups of this node's clients."""

    def __init__(self, server: "Server", shards: Shards, requests: Requests) -> None:
        self.server = server
        self.shards = shards
        self.requests = requests
        self._queued: dict[_Kind, list[Outstanding]] = {}
        self._writing: dict[_Kind, tuple[Group, float]] = {}
        """The latest group of writes in flight, and when it began."""

    def add(self, members: list[Outstanding]) -> None:
        """Takes a turn's requests."""
        for outstanding in members:
            request = outstanding.own_request()
            kind = (frozenset(request.shards or ()), request.protocol, request.is_write)
            self._queued.setdefault(kind, []).append(outstanding)
        self.begin_due()

    def begin_due(self) -> None:
        """Begins the groups that need not wait any longer."""
        now = self.server.node.now()
        for kind, queued in list(self._queued.items()):
            while queued and (kind not in self._writing or now - self._writing[kind][1] > QUEUE_SECONDS_MAX):
                count = _group_size(queued)
                group = Group(kind, queued[:count], 0)
                del queued[:count]
                self._begin(group, is_ahead=True)
            if not queued:
                del self._queued[kind]

    def _begin(self, group: Group, *, is_ahead: bool) -> None:
        """
        Args:
            is_ahead: whether further writes of its kind wait for it.
        """
        group.members = [each for each in group.members if each.session.closed_reason is None]
        if not group.members:
            return
        is_write = group.kind[2]
        if is_write and is_ahead:
            self._writing[group.kind] = (group, self.server.node.now())
        self.shards.coordinator.begin(
            SharedTicket(partial(self._finished, group)),
            _parts_of(group),
            is_read_only=not is_write,
            combine=partial(_check_waiters, group) if is_write else None,
            is_tentative=len(group.members) > 1 and group.declined < TENTATIVE_MAX,
        )

    def _finished(self, group: Group, result: Finished) -> None:
        is_ahead = group.kind in self._writing and self._writing[group.kind][0] is group
        if is_ahead:
            del self._writing[group.kind]
        if result.verdict is Verdict.DONE:
            self._answer(group, {shard: decode_ran(each) for shard, each in result.results.items()}, result.ts)
        elif result.verdict is Verdict.DECLINED:
            self._divide(group, {(lock.db, lock.key) for lock in result.blocked}, is_ahead)
        else:
            for outstanding in group.members:
                self.requests.settle(outstanding, result)
        self.begin_due()

    def _divide(self, group: Group, locked: set[tuple[int, bytes | None]], is_ahead: bool) -> None:
        """Nothing was done. The requests that were in the way go on apart from the others."""
        waiting: list[Outstanding] = []
        free: list[Outstanding] = []
        for outstanding in group.members:
            names = outstanding.own_request().names
            if not group.awaited.isdisjoint(names):
                self.requests.resolve(outstanding, Result(b"", 0, [], Stop.SPLIT), 0)
            else:
                (free if group.awaited or (locked and locked.isdisjoint(names)) else waiting).append(outstanding)
        self._begin(Group(group.kind, free, group.declined + 1), is_ahead=is_ahead)
        self._begin(Group(group.kind, waiting, TENTATIVE_MAX), is_ahead=False)

    def _answer(self, group: Group, ran: Mapping[int, Ran], ts: int) -> None:
        """Only reads can be cut short: a request then ends before its first command without a reply."""
        replies: dict[int, Iterator[bytes]] = {shard: iter(each.replies) for shard, each in ran.items()}
        micros: dict[int, Iterator[int]] = {shard: iter(each.micros) for shard, each in ran.items()}
        for outstanding in group.members:
            found: list[bytes] = []
            nanos: list[int] = []
            is_cut = False
            for shard in outstanding.own_request().shards or ():
                reply, took = next(replies[shard], None), 1000 * next(micros[shard], 0)
                is_cut = is_cut or (reply is None and ran[shard].is_cut)
                if not is_cut:
                    found.append(encode(INTERNAL_ERROR, 2) if reply is None else reply)
                    nanos.append(~took if reply in NULLS else took)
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


def _parts_of(group: Group) -> dict[int, Part]:
    shards, protocol, is_write = group.kind
    commands: dict[int, list[Command]] = {shard: [] for shard in sorted(shards)}
    names: dict[int, dict[Name, None]] = {shard: {} for shard in shards}
    written: set[int] = set()
    for outstanding in group.members:
        request = outstanding.own_request()
        for shard, each, argv in zip(request.shards or (), request.kinds, request.commands):
            commands[shard].append((request.database, argv))
            for key in each.keys(argv):
                names[shard][request.database, key] = None
            if each.is_write:
                written.add(shard)
    after_ts = max([outstanding.session.seen_ts for outstanding in group.members])
    parts: dict[int, Part] = {}
    for shard, own in commands.items():
        run = Run(protocol, own, shard not in written, may_cut=not is_write, is_pipeline=True)
        parts[shard] = Part(wire_encode(run), locks_on(names[shard], is_exclusive=shard in written), after_ts=after_ts)
    return parts


def _check_waiters(group: Group, results: Mapping[int, bytes]) -> dict[int, list[Effect]] | None:
    """Commits what the shards have prepared, unless a waiting client has to be served between two commands."""
    group.awaited = {name for each in results.values() for name in decode_ran(each).awaited}
    return None if group.awaited else {}
