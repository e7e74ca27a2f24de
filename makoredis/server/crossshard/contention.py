"""Which of a node's requests over several shards share a group commit, and which wait where.

    ready ──▶ the next round ──┬──▶ the queue (`window`) ──▶ groups: reads and writes; fetched, watched or neither
      │ ▲                      │                                  │ failed
      └─┼─▶ a line per key ────┘                                  │
        └─────────┴───────────────────────────────────────────────┘

Conflicts are not settled here: all shards take transactions in one order, so a hot key costs what a cold one does.

* Requests share their `Rounds` if they and their clients need the same nodes, so none waits for a shard that it
  does not need. A key that has lately shown pending work of further shards is *exposed*. Its requests share
  rounds only with those whose keys have shown the same shards.
* Clients that use all shards anyway share *mixed* rounds, while nodes are near and prompt, and shards can fail over.
  So do all clients of a node that leads every shard: they need no other node.
* Where leaders are far away, a round takes too long to wait for. Only groups that queue for locks have rounds there,
  and these end with the votes.
* A round has a fixed size at most, and takes the oldest requests, so the work per request does not grow with the queue.
* A group that fails because of a shard is formed again, so a fault makes its requests no dearer. Requests that need a
  stalled shard wait in the queue, and the first of them probes it.
* Of the requests whose group met a long-held lock or failed because of its keys, one per key runs alone. The rest of
  its line returns to the rounds when it has ended (docs/adr/0122).
* Requests that cannot share a transaction, such as those with tracking, run a few per key at a time, oldest first.
"""

from collections import deque
from typing import Final

from makoredis.base.ids import ShardId
from makoredis.cluster.node import Node
from makoredis.server.crossshard.member import SETBACKS_MAX, Group, Line, Member
from makoredis.server.crossshard.rounds import Rounds
from makoredis.server.crossshard.window import Entry, Window
from makoredis.server.lookup.keys import Name

RUNNING_MAX: Final = 8
"""Requests of one line that cannot share a transaction and run at a time. One holds its locks for only a part of its
time, so with a single one the key would be idle during replication."""
READING_MAX: Final = 64
"""More of them run at a time if they only read, because they get a lock all at once."""
FAILOVER_VOTERS_MIN: Final = 3
ROAMING_SHARDS: Final = 5
"""A client that has lately used so many shards counts as using all."""
EXPOSED_SECONDS: Final = 2.0
EXPOSED_KEYS_MAX: Final = 1000
EXPOSED_SETBACKS_MAX: Final = 2
"""Under a heavy load every large group finds new exposed keys, so a request gives way to them only this often."""
_ANY_NODE: Final = -(1 << 40)
_ALL_NODES: Final[frozenset[object]] = frozenset()


class _Waiting:
    """The requests of one line. It exists as long as one of them runs."""

    def __init__(self) -> None:
        self.running = 0
        self.members: deque[Member] = deque()


class Contention:
    """Takes requests, queues them for admission, and forms the groups of what is admitted."""

    def __init__(self, node: Node, window: Window) -> None:
        self._node = node
        self._window = window
        self._shards = node.shards
        self._coordinator = node.shards.coordinator
        self._ready: list[Member] = []
        self._rounds: dict[frozenset[object], Rounds] = {_ALL_NODES: Rounds()}
        """By the nodes that their requests need, the shards that their exposed keys show and, negated, the other nodes
        that their clients use."""
        self._exposed: dict[Name, tuple[float, frozenset[int]]] = {}
        """Each exposed key has its end in monotonic seconds, in ascending order, and the shards that it has shown."""
        self._has_changed = False
        """Whether a round may have become due."""
        self._is_far = False
        self._has_failover = False
        """Whether a shard outlives its leader's node, or there is no other node."""
        self._lines: dict[Line, _Waiting] = {}

    def add(self, member: Member) -> None:
        """Has a request begin at the end of the turn, or wait."""
        if member.may_join and not (self._lines and any(name in self._lines for name in _lines_of(member))):
            self._ready.append(member)
        else:
            self._add_alone(member)

    def expose(self, names: list[Name], further: frozenset[int]) -> None:
        """These keys have shown a group the pending work of shards that none of its requests uses."""
        exposed, now = self._exposed, self._shards.turn_began
        for name in names[:EXPOSED_KEYS_MAX]:
            exposed.pop(name, None)
            exposed[name] = (now + EXPOSED_SECONDS, further)
        while len(exposed) > EXPOSED_KEYS_MAX or (exposed and next(iter(exposed.values()))[0] < now):
            del exposed[next(iter(exposed))]

    def is_exposed(self, group: Group) -> bool:
        """Whether each of its requests has an exposed key, or one of them has given way to such keys often enough."""
        exposed = self._exposed
        if len(exposed) == 0:
            return False
        if any(each.setbacks >= EXPOSED_SETBACKS_MAX for each in group.members):
            return True
        return all(any(name in exposed for name in each.names) for each in group.members)

    def has_work(self) -> bool:
        """Whether `queue_rounds` has something to do."""
        return len(self._ready) > 0 or self._has_changed

    def tick(self) -> None:
        self._rounds = {nodes: each for nodes, each in self._rounds.items() if not nodes or not each.is_idle()}
        self._has_changed = any(len(each.waiting) > 0 for each in self._rounds.values())
        shards = self._shards
        voters = shards.members_of(shards.slots.shards[0]).voters
        self._has_failover = len(voters) >= FAILOVER_VOTERS_MIN or len(shards.peers()) == 0

    def oldest_wait(self) -> tuple[int, bytes | None] | None:
        """Returns since when the oldest request in a line waits, and the line's key."""
        waits = [(line.members[0].since_us, name[0][1]) for name, line in self._lines.items() if line.members]
        return min(waits) if waits else None

    # -- rounds

    def queue_rounds(self) -> None:
        """Assigns the new requests to their rounds, and queues the rounds that are due."""
        shards, coordinator, now = self._shards, self._coordinator, self._node.now()
        self._is_far = any(replica.knows_early for replica in shards.replicas.values())
        coordinator.are_shards_near = not self._is_far
        ready, self._ready, self._has_changed = self._ready, [], False
        self._assign(ready, may_mix=self._may_mix())
        is_delayed, patience_min = False, coordinator.timeouts.resend_after_us / 1e6
        for rounds in self._rounds.values():
            if len(rounds.waiting) > 0 and not rounds.is_queued and rounds.is_due(now, patience_min):
                rounds.is_queued = True
                self._window.add(rounds)
            is_delayed = is_delayed or rounds.is_delayed()
        shards.is_round_delayed = is_delayed

    def _may_mix(self) -> bool:
        is_prompt = len(self._coordinator.liveness.stalled_among(self._shards.slots.shards)) == 0
        return is_prompt and self._has_failover and not self._is_far

    def groups_of(self, entry: Entry) -> list[Group]:
        """Returns the groups that begin because an entry is admitted."""
        if isinstance(entry, Rounds):
            return self._begin_round(entry)
        if isinstance(entry, Member) and self._is_stalled(entry):
            return [_alone(entry, [])] if entry.is_live() else []
        if isinstance(entry, Member):
            self.add(entry)
            return []
        assert isinstance(entry, Group)
        if entry.members[0].is_live():
            return [entry]
        self.ended(entry, is_answered=False)
        return []

    def _is_stalled(self, member: Member) -> bool:
        return len(self._coordinator.liveness.stalled_among(member.divided)) > 0

    def _assign(self, members: list[Member], *, may_mix: bool) -> None:
        """Has requests wait for a round."""
        shards, mixed = self._shards, self._rounds[_ALL_NODES]
        shard_count = min(len(shards.slots.shards), ROAMING_SHARDS)
        leads_all = len(members) > 0 and all(shards.leaders.of(each)[0] == shards.node for each in shards.slots.shards)
        for member in members:
            member.is_roaming = member.session.used_shards.note(member.divided) >= shard_count or leads_all
            if member.is_roaming and may_mix:
                mixed.add(member)
                continue
            if self._is_stalled(member):
                self._window.add(member)
                continue
            nodes: set[object] = {shards.node, *[shards.leaders.of(ShardId(shard))[0] for shard in member.divided]}
            # Its keys may show pending work of the other shards that its client uses, and a group would inherit that.
            used = member.session.used_shards.among(shards.slots.shards)
            if len(used) > len(member.divided):
                others = {shards.leaders.of(ShardId(shard))[0] for shard in used}.difference(nodes)
                nodes.update([_ANY_NODE] if len(used) >= shard_count and others else [-node for node in others])
            if len(self._exposed) > 0 and not member.is_roaming:
                nodes.update([self._exposed[name][1] for name in member.names if name in self._exposed])
            needs = frozenset(nodes)
            rounds = self._rounds.get(needs) or self._rounds.setdefault(needs, Rounds())
            rounds.add(member)

    def _begin_round(self, rounds: Rounds) -> list[Group]:
        members, is_mixed = rounds.take(), rounds is self._rounds[_ALL_NODES]
        if is_mixed and not self._may_mix():  # that has changed while they waited
            self._ready, rounds.waiting = members + rounds.waiting + self._ready, []
            return []
        self._has_changed = self._has_changed or len(rounds.waiting) > 0
        kinds: list[list[Member]] = [[], [], [], [], [], []]
        for member in members:
            if not is_mixed and self._is_stalled(member):
                self._window.add(member)
            elif member.is_live():
                kinds[_kind_of(member)].append(member)
        awaited = groups = [group for kind in kinds if kind for group in _filled(kind, is_mixed=is_mixed)]
        if self._is_far:
            awaited = [group for group in groups if group.is_fetched and self._coordinator.ways.is_contended]
        rounds.begin(awaited, self._node.now())
        return groups

    def has_votes(self, group: Group) -> None:
        """A group's commit or abort reaches the leaders ahead of whatever begins now."""
        if self._is_far:
            self._leave_round(group, is_answered=False, has_failed=False)

    def _leave_round(self, group: Group, *, is_answered: bool, has_failed: bool) -> None:
        rounds = group.rounds
        if rounds is not None:
            rounds.leave(group, self._node.now(), is_answered=is_answered, has_failed=has_failed)
            self._has_changed = self._has_changed or len(rounds.waiting) > 0

    def put_back(self, rest: list[Member]) -> None:
        """A group has not run these requests. They keep their turn."""
        self._ready[:0] = rest

    def declined(self, group: Group, members: list[Member], blocked: set[Name]) -> None:
        """A group came to nothing, perhaps because others hold these keys for long. Its requests go again."""
        stalled = self._coordinator.liveness.stalled_among(set(group.owners.values()))
        is_fault = len(stalled) > 0 or group.leaders_version != self._shards.leaders.version()
        for member in members:
            member.setbacks += not is_fault
            member.blocked = [name for name in member.names if name in blocked] if blocked else []
            may_repeat = is_fault or (group.may_repeat and member.setbacks < SETBACKS_MAX)
            if may_repeat and member.may_join and not member.blocked:
                self._ready.append(member)
            else:
                self._add_alone(member)

    # -- requests that run alone

    def _add_alone(self, member: Member) -> None:
        """Runs a request alone, or has it wait behind those that want one of its keys."""
        lines = _lines_of(member)
        for name in lines:
            line = self._lines.get(name)
            if line is not None and line.running >= name[2]:
                line.members.append(member)
                return
        self._start(member, lines)

    def _start(self, member: Member, lines: list[Line]) -> None:
        for name in lines:
            line = self._lines.get(name)
            if line is None:
                line = self._lines[name] = _Waiting()
            line.running += 1
        self._window.add(_alone(member, lines))

    def ended(self, group: Group, *, is_answered: bool) -> None:
        """A transaction has its verdict. Its round, or the lines that it kept busy, move on."""
        self._leave_round(group, is_answered=is_answered, has_failed=not is_answered)
        for name in group.lines:
            line = self._lines[name]
            line.running -= 1
            while line.members and line.running < name[2]:
                member = line.members.popleft()
                if member.may_join:
                    self._ready.append(member)
                elif member.is_live():
                    # It counts in this line only. If it needed room in all of its lines at once, it could starve.
                    self._start(member, [name])
            if not line.running:
                del self._lines[name]


def _alone(member: Member, lines: list[Line]) -> Group:
    """Returns a request's own group, which keeps these lines busy."""
    group = Group(member, is_shared=False)
    group.add(member)
    group.lines = lines
    return group


def _kind_of(member: Member) -> int:
    """Numbers the kinds of groups. Watched blocks are apart from independent requests, which need no locks."""
    mode = 2 if member.needs is not None else 1 if len(member.request.watches) > 0 else 0
    return 2 * mode + int(member.request.is_write)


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
    running_max = 1 if member.may_join else RUNNING_MAX if member.request.is_write else READING_MAX
    shards = frozenset(member.divided)
    names = member.blocked or [name for names in member.divided.values() for name in names]
    return list({(name, shards, running_max): None for name in names})
