"""Keeps a node below `maxmemory`: before each turn it gives the counts to `policy`, and carries out the decision.

The limit is per node, and a turn's writes may exceed it until the next turn. The excess is divided among the node's
shards by their evictable bytes, but a shard whose keys are much hotter than another's gives up none. A leader deletes
keys in its shard's log, as any transaction does, so a node asks the leaders of the shards that it follows (`pressure`).

Each share refers to the timestamp that the node has applied, and the leader deducts what it has evicted since. So the
same share may be asked for in every turn, and by every replica, and is freed once.

A turn evicts for a time that grows with its writes, as in Redis, up to a limit. A job does the rest.
"""

from math import inf

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.uptime import monotonic
from makoredis.cluster.jobs import DEBT_MAX, SLICE_SECONDS, repeat
from makoredis.cluster.log.budget import BUFFER_SHARE, UNLIMITED
from makoredis.cluster.net.messages import EvictRequest
from makoredis.cluster.node import Node
from makoredis.commands.search.engine import count_indexes
from makoredis.data.eviction import POLICIES, Order, Policy, evictable_count, typical_rank
from makoredis.data.keyspace import Keyspace
from makoredis.data.sizes import KEY_BYTES
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import BadValue
from makoredis.server.memory.accounts import MemoryAccounts
from makoredis.server.memory.clients import ClientLimit
from makoredis.server.memory.cold_values import ColdValues
from makoredis.server.memory.disk_budget import DiskBudget
from makoredis.server.memory.meter import MemoryMeter
from makoredis.server.memory.packing import Packer
from makoredis.server.memory.policy import (
    LITTLE_SHARE,
    STARTUP_BYTES,
    Counts,
    decide,
    rank_max,
    shares_of,
    value_bytes_max,
)
from makoredis.server.memory.pressure import Pressure
from makoredis.server.memory.victims import Victims
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.latency import LatencyMonitor
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from makoredis.storage.disk import Durability

SKIP_SECONDS = 0.01
"""With cold values, counting the buffers takes time. A node that has room does so this often, or after enough I/O."""
TURN_SECONDS_MAX = 0.01
"""A turn evicts for no longer than this, however many writes it follows, unless the tenacity gives one write more."""
BEHIND_SHARE = 16
"""When usage exceeds the limit by 1/16, a turn evicts as much as the last one has added, however long that takes."""
URGENT_SHARE = 4
"""When usage exceeds the limit by a quarter, hot shards give up keys too: the coldest one may have no leader."""
SHARES_SECONDS = 0.2
"""While the data does not grow, other leaders have this long to free their shares. If the rest of the excess were
divided again at once, the shards that are done would free a late leader's share too."""


def time_limit_seconds(tenacity: int) -> float:
    """How long evicting may take at once, by `maxmemory-eviction-tenacity`. The formula is Redis's."""
    if tenacity <= 10:
        return tenacity * 50e-6
    return 500e-6 * 1.15 ** (tenacity - 10) if tenacity < 100 else float("inf")


class Eviction:
    """Watches one node's memory.

    Attributes:
        evicted_count, exceeded_seconds: statistics.
    """

    def __init__(
        self,
        node: Node,
        config: Config,
        clock: TurnClock,
        timer: Timer,
        conditions: Conditions,
        latency: LatencyMonitor,
        memory: MemoryMeter,
        clients: ClientTable,
        accounts: MemoryAccounts,
    ) -> None:
        self.node = node
        self.config = config
        self.clock = clock
        self.timer = timer
        self.conditions = conditions
        self.latency = latency
        self.memory = memory
        self.pressure = Pressure(node, conditions)
        self.cold = ColdValues(node, conditions)
        self.packer = Packer(node, config.data, clock, self.version)
        self.disk = DiskBudget(node, conditions)
        self.accounts = accounts
        self.client_limit = ClientLimit(clients, conditions.reply_limit, config)
        self.limit = 0
        """Bytes; 0: none."""
        self.evicted_count = 0
        self.exceeded_seconds = 0.0
        self.exceeded_since = 0.0
        """Monotonic seconds since when memory has been above the limit, 0 if it is not."""
        self._policy: Policy | None = None
        self._samples = 5
        self._seconds_max = 0.0
        self._of_shards: dict[ShardId, Victims] = {}
        """The victims of each shard that is led here."""
        self._version_run = self._version_ranked = 0
        """The data's version before the previous turn, and when the shards were last ranked."""
        self._goes_on = False
        """Whether the last run has left work for the job."""
        self._keys_run = 0
        """The keys' account behind the last run."""
        self._debt = 0.0
        self._shares: list[EvictRequest] = []
        self._shares_until = 0.0
        self._asked: dict[tuple[NodeId, int], EvictRequest] = {}
        """By follower and shard, the last request, until it is fulfilled."""
        self._job = node.jobs.start("eviction", repeat(self._step), lambda: 1 if self._asked else self._debt)
        self._skips_until, self._skips_below_bytes = 0.0, 0

    def configure(self) -> None:
        """Takes over what CONFIG SET has changed; what follows from it happens before the next turn."""
        table, self.limit = self.config.table, self.config.maxmemory_bytes
        policy_before, self._policy = self._policy, POLICIES[table["maxmemory-policy"]]
        if self._policy is not policy_before:
            self.pressure.forget_ranks()
        self.cold.configure(table["cold-values"], self.limit)
        self._samples = table.integer("maxmemory-samples")
        self._seconds_max = time_limit_seconds(table.integer("maxmemory-eviction-tenacity"))
        self.client_limit.configure(table["maxmemory-clients"], self.limit)
        self._keys_run = UNLIMITED  # what was there before a new limit is the job's
        self._shares_until = 0.0
        self._limit_commands()
        self._goes_on, self._skips_until, self._version_ranked = False, 0.0, -1
        self._version_run = self.version()  # the next turn does not pay for the writes before this limit
        if self.limit:
            self.timer.wake_at(self.clock.steady_ms)
        else:
            self._note_excess(False)
            self.pressure.set_full(False)
            self.disk.release()

    def _limit_commands(self) -> None:
        """With cold values, a search query may hold a quarter of the limit, and one value may take three quarters."""
        data, node = self.config.data, self.node
        data.query_bytes_max = self.limit // 4 if self.cold.is_on else 0
        data.drops_values = self.cold.is_on and node.durability is not Durability.MEMORY
        is_bounded = data.drops_values and self.limit > 0 and not data.is_standby
        data.value_bytes_max = value_bytes_max(self.limit) if is_bounded else 0

    def check_cold_values(self) -> None:
        """Raises BadValue if the new `cold-values` would cost keys. A cold key may take more than a packed one."""
        table, is_durable = self.config.table, self.node.durability is not Durability.MEMORY
        if table["cold-values"] == "no" or self.config.data.drops_values or not is_durable:
            return
        pinned = sum([space.counts()[0] for space in self.node.spaces()])
        needed, limit = STARTUP_BYTES + pinned - self.packer.deducted_bytes(as_if_cold=True), table.integer("maxmemory")
        if limit and needed > max(limit, self.counted_bytes()):
            raise BadValue(
                "these keys take less memory packed with their values than with their values on disk; first raise "
                f"maxmemory to at least {-(-needed >> 20)}mb, or leave cold-values off"
            )

    def next_deadline_ms(self) -> int | None:
        """While writers wait for memory, a turn has to look for it soon, by `TurnClock.steady_ms`."""
        return self.clock.steady_ms + 1 if self.conditions.holds_writes else None

    def exceeding_seconds(self) -> float:
        """How long memory has been above the limit by now; 0 if it is not."""
        return monotonic() - self.exceeded_since if self.exceeded_since else 0.0

    def version(self) -> int:
        """How many requests have changed the data here."""
        return self.node.shards.version()

    # -- counting

    def data_bytes(self) -> tuple[int, int]:
        """The accounts of the keys, and of the values that may be dropped."""
        keys, values = STARTUP_BYTES - self.packer.deducted_bytes(), 0
        for space in self.node.spaces():
            pinned, droppable = space.counts()
            keys, values = keys + pinned, values + droppable
        return (keys, values) if self.config.data.drops_values else (keys + values, 0)

    def counted_bytes(self) -> int:
        """What counts against the limit."""
        if not self.limit:  # else each tick does it
            self._count_indexes()
        return sum(self.data_bytes())

    def unpacked_bytes(self) -> int:
        """Returns what the data would count if no key were packed. Its size on disk follows this figure."""
        return self.counted_bytes() + self.packer.deducted_bytes()

    def _count_indexes(self) -> None:
        for space in self.node.spaces():
            count_indexes(space)

    def by_account(self, buffers: dict[str, int]) -> dict[str, int]:
        """The process's memory, by account. The interpreter's is the program itself, which `used_memory` leaves out."""
        self._count_indexes()
        keys, values = self.data_bytes()
        interpreter = self.memory.interpreter_bytes - STARTUP_BYTES
        return {"values": values, "keys": keys, **buffers, "interpreter": interpreter}

    # -- before each turn

    def run(self, *, is_job: bool = False) -> bool:
        """Drops and evicts what has to go, while there is a limit. Returns whether a key was evicted."""
        node, cold, now = self.node, self.cold, monotonic()
        moved_bytes = node.disk.submitted_bytes + node.keepers.cold_reads.loaded_bytes
        if now < self._skips_until and moved_bytes < self._skips_below_bytes and node.full_disk.refusal is None:
            return False
        version, count_before = self.version(), self.evicted_count
        changes, self._version_run = version - self._version_run, version
        if self._goes_on and not (changes or is_job or self.config.data.drops_values):
            return False
        self._goes_on, self._debt = False, 0.0
        seconds = min(self._seconds_max * max(changes, 1), max(self._seconds_max, TURN_SECONDS_MAX))
        seconds = SLICE_SECONDS if is_job else seconds
        keys, values = self.data_bytes()
        if keys > self.limit and (keys := self._pack(keys, seconds)) < 0:
            return False
        added, self._keys_run = keys - self._keys_run, keys
        if added > 0:
            self._shares_until = 0.0
        drops_values, policy = self.config.data.drops_values, self._policy
        if keys <= self.limit and not (drops_values or self.exceeded_since or self.conditions.is_out_of_memory):
            return False
        if policy is None or not drops_values:
            self.disk.release()
        capacity = self.disk.capacity if policy is not None and drops_values and self.disk.look() else 0
        counts = cold.counts_with(keys, values, has_disk_limit=capacity > 0) if drops_values else Counts(keys)
        evictable = self._evictable() if keys > self.limit or capacity else {}
        decision = decide(counts, self.limit, capacity, can_evict=bool(evictable))
        if drops_values:
            cold.relieve(decision.drop_bytes, holds_writes=decision.holds_writes)
        if decision.evict_bytes:
            least = added if decision.evict_bytes * BEHIND_SHARE > self.limit else 0
            self._divide(evictable, decision.evict_bytes, seconds, is_for_disk=False, least=least)
            self._keys_run = self.data_bytes()[0]
            self.latency.note("eviction-cycle", int(1000 * (monotonic() - now)))
        elif decision.evict_disk_bytes:
            self._divide(evictable, decision.evict_disk_bytes, max(seconds, SLICE_SECONDS), is_for_disk=True)
        self._note_excess(self._keys_run > self.limit)
        if self.exceeded_since and node.shards.snapshot.waiting_count():
            node.shards.freshness.hurry(node.now())  # a follower sees deletions only when idle shards have followed
        self.pressure.set_full(decision.refuses_writes)
        is_above = bool(self.exceeded_since or decision.evict_disk_bytes)
        self._version_run = self.version()  # its own deletions are no writes
        self._goes_on = (self.evicted_count > count_before and is_above) or cold.has_more
        if self._goes_on:
            is_urgent = decision.evict_disk_bytes or self.conditions.holds_writes
            self._debt = 1.0 if is_urgent else min(1.0, URGENT_SHARE * decision.evict_bytes / self.limit)
            self._job.wake()
        is_busy = self._goes_on or self.evicted_count > count_before or self.conditions.holds_writes
        has_room = drops_values and not (is_busy or self.exceeded_since or self.disk.is_tight)
        self._skips_until = now + SKIP_SECONDS if has_room else 0.0
        self._skips_below_bytes = moved_bytes + min(self.limit // LITTLE_SHARE, self.limit - keys)
        return self.evicted_count > count_before

    def _pack(self, keys: int, seconds: float) -> int:
        """Packs keys in place of evicting them. Returns the keys' account, or -1 if the job has to go on first.

        No write is refused while keys are left to pack, so a turn packs as many as the writes can have added.
        """
        added_keys = (keys - self._keys_run) // KEY_BYTES
        has_more = self.packer.relieve(keys - self.limit, max(seconds, SLICE_SECONDS), added_keys)
        keys = self.data_bytes()[0]
        if not has_more or keys <= self.limit:
            return keys
        self._goes_on, self._debt, self._skips_until, self._keys_run = True, DEBT_MAX, 0.0, keys
        self._job.wake()
        return -1

    def _note_excess(self, is_exceeded: bool) -> None:
        if not is_exceeded:
            self.exceeded_seconds += self.exceeding_seconds()
        self.exceeded_since = (self.exceeded_since or monotonic()) if is_exceeded else 0.0

    def _evictable(self) -> dict[ShardId, int]:
        """How many keys the policy lets go in each shard that has any, whoever leads it."""
        policy, snapshot, data = self._policy, self.node.shards.snapshot, self.config.data
        if policy is None or data.is_standby or (data.drops_values and self.limit <= STARTUP_BYTES):
            return {}  # no number of cold keys could make up for such a limit
        present = {ShardId(shard): each.space for shard, each in snapshot.local.items() if shard not in snapshot.absent}
        counts = {shard: evictable_count(space, policy, self.node.rng) for shard, space in present.items()}
        return {shard: count for shard, count in counts.items() if count}

    def _divide(
        self, evictable: dict[ShardId, int], missing: int, seconds: float, *, is_for_disk: bool, least: int = 0
    ) -> None:
        """Has each shard free its share. The time limit applies only once `least` bytes of a share are free."""
        if self._policy is None or not self.conditions.may_evict():
            return
        now = self.node.now()
        if now >= self._shares_until or is_for_disk:
            self._shares = self._new_shares(self._policy, evictable, missing, is_for_disk=is_for_disk)
            is_shared = len(evictable) > 1 and any(self._victims(ShardId(each.shard)) is None for each in self._shares)
            self._shares_until = now + SHARES_SECONDS if is_shared and not is_for_disk else 0.0
        led = {each.shard: found for each in self._shares if (found := self._victims(ShardId(each.shard))) is not None}
        for request in self._shares:
            victims = led.get(request.shard)
            if victims is None:
                self.pressure.ask(request)
                continue
            size = min(missing, request.bytes_wanted - victims.freed_since(request.ts, is_for_disk=is_for_disk))
            if least > 0:
                self._evict(victims, request, min(size, least), inf)
            self._evict(victims, request, size - max(0, least), seconds / len(led))

    def _new_shares(
        self, policy: Policy, evictable: dict[ShardId, int], missing: int, *, is_for_disk: bool
    ) -> list[EvictRequest]:
        local, ranks = self.node.shards.snapshot.local, self.pressure.ranks
        known, highest = [ranks[shard] for shard in evictable if shard in ranks], 0
        if len(evictable) > 1 and known and (is_for_disk or missing * URGENT_SHARE < self.limit):
            highest = rank_max(policy.order, min(known), self.clock.now_ms)
        shards = [shard for shard in evictable if not highest or ranks.get(shard, 0) <= max(highest, min(known))]
        led = {shard: victims for shard in shards if (victims := self._victims(shard)) is not None}
        # The followed shards do not show their leaders' latest evictions, so the led ones must not either.
        lagging = led if len(led) < len(shards) else {}
        ahead = {shard: each.freed_since(local[shard].ts, is_for_disk=is_for_disk) for shard, each in lagging.items()}
        is_packed = self.packer.deducted_bytes() > 0
        means = {shard: _mean_key_bytes(local[shard].space, is_for_disk, is_packed) for shard in shards}
        keys = {shard: (evictable[shard] + ahead.get(shard, 0) // mean, mean) for shard, mean in means.items()}
        chance = hash((local[shards[0]].ts, 0)) % 1000 / 1000  # the same while the same shares are asked for
        stamps = {shard: local[shard].ts for shard in shards}
        if not lagging:
            stamps.update({shard: each.participant.clock.last for shard, each in led.items()})
        shares = shares_of(missing + sum(ahead.values()), keys, chance)
        return [EvictRequest(shard, share, stamps[shard], is_for_disk, highest) for shard, share in shares.items()]

    def _victims(self, shard: ShardId) -> Victims | None:
        """Those of a shard, if this node may delete its keys now."""
        replica = self.node.shards.replicas.get(shard)
        participant = None if replica is None else replica.participant
        if replica is None or participant is None or not replica.is_serving():
            return None
        if not (replica.has_lease() or replica.is_leaseless()):
            return None
        replica.announce()
        if shard not in self._of_shards or self._of_shards[shard].participant is not participant:
            self._follow_leaderships()
        return self._of_shards[shard]

    def _follow_leaderships(self) -> None:
        known, self._of_shards = self._of_shards, {}
        for shard, replica in self.node.shards.replicas.items():
            if replica.participant is not None:
                is_same = shard in known and known[shard].participant is replica.participant
                self._of_shards[shard] = known[shard] if is_same else Victims(replica.participant)

    def _evict(self, victims: Victims, request: EvictRequest, size: int, seconds: float) -> int:
        """Returns how many keys have gone."""
        assert self._policy is not None
        now_ms, until = self.clock.now_ms, monotonic() + seconds
        victims.counts_savings = self.packer.deducted_bytes() > 0
        count = victims.evict(
            self._policy, self._samples, now_ms, size, request.rank_max, until, is_for_disk=request.is_for_disk
        )
        self.evicted_count += count
        return count

    def relieve(self, sender: NodeId, request: EvictRequest) -> None:
        """Evicts for a follower. The job does what does not fit into this turn."""
        self._asked.pop((sender, request.shard), None)
        if self._fulfil(request):
            self._asked[sender, request.shard] = request
            self._job.wake()

    def _fulfil(self, request: EvictRequest) -> bool:
        """Takes one step. Returns whether more has to go."""
        victims = self._victims(ShardId(request.shard))
        if victims is None or self._policy is None or not self.conditions.may_evict():
            return False
        size = request.bytes_wanted - victims.freed_since(request.ts, is_for_disk=request.is_for_disk)
        if not (victims.remembers(request.ts) and self._evict(victims, request, size, SLICE_SECONDS)):
            return False
        return victims.freed_since(request.ts, is_for_disk=request.is_for_disk) < request.bytes_wanted

    def _step(self) -> bool:
        """Takes one step of the job. Returns whether it has more."""
        self._asked = {name: request for name, request in self._asked.items() if self._fulfil(request)}
        if self._goes_on:
            self._skips_until = 0.0
            self.run(is_job=True)
        return self._goes_on or bool(self._asked)

    def tick(self) -> None:
        """Updates what changes slowly."""
        self._follow_leaderships()
        self._limit_commands()
        led = [each.participant.space for each in self._of_shards.values()]
        for space in self.node.spaces():
            space.note_time(self.clock.now_ms, space in led)
        self.packer.tick()
        if self.limit:
            self._count_indexes()
            self._rank_shards()
        if self.disk.capacity:
            self.disk.look()  # the tick may have found space short, and parked writers go on in this turn
        self.pressure.tick()
        self.node.long_values.keep_at_most(self.limit // BUFFER_SHARE if self.limit else UNLIMITED)

    def _rank_shards(self) -> None:
        """Only a leader knows how its keys are used, so it tells the other nodes."""
        shards, policy, version = self.node.shards, self._policy, self.version()
        if policy is None or policy.order is Order.CHANCE or len(shards.slots.shards) < 2:
            return
        if version != self._version_ranked:
            self._version_ranked, rng, now_ms = version, self.node.rng, self.clock.now_ms
            led = {int(shard): each.participant.space for shard, each in self._of_shards.items()}
            found = {shard: typical_rank(space, policy, rng, now_ms) for shard, space in led.items()}
            ranks = [(shard, rank) for shard, rank in found.items() if rank is not None]
            self.pressure.set_ranks(ranks)


def _mean_key_bytes(space: Keyspace, is_for_disk: bool, is_packed: bool) -> int:
    """About what evicting one key frees, and at least 1."""
    size, droppable = space.counts()
    size -= space.saved_bytes() if is_packed and not is_for_disk else 0
    if is_for_disk or not space.config.drops_values:
        size += droppable + sum(each.cold_bytes for each in space.used() if is_for_disk)
    return max(1, size // max(1, space.key_count()))
