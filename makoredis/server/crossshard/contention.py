"""Contention among one node's requests over several shards: which share a group commit, and which wait where.

    ready ──no rival──────────────▶ a group that tries its locks ──refused──┐
      │                                                                     │ met a lock
      └──a rival──▶ the queue ──▶ a round: groups that wait for locks ◀─────┘
                        ▲                     │ failed, or a shard is silent
                        └── the rest ── a line per key, of which few run alone

Requests wait here, where waiting costs nothing, so the leaders' lock queues are short however many clients there are.

* A turn's requests share a group. While a node is slow, silent or far away, only those share one that need the same
  nodes or write the same keys, so none waits for a shard that it does not need.
* A request has a *rival* if a group of this node is locking one of its keys, or another node's did lately. It stays in
  the queue until the last round has its locks. So a hot key changes hands once per round. A round has about as many
  requests as there is time to run, oldest first, so the work per request does not grow with the queue.
* Of the requests whose group failed, or that need a shard without a leader, one per key runs alone. The coordinator
  retries it until the fault is over, and then the rest of its line returns to the queue (docs/adr/0084).
* Requests that cannot share a transaction, such as those with WATCH, run a few per key at a time, in order of arrival.
* Overload: a request that has been in a line for `request-timeout-ms` fails, and has had no effect.
"""

from collections import deque
from typing import Any, Final

from makoredis.base.ids import ShardId
from makoredis.cluster.node import Node
from makoredis.server.crossshard.member import SETBACKS_MAX, Group, Line, Member
from makoredis.server.lookup.keys import Name

RIVALS_MIN: Final = 2
"""Where leaders are far away, a round takes several round trips: a request waits for the next one only if so many
others of this node are in its way."""
ROUND_PATIENCE: Final = 4
"""The next round waits for the last one so many times as long as a coordinator does for votes: a second by default."""
ROUND_SIZE_FIRST: Final = 1000
"""The limit on a round's requests at the start. It doubles with each round that reaches it, and falls when a group
runs out of time or fails."""
ROUND_SIZE_MIN: Final = 100
CONFLICTS_MAX: Final = 2
"""So often a request's group is refused for others' keys; then it waits with them."""
CONTENDED_SECONDS: Final = 1.0
"""The keys that other nodes had locked are forgotten this often."""
RUNNING_MAX: Final = 8
"""Requests of one line that cannot share a transaction and run at a time. One holds its locks for only a part of its
time, so with a single one the key would be idle during replication."""

Blocked = set[tuple[int, bytes | None]]


class _Waiting:
    """The requests of one line. It exists as long as one of them runs."""

    def __init__(self) -> None:
        self.running = 0
        self.members: deque[Member] = deque()


class Contention:
    """Takes requests, and hands out the groups that may begin."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shards = node.shards
        self._coordinator = node.shards.coordinator
        self._ready: list[Member] = []
        self._queue: list[Member] = []
        self._due: list[Group] = []
        self._readers: dict[Name, int] = {}
        self._writers: dict[Name, int] = {}
        """By key, how many requests want it in groups that are locking."""
        self._uncounted: dict[Group, None] = {}
        """Groups that are locking, and not in these counts: no other request has had to look yet."""
        self._contended: Blocked = set()
        self._contended_until = 0.0
        self._round: set[Group] = set()
        """The groups of the last one that are locking."""
        self._round_began = 0.0
        self._round_size = ROUND_SIZE_FIRST
        self._lines: dict[Line, _Waiting] = {}

    def add(self, member: Member) -> None:
        """Has a request begin at the end of the turn, or wait."""
        if member.may_join:
            self._ready.append(member)
        else:
            self._add_alone(member)

    def has_work(self) -> bool:
        """Whether `take` has something to do."""
        return len(self._ready) > 0 or len(self._due) > 0 or (len(self._queue) > 0 and not self._round)

    def tick(self) -> list[Member]:
        """Returns the requests that have waited for as long as a transaction may take. Nothing of them has happened."""
        now, coordinator = self._node.now(), self._coordinator
        if 1e6 * (now - self._round_began) > ROUND_PATIENCE * coordinator.prepare_timeout_us:
            self._round.clear()
        if now > self._contended_until:
            self._contended.clear()
        latest_us = coordinator.now_us - coordinator.give_up_after_us
        overdue: list[Member] = []
        for line in self._lines.values():
            if any(member.since_us <= latest_us for member in line.members):
                overdue += [member for member in line.members if member.since_us <= latest_us]
                line.members = deque([member for member in line.members if member.since_us > latest_us])
        return overdue

    # -- which requests share a group

    def take(self) -> list[Group]:
        """The groups that begin now."""
        # A node that is lost may have left locks in any shard, and nobody is to wait for them on another's account.
        is_outage = not self._coordinator.hears(self._shards.slots.shards)
        is_far = any(replica.knows_early for replica in self._shards.replicas.values())
        may_mix = not is_outage and not is_far and self._coordinator.is_prompt()
        if self._queue and not self._round:
            members, self._queue = self._queue[: self._round_size], self._queue[self._round_size :]
            is_ordered = not may_mix or any(self._should_wait(each) for each in members)
            self._round = set(self._pack(members, is_ordered=is_ordered, are_apart=is_outage, may_mix=may_mix))
            self._round_began = self._node.now()
            if self._round and self._queue:
                self._round_size *= 2
        ready, self._ready = self._ready, []
        free: list[Member] = []
        contended: list[Member] = []
        for member in ready:
            rivals = self._rivals(member)
            if not rivals and not member.has_met_locks and (is_far or not self._is_contended(member)):
                free.append(member)
            elif (is_far or is_outage) and rivals < RIVALS_MIN:
                contended.append(member)
            else:
                self._queue.append(member)
        self._pack(free, is_ordered=False, are_apart=False, may_mix=may_mix)
        self._pack(contended, is_ordered=True, are_apart=True, may_mix=False)
        due, self._due = self._due, []
        for group in due:
            group.began = self._shards.turn_began
        return due

    def _should_wait(self, member: Member) -> bool:
        """Whether a request's round takes its locks shard by shard. One that fetches can do without some, so it tries
        all at once, in one round trip, unless a conflict is likely."""
        if member.needs is None or member.has_met_locks:
            return True
        return self._rivals(member) > 0 or self._is_contended(member)

    def _is_contended(self, member: Member) -> bool:
        return len(self._contended) > 0 and not self._contended.isdisjoint(member.names)

    def _rivals(self, member: Member) -> int:
        """How many requests of this node are in the way at the most wanted of a request's keys."""
        if self._uncounted:
            for group in self._uncounted:
                self._count(group, 1)
            self._uncounted.clear()
        most, readers, writers = 0, self._readers, self._writers
        is_read = not member.request.is_write or not readers
        names: list[Any] = member.names if readers or writers else []
        for name in names:
            most = max(most, writers.get(name, 0) + (0 if is_read else readers.get(name, 0)))
        return most

    def _pack(self, members: list[Member], *, is_ordered: bool, are_apart: bool, may_mix: bool) -> list[Group]:
        """Makes groups due.

        Args:
            are_apart: whether only requests with common keys share a group.
            may_mix: whether requests share one that need different nodes.
        """
        kinds: list[list[Member]] = [[], [], [], []]
        for member in members:
            if not member.is_live():
                continue
            if self._coordinator.hears(member.divided):
                kinds[int(member.request.is_write) + 2 * int(member.needs is not None)].append(member)
            else:
                self._add_alone(member)
        groups: list[Group] = []
        for kind in kinds:
            if not kind:
                continue
            if may_mix:
                groups += _filled(kind, is_mixed=True)
                continue
            sets = _conflicting(kind) if are_apart or kind[0].request.is_write else [[each] for each in kind]
            for together in sets if are_apart else self._by_nodes(sets):
                groups += _filled(together, is_mixed=False)
        for group in groups:
            group.is_ordered = is_ordered
            self.lock(group)
        self._due += groups
        return groups

    def _by_nodes(self, sets: list[list[Member]]) -> list[list[Member]]:
        """Joins the sets that need the same other nodes: they fail together in any case."""
        shards, joined = self._shards, dict[frozenset[int], list[Member]]()
        for members in sets:
            nodes = [shards.leaders.of(ShardId(shard))[0] for member in members for shard in member.divided]
            joined.setdefault(frozenset([shards.node, *nodes]), []).extend(members)
        return list(joined.values())

    # -- groups that lock

    def lock(self, group: Group, *, is_in_round: bool = False) -> None:
        """A group begins to take its locks."""
        group.is_locking = True
        self._uncounted[group] = None
        if is_in_round:
            self._round.add(group)

    def make_way(self, group: Group) -> bool:
        """A group's commit or abort reaches the leaders ahead of whatever begins now.

        Returns: whether the next round has waited for it.
        """
        is_in_round = group in self._round
        if group.is_locking:
            group.is_locking = False
            self._round.discard(group)
            if group in self._uncounted:
                del self._uncounted[group]
            else:
                self._count(group, -1)
        return is_in_round

    def _count(self, group: Group, step: int) -> None:
        counts: dict[Any, int] = self._readers if group.is_read_only else self._writers
        for member in group.members:
            names: list[Any] = member.names  # so compiled code leaves each tuple as it is
            for name in names:
                count = counts.get(name, 0) + step
                if count:
                    counts[name] = count
                else:
                    del counts[name]

    def ran_out_of_time(self, count: int, rest: list[Member]) -> None:
        """A group had time for only so many of its requests. The rest are older than those in the queue."""
        self._queue[:0] = rest
        self._round_size = max(ROUND_SIZE_MIN, 2 * count)

    def note_locked(self, blocked: Blocked) -> None:
        """Others have locked these keys."""
        if blocked and not self._contended:
            self._contended_until = self._node.now() + CONTENDED_SECONDS
        self._contended |= blocked

    def declined(self, group: Group, members: list[Member], blocked: Blocked) -> None:
        """A group came to nothing, perhaps because others have locked these keys. Its requests go again."""
        self.note_locked(blocked)
        for member in members:
            member.setbacks += 1
            if blocked and (member.setbacks >= CONFLICTS_MAX or not blocked.isdisjoint(member.names)):
                member.has_met_locks = True
            if (blocked or group.may_repeat) and member.may_join and member.setbacks < SETBACKS_MAX:
                self._ready.append(member)
            else:
                self._round_size = ROUND_SIZE_MIN  # long turns may be why it has failed
                self._add_alone(member)

    # -- requests that run alone

    def _add_alone(self, member: Member) -> None:
        """Runs a request alone, or has it wait behind those that want one of its keys."""
        member.since_us = member.since_us or self._coordinator.now_us
        lines = _lines_of(member)
        running_max = 1 if member.may_join else RUNNING_MAX
        for name in lines:
            line = self._lines.get(name)
            if line is not None and line.running >= running_max:
                line.members.append(member)
                return
        self._start(member, lines)

    def _start(self, member: Member, lines: list[Line]) -> None:
        for name in lines:
            line = self._lines.get(name)
            if line is None:
                line = self._lines[name] = _Waiting()
            line.running += 1
        group = Group(member, is_shared=False)
        group.add(member)
        group.lines = lines
        self._due.append(group)

    def ended(self, group: Group) -> None:
        """A transaction has its verdict. The lines that it kept busy move on."""
        self.make_way(group)
        for name in group.lines:
            line = self._lines[name]
            line.running -= 1
            while line.members and line.running < RUNNING_MAX:
                member = line.members.popleft()
                if member.may_join:
                    self._queue.append(member)
                elif member.is_live():
                    # It counts in this line only. If it needed room in all of its lines at once, it could starve.
                    self._start(member, [name])
            if not line.running:
                del self._lines[name]


def _filled(members: list[Member], *, is_mixed: bool) -> list[Group]:
    """As few groups as have room for these requests."""
    groups = [Group(members[0])]
    for member in members:
        if groups[-1].members and not groups[-1].has_room(member):
            groups.append(Group(member))
        groups[-1].add(member)
    for group in groups:
        group.is_mixed = is_mixed and len(group.members) > 1
    return groups


def _lines_of(member: Member) -> list[Line]:
    if not member.request.is_write and not member.may_join:
        return []  # readers get a lock all at once, so their queue drains by itself
    shards = frozenset(member.divided)
    return list({(name, shards, member.may_join): None for names in member.divided.values() for name in names})


def _conflicting(members: list[Member]) -> list[list[Member]]:
    """Divides requests into as many sets as possible of which no two share a key (union-find). Keeps the order."""
    parents = list(range(len(members)))
    first: dict[Name, int] = {}
    for at, member in enumerate(members):
        for name in member.names:
            other = first.setdefault(name, at)
            if other != at:
                parents[_root(parents, at)] = _root(parents, other)
    sets: dict[int, list[Member]] = {}
    for at, member in enumerate(members):
        sets.setdefault(_root(parents, at), []).append(member)
    return list(sets.values())


def _root(parents: list[int], at: int) -> int:
    while parents[at] != at:
        parents[at] = parents[parents[at]]
        at = parents[at]
    return at
