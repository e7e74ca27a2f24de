"""The mode *fetch and execute*, for scripts and for commands that combine values of several shards.

The values of all keys are fetched under locks, the commands run here on a keyspace that holds just those (`workspace`),
and each shard gets its effects, all or none. A run that touches a key which was not fetched changes nothing, and is
repeated with it; after too many keys or runs, with locks on all shards (`escalation`).
"""

import traceback
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from random import Random
from typing import Final

from makoredis.base import console
from makoredis.base.clock import HybridClock
from makoredis.base.errors import ClientError, Fatal, Unreadable
from makoredis.base.ids import ShardId
from makoredis.base.record import changed, from_wire_text, wire_encode
from makoredis.cluster.group.full_disk import refusal_for
from makoredis.cluster.node import Node
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.streams_read import readers_in
from makoredis.commands.time_series.selections import SELECTIONS
from makoredis.data.effects import Effect
from makoredis.data.slot_table import SlotTable
from makoredis.data.values.stream_group import Reader
from makoredis.server.crossshard.delta_fetch import Borrowing, Values
from makoredis.server.crossshard.escalation import LockedShards
from makoredis.server.crossshard.member import Group, Member, Needs
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.workspace import NAMES_MAX, Scratch
from makoredis.server.execute.handlers import INTERNAL_ERROR, Handlers
from makoredis.server.execute.looks import for_shard
from makoredis.server.execute.operations import Fetch, Surveyed, decode_surveyed
from makoredis.server.execute.performing import answer
from makoredis.server.execute.snapshot_reads import SnapshotReads
from makoredis.server.execute.values import survey
from makoredis.server.execute.wire import calls_functions
from makoredis.server.lookup.keys import MESSAGE_KEY, Name, divide, lock_on_all, locks_on, ranges_of, wants_names
from makoredis.server.lookup.reach import CENSUS, EXEC, MULTI, OTHER, Reach
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.sessions.request import Request
from makoredis.server.state.oversize import TOO_LARGE, Oversize
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.coordinator.timeouts import LARGE_KEYS
from makoredis.txn.messages import Part
from resp.encode import encode

RUNS_MAX = 32
"""How often a command is repeated because it touched keys that it had not named; then it locks whole shards."""
WHOLE_RUNS_MAX: Final = 2
"""The limit is lower for runs that lock whole shards anyway, because new keys may arrive between any two."""
UNANSWERED_RUNS_MAX: Final = 4
"""When this many runs have come to looks that the shards had not answered, the next one gets all keys' names."""
_LEFT_TO_SHARDS: Final = SELECTIONS | {"SCAN", "RANDOMKEY"}
RUN_NAMES: Final = 50
"""A run costs about as much as fetching so many keys, beside those that it locks."""


def _readers_of(group: Group) -> list[Reader] | None:
    """Returns `Fetch.readers`, if the requests do nothing but read streams."""
    readers: dict[Reader, None] = {}
    for member in group.members:
        for route, argv in zip(member.request.routes, member.request.commands):
            found = readers_in(route.name, argv)
            if found is None:
                return None
            readers.update(dict.fromkeys(found))
    return list(readers)


class Fetching:
    """Runs requests on values from anywhere."""

    def __init__(
        self,
        node: Node,
        clock: TurnClock,
        handlers: Handlers,
        pubsub: PubSub,
        oversize: Oversize,
        snapshot: SnapshotReads,
    ) -> None:
        self.node = node
        self.clock = clock
        self.handlers = handlers
        self.pubsub = pubsub
        self.oversize = oversize
        self.snapshot = snapshot
        self.shards = node.shards
        self.scripting = handlers.scripting
        self.borrowing = Borrowing(node)

    # -- what a request needs

    def survey(self, member: Member) -> None:
        """Puts a request into this mode, with what its commands are known to need beyond their keys."""
        request, needs = member.request, Needs()
        member.needs = needs
        for at, route in enumerate(request.routes) if request.kinds & (CENSUS | OTHER) else ():
            is_left = route.name in QUESTIONS or route.name in _LEFT_TO_SHARDS  # its first run says what it asks
            if route.reach is Reach.EVERYTHING and not is_left:
                database = request.context_at(at)[0]
                needs.walks = needs.walks or set()
                needs.ranges.update(dict.fromkeys(ranges_of(route.row, request.commands[at], database)))
                if wants_names(route):
                    needs.walks.add(0 if route.name in QUESTIONS else database)

    def widen(self, member: Member, missing: Missing) -> None:
        """Has a request's next run get what the last one has lacked."""
        needs = member.own_needs()
        needs.missing, needs.seconds, member.names = None, 0.0, [*member.names, *missing.names]
        needs.whole_runs += needs.walks is not None and len(missing.names) > 0
        if len(member.names) > NAMES_MAX:
            needs.is_escalated, needs.walks = True, needs.walks or set()
        if missing.needs_all_shards():
            needs.ranges.update(missing.ranges)
            needs.walks = missing.walks | (needs.walks or set())
        needs.asked = missing.asked
        needs.unanswered_runs += missing.lacks_answers and not missing.is_building
        if needs.unanswered_runs >= UNANSWERED_RUNS_MAX and missing.lacks_answers:
            needs.walks = {each.look.database for each in missing.asked.values()} | (needs.walks or set())
        needs.runs -= missing.is_building  # waiting for an index is no reason to escalate

    def needs_shards(self, member: Member) -> bool:
        """Begins a run. Returns False if it is over: the request names no keys, or the snapshot has them."""
        needs, request, slots, snapshot = member.own_needs(), member.request, self.shards.slots, self.snapshot
        needs.runs += 1
        keeps_lacking = needs.runs > RUNS_MAX or needs.whole_runs >= WHOLE_RUNS_MAX
        if keeps_lacking and needs.runs * (RUN_NAMES + len(member.names) // 2) > self._remote_key_count():
            needs.is_escalated, needs.walks = True, needs.walks or set()
        if needs.walks is not None and not needs.seed:
            needs.seed = self.node.rng.getrandbits(32)
        if not member.names and self._needs_leader(request):
            member.names = [(0, MESSAGE_KEY)]
        names = [(watch.db, watch.key) for watch in request.watches] if needs.is_escalated else member.names
        if not names and needs.walks is None:  # whether it gets by without keys is seen by trying
            self._try([member], names, Values({}), snapshot.time(), lambda scratch: self.run(member, scratch))
            return False
        is_read = not request.is_write and not request.watches and snapshot.may_read(member.session)
        if is_read and snapshot.has(names) and (needs.walks is None or snapshot.has_all()):
            values = self._of_snapshot(needs, names)
            if values is not None:
                self._try([member], names, values, snapshot.time(), lambda scratch: self.run(member, scratch))
                member.ts = self.shards.snapshot.ts
                return False
        divided, member.table = divide(slots, names), slots.table
        needs.set_version = self.shards.knowledge.set_version
        member.divided = divided if needs.walks is None else {each: divided.get(each, []) for each in slots.shards}
        return True

    def _needs_leader(self, request: Request) -> bool:
        """Returns whether a leader has to check the version of a request without keys, for its use of definitions."""
        if not self.node.is_replicated or not self.shards.authority.known:
            return False
        changes = [each for each in request.routes if each.reach is Reach.DEFINITIONS and each.is_write]
        return len(changes) > 0 or calls_functions(request)

    def _of_snapshot(self, needs: Needs, names: list[Name]) -> Values | None:
        """What a request reads. It must not be changed. None: a row is damaged here, so the leaders are asked."""
        snapshot = self.snapshot
        try:
            values = Values({name: stored for name in names if (stored := snapshot.value(name)) is not None})
        except Unreadable:
            return None
        if needs.walks is not None:
            views = [snapshot.view(shard) for shard in self.shards.snapshot.local]
            looks = for_shard(needs.asked.values(), (), needs.seed)
            values.surveys = [
                changed(
                    survey(view, needs.walks, [*needs.ranges]),
                    looked=[answer(self.handlers, view, each) for each in looks],
                )
                for view in views
            ]
        if needs.is_escalated:
            values.read_other = snapshot.read_any
        return values

    def _remote_key_count(self) -> int:
        """How many keys an escalation would copy. Without a replica to guess from, a script may find only one more key
        in each run; it goes on until its runs have cost as much as that copy."""
        shards = self.shards
        summaries = [self.node.summaries.of(shard) for shard in shards.slots.shards if not shards.holds(shard)]
        return sum([counts[0] for each in summaries if each is not None for counts in each.databases.values()])

    @staticmethod
    def runs_unlocked(member: Member) -> bool:
        """Whether a request that is alone runs when its locks are gone: it only reads, but they cover whole shards.

        An escalated one reads the local replicas, so it has to run under its locks even if it only reads. It commits
        through the logs then, too: the lease that would confirm a read does not outlast a long run.
        One that reads definitions keeps its locks as well, or it could see newer ones than its keys."""
        needs, request = member.own_needs(), member.request
        if request.is_write or needs.walks is None or needs.is_escalated:
            return False
        return not any(route.reach is Reach.DEFINITIONS for route in request.routes)

    def is_large(self, member: Member) -> bool:
        """Returns whether a request's transaction is large (`Plan.is_large`), although it may name few keys."""
        needs = member.own_needs()
        if needs.seconds > self.node.settings.tick_seconds:
            return True
        if needs.is_escalated and len(member.names) + self._remote_key_count() > LARGE_KEYS:
            return True
        ranges = [number for number, wanted in needs.ranges if wanted.limit is None or wanted.limit > LARGE_KEYS]
        return any(self._key_count(number) > LARGE_KEYS for number in [*(needs.walks or ()), *ranges])

    def _key_count(self, number: int) -> int:
        """Returns how many keys all shards have in a database."""
        shards, count = self.shards, 0
        for shard in shards.slots.shards:
            if shards.holds(shard):
                count += shards.snapshot.local[shard].space.databases[number].size
            elif (summary := self.node.summaries.of(shard)) is not None and number in summary.databases:
                count += summary.databases[number][0]
        return count

    # -- a transaction

    def parts(self, group: Group) -> dict[int, Part]:
        """What each shard has to fetch. Members of a group differ only in keys and watches, as far as shards know."""
        first, parts = group.members[0], dict[int, Part]()
        needs, writes, after_ts = first.own_needs(), first.request.is_write, group.after_ts()
        may_borrow = not group.runs_unlocked and all(each.own_needs().may_borrow for each in group.members)
        no_touch = first.request.caller.no_touch
        walks = None if needs.walks is None else sorted(needs.walks)
        whole = [] if walks is None else lock_on_all(is_exclusive=writes)
        readers, watches = _readers_of(group), group.watches()
        for shard, names in group.divided().items():
            known_ts = self.borrowing.known_ts(shard) if may_borrow else 0
            fetch = Fetch(names, no_touch, writes, known_ts, walks, [*needs.ranges], needs.is_escalated)
            fetch = fetch if readers is None else changed(fetch, readers=readers)
            if len(needs.asked) > 0:
                fetch = changed(fetch, looks=for_shard(needs.asked.values(), names, needs.seed))
            locks, watched = whole + locks_on(names, is_exclusive=writes), watches.get(shard, [])
            if group.is_shared and len(watched) > 0:  # a refusal would fail all members
                fetch, watched = changed(fetch, watches=watched), []
            parts[shard] = Part(wire_encode(fetch), locks, watched, after_ts)
        return parts

    def combine(
        self, group: Group, results: Mapping[int, bytes], ts: int, run: Callable[[Scratch], None]
    ) -> dict[int, list[Effect]] | None:
        """Has `run` run the commands on what was fetched, at a timestamp. Returns every shard's effects; None if the
        run was void, or there was none: a disk is full, or a value cannot be borrowed."""
        if b"" in results.values():
            return self._fail(group, None)
        first, surveys = group.members[0], {shard: decode_surveyed(results[shard]) for shard in sorted(results)}
        for found in surveys.values():
            if found.error:
                return self._fail(group, ClientError(from_wire_text(found.error)))
        refusals = sorted({each.refusal for each in surveys.values() if each.refusal is not None})
        refusal = next(iter(refusals), None)
        if len(refusals) == 1:
            refusal = refusal_for(refusal, [route.row for each in group.members for route in each.request.routes])
        if refusal is not None:
            group.dissolve()
            if not group.is_shared:
                first.own_needs().refusal = refusal
                first.request.note_no_write()
            return None
        values = self.borrowing.values(surveys, group.owners)
        if values is None:
            group.may_repeat = True
            for each in group.members:
                each.own_needs().may_borrow = False
            return None
        owner = self._owner({name[1]: shard for name, shard in group.owners.items()}, surveys)
        if first.own_needs().is_escalated:
            values.read_other = LockedShards(self.shards, surveys, owner).read
        clock = self.clock.new_hybrid()
        clock.fixed_ts = ts
        clock.note_shown(max([each.shown_us for each in surveys.values()]), ts)
        is_led_here = all(self.shards.leaders.of(ShardId(shard))[0] == self.shards.node for shard in results)
        self.node.note_local_command(is_running=is_led_here or group.runs_unlocked)
        scratch = self._try(group.members, group.owners, values, clock, run)
        self.node.note_local_command(is_running=False)
        if scratch.missing:
            return None
        if not self.oversize.takes((scratch.effects, scratch.notices)):  # a commit has them all
            return self._fail(group, TOO_LARGE)
        if first.request.is_write:
            self.shards.coordinator.notify(scratch.notices, clock.shown_us)
        return scratch.effects_by_shard(owner, results)

    def _fail(self, group: Group, error: ClientError | None) -> dict[int, list[Effect]] | None:
        """Nothing may take place. A request that is alone is answered with the error; None: with an internal one."""
        if group.is_shared:
            group.dissolve()
            return None
        request = group.members[0].request
        request.fail(encode(INTERNAL_ERROR if error is None else self.handlers.stats.error_reply(error), 2))
        return {}

    def _try(
        self,
        members: list[Member],
        names: Iterable[Name],
        values: Values,
        clock: HybridClock,
        run: Callable[[Scratch], None],
    ) -> Scratch:
        """Has `run` run requests in a workspace that guesses from this node's snapshot.

        A run that is void leaves no trace: neither in the counters of the commands that its scripts have called, nor
        with those who see all commands."""
        needs = members[0].own_needs()
        rng = self.node.rng if needs.walks is None else Random(needs.seed)
        ranges = dict(zip(needs.ranges, zip(*[each.ranges for each in values.surveys])))
        scratch = Scratch(self.node, self.handlers, names, values, rng, self.snapshot.guess, ranges)
        if len(needs.asked) > 0:
            scratch.access.answers = dict(zip(needs.asked, zip(*[each.looked for each in values.surveys])))
        scratch.access.count_receivers = self.pubsub.count_receivers
        scratch.access.read_clock(clock, self.clock.wall_us)
        self.scripting.hold()
        try:
            run(scratch)
        finally:
            self.scripting.let_go(is_void=bool(scratch.missing))
            scratch.close()
        return scratch

    def run(self, member: Member, scratch: Scratch) -> None:
        """Runs a request, behind whatever has run there before, and notes what it is the first to lack."""
        needs, request, missing = member.own_needs(), member.request, scratch.missing
        if needs.is_killed:
            return
        began, kill_count, known_count = self.node.now(), self.scripting.kill_count, len(missing.names)
        try:
            scratch.run(request, needs.refusal)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            console.log("error", f"a command of {member.session.address} failed:\n{traceback.format_exc()}")
            request.fail(encode(INTERNAL_ERROR, 2))
        if missing:
            names = dict.fromkeys(islice(missing.names, known_count, None))
            names = names if needs.missing is None else needs.missing.names | names
            own = missing.with_names(names)
            needs.missing = own if own else None
        seconds = self.node.now() - began
        needs.seconds += seconds
        if seconds > self.node.settings.tick_seconds:
            member.may_join = False  # a group would wait for its next run
            self.node.keep_alive()
        if self.scripting.kill_count > kill_count:
            needs.is_killed = sum([not route.kind & (MULTI | EXEC) for route in request.routes]) == 1

    def _owner(self, shards: Mapping[bytes, int], surveys: Mapping[int, Surveyed]) -> Callable[[bytes], int]:
        """Says whose a key is: whom it was fetched from, or who says so of itself."""
        tables: dict[int, SlotTable] = {}

        def owner(key: bytes) -> int:
            known = shards.get(key)
            if known is not None:
                return known
            if not tables:
                tables.update({shard: SlotTable.decode(each.table) for shard, each in surveys.items() if each.table})
            claims = (shard for shard, table in tables.items() if table.shard_of(key) == shard)
            return next(claims, self.shards.slots.shard_of(key))

        return owner
