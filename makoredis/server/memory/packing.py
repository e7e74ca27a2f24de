"""Decides when small keys come to rest in pages (`makoredis.data.resting`, docs/adr/0282).

Nothing is packed until a node has more than `unpacked-keys` keys, or exceeds `maxmemory`. From then on a job packs the
keys that have been awake longest, down to that number. Keys that have never rested get a quarter of it, and none on an
idle node. With `unpacked-keys 0` each turn begins with all keys at rest.

During a bulk load and in a full cache, a new key would rest again before its next use. So it goes straight into a page.
It then pushes no other key out of the queue, so the keys that wait there rest when that begins. Or they would keep
Python from reusing the memory between them.

The count for `maxmemory` has a fixed *reserve* for awake keys, and falls only by what packing saves beyond it. The keys
that reads wake have to fit into the reserve. Keys that have never rested are packed before any key is evicted or any
write is refused. So it hardly matters to the count which keys are awake.
"""

from collections.abc import Callable

from makoredis.base.uptime import monotonic
from makoredis.cluster.jobs import DEBT_MAX, SLICE_SECONDS_MAX, Job, Steps
from makoredis.cluster.node import Node
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Database
from makoredis.data.resting.keys import RestingKeys, reserve_bytes
from makoredis.server.turn.clock import TurnClock
from makoredis.storage.disk import Durability

STEP_KEYS = 64
FRESH_SHARE = 4
"""The more keys a bulk load keeps awake, the more of Python's arenas stay behind nearly empty."""
IDLE_MS = 500
"""A node is idle when it has had no write for this long."""
FRESH_MS = 5000
GROWTH_MS = 250
"""New keys skip their time awake if it would be shorter than `FRESH_MS`, by the growth within `GROWTH_MS`."""
SHRINK_KEYS = 10_000
"""When an idle node has packed this many keys, it shrinks the tables that they have left."""
DEBT_KEYS = 20_000
"""The job has a debt of 1 when this many keys too many are awake, or when they exceed the reserve by an eighth."""
AUDIT_MS = 30_000
AUDITED_KEYS_PER_MS = 4
"""A dictionary is audited every 30 s, plus 250 s for each million keys. So if it has to be replaced each time, as where
values share the first digits of the time, that takes about 2 % of a core."""


class Packer:
    """Packs the keys of all shards on one node, whether it leads them or not."""

    def __init__(self, node: Node, config: DataConfig, clock: TurnClock, version: Callable[[], int]) -> None:
        self._node = node
        self._config = config
        self._clock = clock
        self._version = version
        self._looked = (-1, -1)
        """The data's version and the setting when the keys were last counted."""
        self._changed_ms = 0
        self._job: Job | None = None
        self._has_packed_fresh = False
        self._debt = 0.0
        self._counted = (0, 0)
        """When the growth was last measured, and the number of keys then."""
        self._was_full = False
        """Whether keys had to be packed for `maxmemory` since then."""
        self._drains = False
        """Whether all keys that have never rested have to do so now."""
        self._dictionaries: set[int] = set()
        """The checksums of the dictionaries at the last tick; empty before the first."""

    def _packing(self) -> list[tuple[Database, RestingKeys]]:
        databases = [database for space in self._node.spaces() for database in space.packing()]
        return [(database, resting) for database in databases if (resting := database.resting) is not None]

    def _reserve_bytes(self) -> int:
        return reserve_bytes(self._config.unpacked_keys)

    def packed_count(self) -> int:
        return sum([resting.table.count for _, resting in self._packing()])

    def deducted_bytes(self, *, as_if_cold: bool = False) -> int:
        """Returns by how much packing lowers the account of the keys, or would if values were dropped."""
        return max(0, sum([space.saved_bytes(as_if_cold) for space in self._node.spaces()]) - self._reserve_bytes())

    def tick(self) -> None:
        """Begins to pack if the node has enough keys, and starts the job if any have to rest."""
        spaces, looked = self._node.spaces(), (self._version(), self._config.unpacked_keys)
        if looked != self._looked and sum([space.key_count() for space in spaces]) > self._config.unpacked_keys:
            self._begin()
        self._changed_ms = self._changed_ms if looked == self._looked else self._clock.steady_ms
        self._looked = looked
        if self._clock.steady_ms >= self._counted[0] + GROWTH_MS:
            self._measure_growth(sum([space.key_count() for space in spaces]))
        self._save_dictionaries()
        self._request_audits()
        if self._job is None and self._step():
            self._job = self._node.jobs.start("packing", self._steps(), lambda: self._debt)

    def _measure_growth(self, key_count: int) -> None:
        """Decides whether new keys go straight into pages. With cold values, `may_rest` has to see each one."""
        now_ms, (then_ms, count_before), config = self._clock.steady_ms, self._counted, self._config
        is_growing = (key_count - count_before) * FRESH_MS >= config.unpacked_keys // FRESH_SHARE * (now_ms - then_ms)
        takes_new = (is_growing or self._was_full) and not config.cold_values
        for _, resting in self._packing():
            self._drains |= takes_new and not resting.takes_new
            resting.takes_new = takes_new
        self._counted, self._was_full = (now_ms, key_count), False

    def _save_dictionaries(self) -> None:
        """Requests a checkpoint for a new dictionary under `maxmemory`: with another, keys might not fit at a start."""
        found = {checksum for space in self._node.spaces() for checksum in space.dictionary_checksums()}
        has_new, self._dictionaries = not found <= (self._dictionaries or found), found
        if has_new and self._config.maxmemory_bytes and self._node.durability is not Durability.MEMORY:
            self._node.keepers.request()

    def _request_audits(self) -> None:
        """Has the dictionaries whose time has come checked for parts of deleted values."""
        now_ms = self._clock.steady_ms
        for _, each in self._packing():
            if each.audited_ms == 0 or now_ms >= each.audited_ms + AUDIT_MS + each.table.count // AUDITED_KEYS_PER_MS:
                each.request_audit()
                each.audited_ms = max(1, now_ms)

    def _begin(self) -> None:
        for space in self._node.spaces():
            space.begin_packing()

    def pack_all(self) -> None:
        """Packs every key that can rest, unless that would hold up the turn for long."""
        self._begin()
        until = monotonic() + SLICE_SECONDS_MAX
        while self._step() and monotonic() < until:
            continue

    def _steps(self) -> Steps:
        while self._step():
            yield None
        for database, _ in self._packing() if self._has_packed_fresh else ():
            yield from database.shrink()
        self._job, self._has_packed_fresh = None, False

    def _is_idle(self) -> bool:
        return self._version() == self._looked[0] and self._clock.steady_ms >= self._changed_ms + IDLE_MS

    def _step(self) -> bool:
        """Works on a dictionary, and packs some keys. Returns whether there was work."""
        packing = self._packing()
        has_tended = any(resting.tend() for _, resting in packing)
        return (bool(packing) and self._pack_some(packing)) or has_tended

    def _pack_some(self, packing: list[tuple[Database, RestingKeys]]) -> bool:
        """Packs some keys if too many are awake. Returns whether there was work."""
        config = self._config
        fresh_count = sum([each.fresh_count for _, each in packing])
        excess = fresh_count + sum([each.woken_count for _, each in packing]) - config.unpacked_keys
        fresh_excess = fresh_count - config.unpacked_keys // FRESH_SHARE
        excess_bytes = sum([each.woken_bytes for _, each in packing]) - self._reserve_bytes()
        self._debt = min(DEBT_MAX, max(0, excess, fresh_excess) / DEBT_KEYS)
        if config.maxmemory_bytes and excess_bytes > 0:
            self._debt = min(DEBT_MAX, max(self._debt, 8 * excess_bytes / max(1, self._reserve_bytes())))
            self._rest(max(packing, key=lambda pair: pair[1].woken_bytes)[0], STEP_KEYS, is_fresh=False)
            return True
        database, resting = max(packing, key=lambda pair: pair[1].fresh_count)
        if resting.fresh_count > 0 and (self._drains or self._is_idle()):
            self._has_packed_fresh |= resting.fresh_count > SHRINK_KEYS
            self._rest(database, STEP_KEYS, is_fresh=True)
            return True
        if fresh_excess > 0:
            self._rest(database, min(fresh_excess, STEP_KEYS), is_fresh=True)
            return True
        if excess > 0:
            database = max(packing, key=lambda pair: pair[1].woken_count)[0]
            self._rest(database, min(excess, STEP_KEYS), is_fresh=False)
            return True
        has_offered = any(database.offer_more(4 * STEP_KEYS) for database, _ in packing)
        self._drains &= has_offered
        return has_offered

    def _rest(self, database: Database, count: int, *, is_fresh: bool) -> None:
        database.rest(count, self._clock.now_ms, is_fresh, self._config)

    def relieve(self, excess_bytes: int, seconds: float, least_keys: int) -> bool:
        """Packs keys that have never rested, until the count has fallen by some bytes or the time is over.

        The time limit applies only once `least_keys` keys are packed.

        Returns: whether more such keys are left.
        """
        if self._config.maxmemory_bytes <= self._reserve_bytes():
            return False  # the data that fits saves less than the reserve
        self._begin()
        self._was_full = True
        wanted, until, packing = self.deducted_bytes() + excess_bytes, monotonic() + seconds, self._packing()
        for database, resting in packing:
            while resting.fresh_count > 0 or database.offer_more(STEP_KEYS) or resting.awaits_compression():
                if resting.awaits_compression():
                    resting.tend()
                self._rest(database, STEP_KEYS, is_fresh=True)
                least_keys -= STEP_KEYS
                if self.deducted_bytes() >= wanted or (least_keys <= 0 and monotonic() > until):
                    return any(each.has_unpacked() or each.awaits_compression() for _, each in packing)
        return False
