"""Takes a follower's keys as they are at given timestamps, while it goes on applying its log (docs/adr/0143).

A key's writes are applied in timestamp order. So the key is as of a timestamp just before its first write above it,
or else at any moment after the replica has passed that timestamp.
"""

from collections.abc import Iterator
from contextlib import suppress

from makoredis.data.digest import Terms, key_terms
from makoredis.data.keyspace import Database
from makoredis.data.moves import Name
from makoredis.data.run_digest import SmallKeys, term_of
from makoredis.data.slot_table import position_of
from makoredis.txn.entries import TransactionRecord
from makoredis.txn.replica.replica import Replica


class Sample:
    """One key at one timestamp."""

    def __init__(self, name: Name, ts: int) -> None:
        self.name = name
        self.ts = ts
        self.terms: Terms | None = None
        """None until it is taken, and if its value could not be read."""


class RunSample:
    """The small keys of a run at one timestamp (`data.run_digest`)."""

    def __init__(self, db: int, first: int, last: int, apart: list[bytes], ts: int) -> None:
        self.db = db
        self.first = first
        self.last = last
        self.ts = ts
        self.taken = set(apart)
        """The keys that are in `total` already, or do not belong there."""
        self.total = 0
        self.is_known = True

    def take(self, database: Database, key: bytes) -> None:
        """Adds one key as it is now, unless that has been done."""
        if self.is_known and key not in self.taken:
            self.taken.add(key)
            try:
                self.total += term_of(database, key)
            except Exception:  # noqa: BLE001 - the run is compared by name then
                self.is_known = False


class Sampler:
    """The samples of one replica that are not taken yet. It takes none before `attach`."""

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self.waiting: dict[Name, list[Sample]] = {}
        self.runs: dict[RunSample, None] = {}
        self._bounds = (0, -1)
        """No run that waits has a position outside these."""

    def attach(self) -> None:
        """Has the replica show this sampler each transaction before it takes effect."""
        self.replica.before_apply = self.before_apply

    def add(self, keys: list[tuple[int, bytes, int]]) -> list[Sample] | None:
        """Returns a sample for each database, key and timestamp; None if the replica may be past one of them."""
        replica = self.replica
        if not all(ts >= replica.rows_ts and replica.shows(db, key, ts) for db, key, ts in keys):
            return None
        samples = [Sample((db, key), ts) for db, key, ts in keys]
        for sample in samples:
            self.waiting.setdefault(sample.name, []).append(sample)
        return samples

    def add_runs(self, runs: list[RunSample]) -> bool:
        """Returns False if the replica may be past their timestamp."""
        replica, ts = self.replica, runs[0].ts
        if ts < replica.rows_ts or (replica.ts > ts and replica.written.latest() > ts):
            return False
        self.runs.update(dict.fromkeys(runs))
        self._bounds = min(run.first for run in self.runs), max(run.last for run in self.runs)
        return True

    def run_steps(self, run: RunSample) -> Iterator[None]:
        """Adds the keys that no write has overtaken. The replica has to have passed the run's timestamp."""
        while run.is_known and run.first <= run.last:
            database = self.replica.space.by_id[run.db]
            small = SmallKeys(database, run.first, run.last, run.taken)
            if not small.others:
                run.total, run.first = run.total + small.total, small.last + 1
            for key in small.others:  # a cold value takes a read, and the next round leaves it out
                run.take(database, key)
                yield
            yield

    def has_passed(self, ts: int) -> bool:
        """Returns whether the replica has applied every transaction up to a timestamp."""
        return self.replica.ts >= ts and not self.replica.has_stragglers

    def before_apply(self, record: TransactionRecord) -> None:
        """Takes the samples that a transaction is about to overtake."""
        for effect in record.effects:
            key = effect.key
            for name in list(self.waiting) if key is None else ((effect.db, key),):
                for sample in [each for each in self.waiting.get(name, ()) if each.ts < record.ts]:
                    self.take(sample)
            if self.runs:
                self._overtake_runs(effect.db, key, record.ts)

    def _overtake_runs(self, db: int, key: bytes | None, ts: int) -> None:
        position = 0 if key is None else position_of(key)
        if key is not None and not self._bounds[0] <= position <= self._bounds[1]:
            return
        for run in self.runs:
            if run.ts < ts and key is None:
                run.is_known = False
            elif run.ts < ts and key is not None and run.db == db and run.first <= position <= run.last:
                run.take(self.replica.space.by_id[db], key)

    def take(self, sample: Sample) -> None:
        """Takes a sample now, unless that has been done."""
        if self.discard(sample):
            with suppress(Exception):  # this runs while the log is applied, and a check must not end the node
                sample.terms = key_terms(self.replica.space, *sample.name)

    def discard(self, sample: Sample) -> bool:
        """Stops waiting for a sample. Returns whether it was still to be taken."""
        others = self.waiting.get(sample.name, [])
        if sample not in others:
            return False
        others.remove(sample)
        if not others:
            del self.waiting[sample.name]
        return True
