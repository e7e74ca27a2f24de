"""Keeping memory below `maxmemory`: evicting keys, and refusing writes when nothing may be evicted.

With `cold-values`, both wait until no value can be dropped from memory (`cold_values`).

Before the requests of each turn are run, as many keys are deleted as are needed to be below the limit again, in one
transaction, by the leader; replicas learn of it from the log. What a turn adds may go beyond the limit until the next.

Reading the allocator is slow: glibc counts its free pieces, which takes 50 ms in a heap with 100,000 of them. So it is
read in a fiftieth of the time at most, and `Usage` estimates what happens in between. Keys are evicted on that
estimate; writes are refused only on a reading. What was deleted stays in memory for as long as the deletion
could be undone: until then it counts as free, or far too much would go.

Only the data counts: the other `accounts` have limits of their own (`mem_not_counted_for_evict`).
While a snapshot is installed the node has a shard's data twice, so it neither evicts nor begins to refuse writes until
that is over. Cold keys free little, so none is evicted for an excess that all of them could not make up.

The limit is per node. What is to be freed is divided among the node's shards by their evictable bytes. It evicts from
those that it leads, and asks the leaders of the others (`pressure`), which deduct what they have evicted since. What is
still too much after a while is divided again. Leaders delete keys in their shards' logs, as any transaction does, and
none that a transaction has locked.
"""

import time
from collections import deque
from dataclasses import asdict
from functools import partial
from math import inf
from random import Random

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.levels import CLIENT_MEMORY
from makoredis.cluster.net.messages import EvictRequest
from makoredis.cluster.node import Node
from makoredis.cluster.state.budget import BUFFER_SHARE, UNLIMITED
from makoredis.data.eviction import POLICIES, Order, Policy
from makoredis.data.usage import Reading, Usage
from makoredis.search.catalog import definitions
from makoredis.server.config.config import Config
from makoredis.server.memory.accounts import MemoryAccounts
from makoredis.server.memory.clients import ClientLimit
from makoredis.server.memory.cold_values import ColdValues
from makoredis.server.memory.disk_budget import DiskBudget
from makoredis.server.memory.meter import STARTUP_BYTES, MemoryMeter, TimeShare
from makoredis.server.memory.pressure import Pressure
from makoredis.server.memory.victims import (
    Victims,
    evictable_count,
    mean_key_bytes,
    replaced_bytes,
    sampled_bytes,
    shares_of,
)
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.latency import LatencyMonitor
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from makoredis.storage.disk import Durability, copies_bytes_max

MEASURING_SHARE = 50
"""Of the time, one in so many parts at most is spent on measuring."""
REPORTING_SHARE = 500
NOISE_BYTES = 256 << 10
"""A reading may be off by this, for the objects of requests under way, and by half of the estimate of history."""
GROWTH_FACTOR = 4
CHANGE_BYTES_MAX = 1024
"""A write is expected to add so many times its bytes on the disk at most, and this much."""
LARGE_READ_SHARE = 64
"""After a turn has read one part in so many of the limit from the disk, there is something to drop again."""
WRITTEN_SHARE, WRITTEN_BYTES_MIN = 16, 1 << 20
"""With cold values a reading is also due after so much of the limit was written: changes may have become larger."""
SKIP_SECONDS, SKIP_SHARE = 0.01, 64
"""While values can go cold, turns skip the work for so long, or until so much of the limit is read or written."""
QUERY_SHARE = 4
PASSING_SHARE = 4
"""With cold values, an entry above 1/N of the limit has the keys judged by a sample while it passes."""
SAMPLE_ERROR_FACTOR = 2
UNEXPLAINED_SECONDS = 3.0
FLUSHED_SECONDS = 1.0
"""For so long after a flush of most keys, an excess counts only if a sample of the keys can explain it."""
KEPT_SHARE = 0.4
"""With cold values, keys that take less of the limit are evicted only for an excess that has lasted so long."""
SLACK_SHARE = 1024
"""Once memory is above the limit, so much of the limit is freed besides, so that not every turn has to evict."""
BEHIND_SHARE = 16
BEHIND_CHANGES = 40
"""One part in so many above the limit, a turn evicts for as long as after so many requests: one may add many keys."""
EXPECTED_SECONDS = 0.2
"""So long other leaders are waited for: deleting, having it chosen, and showing it here."""
RELIEF_SECONDS = 0.002
"""How long a leader evicts for a follower in one turn."""
DISK_SECONDS = 0.01
"""The same for its own disk, at each of `disk_budget`'s looks."""
GO_ON_MS = 1
"""After so long the next keys are evicted when nothing else happens."""
_TENACITY_LINEAR_MAX = 10
_TENACITY_LINEAR_SECONDS = 50e-6
_TENACITY_GROWTH = 1.15
_TENACITY_MAX = 100


def time_limit_seconds(tenacity: int) -> float:
    """How long evicting may take at once, by `maxmemory-eviction-tenacity`: 0.5 ms by default, as in Redis."""
    if tenacity <= _TENACITY_LINEAR_MAX:
        return tenacity * _TENACITY_LINEAR_SECONDS
    if tenacity >= _TENACITY_MAX:
        return float("inf")
    return float(
        _TENACITY_LINEAR_MAX * _TENACITY_LINEAR_SECONDS * _TENACITY_GROWTH ** (tenacity - _TENACITY_LINEAR_MAX)
    )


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
        self.disk = DiskBudget(node, conditions)
        self.accounts = accounts
        self.client_limit = ClientLimit(clients)
        self._loaded_bytes = 0
        """Of the values that were read from the disk, since the start."""
        self._written = (0, 0)
        """The data's version, and the bytes on the disk when it last changed: a follower logs before it applies."""
        self._submitted_bytes = 0
        """To the disk, as of the last reading."""
        self._helps: bool | None = None
        """Whether evicting can end the present excess; judged once in a tick."""
        self._full_since = inf
        self._beside_bytes = 0
        """History and storage, as of the last reading."""
        self._clients = clients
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
        """Of those that were led here when keys were evicted last."""
        self._means: dict[tuple[ShardId, bool], int] = {}
        """What a shard's keys take in memory, and on the disk; sampled once in a tick."""
        self._expected: deque[tuple[float, int]] = deque()
        """What other leaders are to free, and until when; monotonic seconds, bytes."""
        self._expected_bytes = 0
        self._usage = Usage(Reading(0, 0, 0, 0, 0))
        self._version_run = 0
        """Of the data, before the previous turn: Redis has time to evict before each command."""
        self._time = TimeShare(MEASURING_SHARE)
        self._relief_time = TimeShare(MEASURING_SHARE)
        """For readings that may end a refusal. Those on the way to the limit have used up the other."""
        self._report_time = TimeShare(REPORTING_SHARE)
        self._reported: dict[str, int] = {}
        self._goes_on = False
        self._is_installing = False
        self._flushed_count, self._flushed_until = 0, 0.0
        self._bytes_since_flush = 0
        """The last reading within the limit, or an empty node's if there was none since the flush."""
        self._skips_until, self._skips_below_bytes = 0.0, 0

    def configure(self) -> None:
        """Takes over what CONFIG SET has changed; what follows from it happens before the next turn."""
        table = self.config.table
        limit_before, self.limit = self.limit, self.config.maxmemory_bytes
        self._policy = POLICIES[table["maxmemory-policy"]]
        self.cold.configure(table["cold-values"])
        self._samples = table.integer("maxmemory-samples")
        self._seconds_max = time_limit_seconds(table.integer("maxmemory-eviction-tenacity"))
        ranks = self.limit > 0 and self._policy is not None and self._policy.order in (Order.USE, Order.FREQUENCY)
        for space in self.node.spaces():
            for database in space.by_id:
                database.ranks_uses = ranks
        self.client_limit.configure(table["maxmemory-clients"], self.limit)
        self._limit_queries()
        self._time.reset()
        self._helps, self._skips_until = None, 0.0
        self._goes_on = self.limit > 0
        if not self.limit:
            self._within_limit()
            self.pressure.set_full(False)
            self.disk.release()
            return
        if self.limit != limit_before:
            self._start_over()
        self.timer.wake_at(self.clock.now_ms)

    def _limit_queries(self) -> None:
        is_bounded = self.cold.is_on and self.node.levels.active >= CLIENT_MEMORY
        self.config.data.query_bytes_max = self.limit // QUERY_SHARE if is_bounded else 0

    def _start_over(self) -> None:
        self._usage, self.node.keepers.cold_reads.loaded_bytes = Usage(self._read()), 0

    def next_deadline_ms(self) -> int | None:
        """When there is more to be evicted, even if no client asks for anything; Unix milliseconds."""
        return self.clock.now_ms + GO_ON_MS if self._goes_on else None

    def exceeding_seconds(self) -> float:
        """How long memory has been above the limit by now; 0 if it is not."""
        return time.monotonic() - self.exceeded_since if self.exceeded_since else 0.0

    def run(self) -> bool:
        """Before each turn, while there is a limit: measures if it is time, and evicts what has to go.

        Returns: whether a key was evicted.
        """
        now, node = time.perf_counter(), self.node
        moved_bytes = node.disk.submitted_bytes + node.keepers.cold_reads.loaded_bytes
        if now < self._skips_until and moved_bytes < self._skips_below_bytes and node.full_disk.refusal is None:
            return False
        self._goes_on = False
        count_before = self.evicted_count
        was_installing, self._is_installing = self._is_installing, self.node.keepers.is_installing()
        if was_installing and not self._is_installing:
            self._start_over()
        self._note_loaded()
        written = self.node.disk.submitted_bytes - self._submitted_bytes if self.cold.is_on else 0
        if self._time.is_due() or written > max(self.limit // WRITTEN_SHARE, WRITTEN_BYTES_MIN):
            self._measure(self._time)
        version = self.version()
        changes, self._version_run = version - self._version_run, version
        is_last_resort = not self.cold.is_on or self._drop_values(version)
        if self._is_installing:
            return False
        if is_last_resort and self._usage.estimate(version) > self.limit and self._can_evict():
            is_behind = self._usage.bytes > self.limit + self.limit // BEHIND_SHARE
            self._evict(now + self._seconds_max * max(changes, BEHIND_CHANGES if is_behind else 1))
            self.latency.note("eviction-cycle", int(1000 * (time.perf_counter() - now)))
        if self._usage.estimate(self.version()) <= self.limit:
            self._within_limit()
        self._keep_disk_budget()
        self.pressure.ask()
        self._refuse_if(is_full=is_last_resort and not self._can_evict() and self._is_measured_above())
        has_room = not (is_last_resort or self._goes_on or self.disk.is_tight or node.durability is Durability.MEMORY)
        self._skips_until = now + SKIP_SECONDS if has_room and not node.keepers.is_short_of_memory else 0.0
        self._skips_below_bytes = node.disk.submitted_bytes + self.limit // SKIP_SHARE
        return self.evicted_count > count_before

    def _refuse_if(self, *, is_full: bool) -> None:
        """A cache refuses no write for a recent excess that its keys do not explain: that may be copies of writes."""
        now = self.node.now()
        self._full_since = min(self._full_since, now) if is_full else inf
        may_pass = self._helps is False and self.limit > STARTUP_BYTES and now < self._full_since + UNEXPLAINED_SECONDS
        self.pressure.set_full(is_full and not may_pass)

    def _note_loaded(self) -> None:
        reads = self.node.keepers.cold_reads
        if size := reads.loaded_bytes:
            reads.loaded_bytes = 0
            self._loaded_bytes += size
            self._usage.note_eviction(-size, 0)
            if size >= self.limit // LARGE_READ_SHARE:
                self.cold.is_exhausted = False

    def _drop_values(self, version: int) -> bool:
        """Returns whether that cannot free any more memory."""
        freed = self.cold.relieve(self._usage.estimate(version) + self._beside_bytes, self.limit)
        if freed:
            self._usage.note_eviction(freed, 0)
        self._goes_on = self.cold.has_more or self.conditions.holds_writes
        if not self.cold.is_exhausted or self.conditions.is_out_of_memory:
            return self.cold.is_exhausted
        used = self._usage.estimate(version)
        return used <= self.limit or used - self._passing_bytes(used) > self.limit

    def _passing_bytes(self, data_bytes: int) -> int:
        """How much of what counts as data may be copies of a long entry on its way."""
        most = self.accounts.passing_bytes_max(self.limit // PASSING_SHARE) if self.limit and self.cold.is_on else 0
        if most:
            spaces = self.node.spaces()
            data_bytes -= STARTUP_BYTES + sum(sampled_bytes(space, Random(0)) for space in spaces)
        return max(0, min(most, data_bytes))

    def _can_evict(self) -> bool:
        """Whether this node holds a key that the policy lets go, whoever leads its shard, and whether that helps."""
        if self._policy is None or self.config.data.is_standby:
            return False
        if not any(self._evictable_counts(self._policy).values()):
            return False
        excess = self._usage.bytes - self.limit
        if excess <= 0 or not self.cold.is_on:
            return True
        if self._helps is None:
            has_indexes = any(True for _ in definitions(self.node.definitions().catalog))  # their size is not known
            is_all_in_memory = not self.cold.counts()[1]
            self._helps = has_indexes or is_all_in_memory or excess <= SAMPLE_ERROR_FACTOR * self._sampled_bytes()
        return self._helps

    def _evictable_counts(self, policy: Policy) -> dict[ShardId, int]:
        """By shard. A replica that has left its group never sees an eviction."""
        snapshot = self.node.shards.snapshot
        present = [ShardId(shard) for shard in snapshot.local if shard not in snapshot.absent]
        return {shard: evictable_count(snapshot.local[shard].space, policy, self.node.rng) for shard in present}

    def counted_bytes(self) -> int:
        """What counts against the limit. Without a limit this reads the allocator."""
        return max(0, self._usage.bytes if self.limit else self._read().low)

    def by_account(self) -> dict[str, int]:
        """The process's memory, by account. The interpreter's is the program itself, which `used_memory` leaves out."""
        buffers, memory = self.accounts.buffers(), self.memory
        replaced = sum(map(replaced_bytes, self.node.shards.snapshot.local.values()))
        data = max(0, memory.used() - buffers.total() - replaced)
        passing = self._passing_bytes(data)
        data -= passing
        values = min(data, self.cold.droppable_bytes())
        return {
            "values": values,
            "keys": data - values,
            **asdict(buffers),
            "log": buffers.log + replaced,
            "in_flight": buffers.in_flight + passing,
            "interpreter": memory.interpreter_bytes + memory.static_bytes - STARTUP_BYTES,
        }

    def recent_accounts(self) -> dict[str, int]:
        """The same for health checks and the console, which must not keep a node with a large heap busy."""
        if self._report_time.is_due():
            started = time.thread_time()
            self._reported = self.by_account()
            self._report_time.spend(time.thread_time() - started)
        return self._reported

    def version(self) -> int:
        """How many requests have changed the data here."""
        return self.node.shards.version()

    def _within_limit(self) -> None:
        self.exceeded_seconds += self.exceeding_seconds()
        self.exceeded_since = 0.0

    def _is_measured_above(self) -> bool:
        """Whether a reading says that the limit is passed. Where nothing can be evicted, what is written until the next
        reading would stay: so near the limit that is taken now, on time that is still to be saved."""
        if self._usage.may_have_crossed(self.limit, self.version()):
            if self._time.may_borrow():
                self._measure(self._time)
            elif self._usage.bytes > self.limit and self._relief_time.is_due():
                self._measure(self._relief_time)
        return self._usage.bytes > self.limit

    def _measure(self, share: TimeShare) -> None:
        started = time.thread_time()
        self._usage.follow(self._read())
        share.spend(time.thread_time() - started)

    def _read(self) -> Reading:
        """The heap without the other accounts, and what is about to be freed."""
        node = self.node
        self.accounts.release_arguments()
        # Other threads fill and free the storage's buffers meanwhile. The queue only gets shorter.
        copies = copies_bytes_max(node.disk.queued_bytes)
        table_buffer, buffers = self.accounts.table_buffer_bytes(), self.accounts.buffers()
        used = self.memory.used() - self._freeing_bytes() - (buffers.total() - buffers.storage)
        least, most = sorted((buffers.storage, self.accounts.storage_bytes()))
        copies += max(table_buffer, self.accounts.table_buffer_bytes())
        self._beside_bytes, self._submitted_bytes = node.memory_beside_data(), node.disk.submitted_bytes
        low, high = used - most - copies, used - least
        version, key_count = self.version(), sum(database.size for space in node.spaces() for database in space.by_id)
        high = self._without_flushed(high, key_count)
        if not self.memory.sees_frees:
            high = min(high, STARTUP_BYTES + self._sampled_bytes())
        low = min(low, high)
        if version != self._written[0]:
            self._written = (version, node.disk.submitted_bytes)
        explained = GROWTH_FACTOR * self._written[1] + CHANGE_BYTES_MAX * version + self._loaded_bytes
        noise = NOISE_BYTES + buffers.log // 2
        return Reading(low, high, noise, version, key_count, explained, node.now(), self.accounts.is_working())

    def _without_flushed(self, used: int, key_count: int) -> int:
        """The most that a reading counts for. An undo, a checkpoint or `Disposal` keeps flushed keys for a moment."""
        count, now = sum(space.flushed_count for space in self.node.spaces()), self.node.now()
        if count - self._flushed_count > key_count:
            self._flushed_until, self._bytes_since_flush = now + FLUSHED_SECONDS, STARTUP_BYTES
        self._flushed_count = count
        if now >= self._flushed_until or not 0 < self.limit < used:
            self._bytes_since_flush = used
            return used
        return min(used, self._bytes_since_flush + SAMPLE_ERROR_FACTOR * self._sampled_bytes())

    def _sampled_bytes(self) -> int:
        return sum(sampled_bytes(space, self.node.rng) for space in self.node.spaces())

    def _freeing_bytes(self) -> int:
        """What is deleted and still in memory, and what other leaders are expected to delete."""
        while self._expected and self._expected[0][0] < time.monotonic():
            self._expected_bytes -= self._expected.popleft()[1]
        shards = self.node.shards
        replaced = sum(map(replaced_bytes, shards.snapshot.local.values()))
        return replaced + self._expected_bytes

    def _evict(self, until: float) -> None:
        """Deletes keys until enough is free, nothing is left that may go, or the time is over."""
        policy = self._policy
        assert policy is not None
        if not self.exceeded_since:
            self.exceeded_since = time.monotonic()
        missing = self._usage.estimate(self.version()) - self.limit + self.limit // SLACK_SHARE
        if self.cold.is_on and self.exceeding_seconds() < UNEXPLAINED_SECONDS:
            missing = min(missing, self._sampled_bytes() - int(KEPT_SHARE * (self.limit - STARTUP_BYTES)))
        if missing <= 0:
            self._goes_on = True
            return
        leads_any = self._divide(policy, missing, until, is_for_disk=False)
        self._goes_on = leads_any and self._usage.estimate(self.version()) > self.limit

    def _keep_disk_budget(self) -> None:
        policy = self._policy
        if policy is None or not self.cold.is_on or self.node.durability is Durability.MEMORY:
            self.disk.release()
        elif self.disk.look() and self.disk.capacity:
            missing = self.cold.counts()[2] + self._usage.bytes - self.disk.capacity
            if missing > 0 and self._divide(policy, missing, time.perf_counter() + DISK_SECONDS, is_for_disk=True):
                self._goes_on = True

    def _divide(self, policy: Policy, missing: int, until: float, *, is_for_disk: bool) -> bool:
        """Has each shard free its share. Returns whether one of them is led here."""
        counts = self._evictable_counts(policy) if self.conditions.may_evict() else {}
        keys = {shard: (count, self._mean_key_bytes(shard, is_for_disk)) for shard, count in counts.items() if count}
        shares, leads_any = shares_of(missing, keys, self.node.rng), False
        for shard in keys:
            share, victims = shares.get(shard, 0), self._victims(shard)
            leads_any |= victims is not None
            if share and victims is not None:
                self._evict_from(victims, policy, share, until, is_for_disk=is_for_disk)
            elif share and is_for_disk:
                self.pressure.want_disk_space(shard, share)
            elif share:
                self._leave_to_leader(shard, share)
        return leads_any

    def _mean_key_bytes(self, shard: ShardId, is_for_disk: bool) -> int:
        if (shard, is_for_disk) not in self._means:
            space = self.node.shards.snapshot.local[shard].space
            self._means[shard, is_for_disk] = mean_key_bytes(space, self.node.rng, is_for_disk=is_for_disk)
        return self._means[shard, is_for_disk]

    def _victims(self, shard: ShardId) -> Victims | None:
        """Those of a shard, if this node may delete its keys now."""
        replica = self.node.shards.replicas.get(shard)
        participant = None if replica is None else replica.participant
        if replica is None or participant is None or not replica.is_serving():
            return None
        if not (replica.has_lease() or replica.is_leaseless()):
            return None
        replica.announce()
        victims = self._of_shards.get(shard)
        if victims is None or victims.participant is not participant:
            victims = self._of_shards[shard] = Victims(participant)
        return victims

    def _evict_from(self, victims: Victims, policy: Policy, size: int, until: float, is_for_disk: bool = False) -> int:
        """Returns the bytes that were freed."""
        version = self.version()
        now_ms = self.clock.now_ms
        count, freed, stored = victims.evict(policy, self._samples, now_ms, size, until, is_for_disk=is_for_disk)
        if count:
            self.evicted_count += count
            self._usage.note_eviction(freed, self.version() - version)
        return stored if is_for_disk else freed

    def _leave_to_leader(self, shard: ShardId, size: int) -> None:
        self.pressure.want(shard, size)
        self._expected.append((time.monotonic() + EXPECTED_SECONDS, size))
        self._expected_bytes += size
        self._usage.note_eviction(size, 0)

    def relieve(self, sender: NodeId, request: EvictRequest) -> None:
        """Evicts for a follower, over as many turns as it takes."""
        victims, policy = self._victims(ShardId(request.shard)), self._policy
        if victims is None or policy is None or not self.conditions.may_evict():
            return
        size = victims.still_wanted(request.bytes_wanted, request.ts, is_for_disk=request.is_for_disk)
        until = time.perf_counter() + RELIEF_SECONDS
        if size > 0 and 0 < self._evict_from(victims, policy, size, until, is_for_disk=request.is_for_disk) < size:
            self._clients.defer(partial(self.relieve, sender, request))

    def tick(self) -> None:
        """Lets go of the shards that are not led here any more."""
        replicas = self.node.shards.replicas
        for shard, victims in list(self._of_shards.items()):
            if shard not in replicas or replicas[shard].participant is not victims.participant:
                del self._of_shards[shard]
        self._helps = None
        self._means.clear()
        self._limit_queries()
        if self.disk.capacity:
            self.disk.look()  # the tick may have found space short, and parked writers go on in this turn
        self.pressure.tick()
        self.node.long_values.keep_at_most(self.limit // BUFFER_SHARE if self.limit else UNLIMITED)
