"""Effects on time series."""

from array import array
from bisect import bisect_left

from makoredis.base.record import Wire
from makoredis.data.aggregation import State
from makoredis.data.effects.base import Forget, Undo
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.time_series import Rule, Settings, TimeSeries


def _series(space: Keyspace, db: int, key: bytes) -> TimeSeries:
    value = space.by_id[db].edit(key)
    assert isinstance(value, TimeSeries)
    return value


class TimeSeriesSet(Wire, tag=110):
    """Sets what TS.CREATE and TS.ALTER do; creates the series."""

    db: int
    key: bytes
    settings: Settings

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        value = database.edit(self.key)
        if value is None:
            database.put(self.key, TimeSeries(self.key, self.settings))
            return Forget(self.db, self.key)
        assert isinstance(value, TimeSeries)
        undo = TimeSeriesSet(self.db, self.key, value.settings)
        value.settings = self.settings
        database.tally.relabel(self.key, self.settings.labels)
        return undo


class TimeSeriesPut(Wire, tag=111):
    """Sets the value at a timestamp."""

    db: int
    key: bytes
    timestamp: int
    value: float

    def apply(self, space: Keyspace) -> Undo:
        series = _series(space, self.db, self.key)
        timestamps, values = series.timestamps, series.values
        place = len(timestamps)
        if place and self.timestamp <= timestamps[-1]:
            place = bisect_left(timestamps, self.timestamp)
            if timestamps[place] == self.timestamp:
                undo = TimeSeriesPut(self.db, self.key, self.timestamp, values[place])
                values[place] = self.value
                return undo
        timestamps.insert(place, self.timestamp)
        values.insert(place, self.value)
        return TimeSeriesRemove(self.db, self.key, place, place + 1)


class TimeSeriesRemove(Wire, tag=112):
    """Removes the samples at the places `start` ≤ place < `stop`, all of which are there."""

    db: int
    key: bytes
    start: int
    stop: int

    def apply(self, space: Keyspace) -> Undo:
        series = _series(space, self.db, self.key)
        removed = slice(self.start, self.stop)
        undo = _PutBackSamples(self.db, self.key, self.start, series.timestamps[removed], series.values[removed])
        del series.timestamps[removed]
        del series.values[removed]
        return undo


class TimeSeriesTie(Wire, tag=113):
    """Sets a series' own name, that of the series it is a compaction of, and its rules."""

    db: int
    key: bytes
    name: bytes
    source: bytes | None
    rules: list[Rule]

    def apply(self, space: Keyspace) -> Undo:
        series = _series(space, self.db, self.key)
        undo = TimeSeriesTie(self.db, self.key, series.key, series.source, series.rules)
        series.key, series.source, series.rules = self.name, self.source, list(self.rules)
        return undo


class TimeSeriesAdvance(Wire, tag=114):
    """Sets the open bucket of the rule at a place."""

    db: int
    key: bytes
    place: int
    bucket: int
    state: State

    def apply(self, space: Keyspace) -> Undo:
        rules = _series(space, self.db, self.key).rules
        rule = rules[self.place]
        undo = TimeSeriesAdvance(self.db, self.key, self.place, rule.bucket, rule.state)
        rules[self.place] = Rule(
            rule.destination, rule.aggregation, rule.bucket_ms, rule.alignment_ms, self.bucket, self.state
        )
        return undo


class _PutBackSamples(Wire):
    """Inverse of removing samples. Never encoded."""

    db: int
    key: bytes
    start: int
    timestamps: "array[int]"
    values: "array[float]"

    def apply(self, space: Keyspace) -> None:
        series = _series(space, self.db, self.key)
        series.timestamps[self.start : self.start] = self.timestamps
        series.values[self.start : self.start] = self.values
