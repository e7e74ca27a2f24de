"""A time series: samples in the order of their timestamps, as two arrays of 8 bytes each.

It may be the source of *compactions*, other series that get one sample for each bucket of time of this one. A `Rule`
of the source says how, and has the state of its open bucket; the compaction names its source. Both are names of keys,
which may hold something else by now: a rule counts only while the other side agrees
(`makoredis.commands.time_series.rules`).

Samples beyond the retention are hidden from those who read, and removed when there are many.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, Self

from makoredis.base.record import Wire, field
from makoredis.data.aggregation import AGGREGATIONS, Aggregation, State
from makoredis.data.rdb_io.gorilla import decompress
from makoredis.data.values.module import ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

CHUNK_BYTES: Final = 4096
SAMPLE_BYTES: Final = 16
_SAMPLES_PER_CHUNK: Final = CHUNK_BYTES // SAMPLE_BYTES
_SAMPLES_PER_ELEMENT: Final = 16
"""So many are encoded in the time of another value's element."""
_UNCOMPRESSED, _COMPRESSED = 1, 2
_INT64_MAX: Final = (1 << 63) - 1
_POLICY_MAX: Final = 6
_SAMPLES_MAX: Final = 1 << 26
"""Of a compressed series that is read. A few bits may announce a sample."""

# Versions of the form, by what they brought.
_VERSION_ENCODING, _VERSION_CHUNKS, _VERSION_POLICY, _VERSION_OVERFLOW = 1, 2, 3, 4
_VERSION_ALIGNMENT, _VERSION_LAST, _VERSION_IGNORE, _VERSION_NAN = 6, 7, 8, 9


class Settings(Wire):
    """What TS.CREATE and TS.ALTER set."""

    retention_ms: int = 0
    """0 = for ever."""
    chunk_bytes: int = CHUNK_BYTES
    """Only shown."""
    is_compressed: bool = True
    """Only shown."""
    duplicate_policy: int = 0
    """A place in `makoredis.commands.time_series.options.POLICIES`."""
    ignore_ms: int = 0
    ignore_difference: float = 0.0
    """With policy LAST a sample is ignored that is so near to the last one, in time and in value."""
    labels: list[tuple[bytes, bytes]] = field(default_factory=list)


class Rule(Wire):
    """How a compaction is made."""

    destination: bytes
    aggregation: int
    """A key of `AGGREGATIONS`."""
    bucket_ms: int
    alignment_ms: int = 0
    """A time at which a bucket begins."""
    bucket: int = -1
    """Where the open bucket begins; -1: none is open, as no sample has come since."""
    state: State = ()
    """Of the open bucket."""


class TimeSeries(ModuleValue):
    """Samples, settings, and ties to other series."""

    __slots__ = ("key", "rules", "settings", "source", "timestamps", "values")

    name = b"TSDB-TYPE"
    version = _VERSION_IGNORE
    """That of Redis 8.0, so that all later ones read it, too."""

    def __init__(self, key: bytes = b"", settings: Settings | None = None) -> None:
        self.key = key
        """Its own name, which the module wants to read in RDB files."""
        self.settings = settings or Settings()
        self.timestamps = array("Q")
        self.values = array("d")
        self.source: bytes | None = None
        """The series that it is a compaction of."""
        self.rules: list[Rule] = []

    def __len__(self) -> int:
        others = len(self.settings.labels) + len(self.rules)
        return 1 + others + len(self.timestamps) // _SAMPLES_PER_ELEMENT

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TimeSeries) and all(
            getattr(self, name) == getattr(other, name) for name in self.__slots__
        )

    __hash__ = None  # type: ignore[assignment]  # mutable

    def memory_bytes(self) -> int:
        names = sum(len(label) + len(value) + 170 for label, value in self.settings.labels)
        return 500 + SAMPLE_BYTES * len(self.timestamps) + names + 300 * len(self.rules)

    # -- looking

    @property
    def last_timestamp(self) -> int:
        """0 without samples."""
        return self.timestamps[-1] if self.timestamps else 0

    @property
    def last_value(self) -> float:
        """0 without samples."""
        return self.values[-1] if self.values else 0.0

    def first_kept(self) -> int:
        """The place of the first sample that is not beyond the retention."""
        retention_ms, last = self.settings.retention_ms, self.last_timestamp
        return bisect_left(self.timestamps, last - retention_ms) if 0 < retention_ms < last else 0

    def places(self, first: int, last: int) -> tuple[int, int]:
        """Where the samples are from one timestamp to another, as a range of places."""
        start = max(bisect_left(self.timestamps, first), self.first_kept())
        return start, max(bisect_right(self.timestamps, last), start)

    # -- the binary form

    def save(self, writer: "ModuleWriter") -> None:
        for _ in self.save_in_steps(writer):
            continue

    def save_in_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        """Writes chunks without compression, whatever the settings say; the module then has the series so, too."""
        settings = self.settings
        writer.string(self.key)
        writer.unsigned(settings.retention_ms)
        writer.unsigned(settings.chunk_bytes)
        writer.unsigned(_UNCOMPRESSED | (_COMPRESSED if settings.is_compressed else 0))
        writer.unsigned(self.last_timestamp)
        writer.double(self.last_value)
        writer.unsigned(len(self.timestamps))
        writer.unsigned(settings.duplicate_policy)
        writer.unsigned(self.source is not None)
        if self.source is not None:
            writer.string(self.source)
        writer.unsigned(settings.ignore_ms)
        writer.double(settings.ignore_difference)
        writer.unsigned(len(settings.labels))
        for pair in settings.labels:
            writer.string(pair[0])
            writer.string(pair[1])
        writer.unsigned(len(self.rules))
        for rule in self.rules:
            _save_rule(writer, rule)
        return _save_samples(writer, self.timestamps[:], self.values[:])

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        if version > _VERSION_NAN:
            raise reader.reader.fail("a time series of a later version")
        series = cls(reader.string())
        retention_ms, chunk_bytes = _number(reader), _number(reader)
        if version < _VERSION_CHUNKS:
            chunk_bytes *= SAMPLE_BYTES
        encoding = reader.unsigned() if version >= _VERSION_ENCODING else _UNCOMPRESSED
        policy = 0
        if version >= _VERSION_CHUNKS:
            for read in (reader.unsigned, reader.double, reader.unsigned):
                read()  # the last sample, and how many there are
            policy = _number(reader, _POLICY_MAX) if version >= _VERSION_POLICY else 0
            if reader.unsigned():
                series.source = reader.string()
        has_ignore = version >= _VERSION_IGNORE
        ignore_ms, ignore_difference = (_number(reader), reader.double()) if has_ignore else (0, 0.0)
        labels = [(reader.string(), reader.string()) for _ in range(reader.unsigned())]
        is_compressed = encoding != _UNCOMPRESSED
        series.settings = Settings(
            retention_ms, chunk_bytes, is_compressed, policy, ignore_ms, ignore_difference, labels
        )
        series.rules = [_load_rule(reader, version) for _ in range(reader.unsigned())]
        if version < _VERSION_CHUNKS:
            for _ in range(reader.unsigned()):
                series.timestamps.append(reader.unsigned())
                series.values.append(reader.double())
        else:
            series._load_chunks(reader, is_compressed=not encoding & _UNCOMPRESSED)
        if array("Q", sorted(series.timestamps)) != series.timestamps or series.last_timestamp > _INT64_MAX:
            raise reader.reader.fail("samples out of order")
        if chunk_bytes < SAMPLE_BYTES:
            raise reader.reader.fail("chunks without room for a sample")
        return series

    def _load_chunks(self, reader: "ModuleReader", *, is_compressed: bool) -> None:
        values = array("Q")
        for _ in range(reader.unsigned()):
            if is_compressed:
                timestamps, more = _load_compressed(reader, _SAMPLES_MAX - len(values))
            else:
                reader.unsigned()  # the first timestamp
                count, size, content = reader.unsigned(), reader.unsigned(), reader.string()
                if size != len(content) or count * SAMPLE_BYTES > size:
                    raise reader.reader.fail("a chunk of another size")
                samples = array("Q", content[: count * SAMPLE_BYTES])
                timestamps, more = samples[::2], samples[1::2]
            self.timestamps += timestamps
            values += more
        self.values = array("d", values.tobytes())


def _number(reader: "ModuleReader", highest: int = _INT64_MAX) -> int:
    """An integer that clients can be told."""
    number = reader.unsigned()
    if number > highest:
        raise reader.reader.fail("a number out of range")
    return number


def _load_compressed(reader: "ModuleReader", samples_max: int) -> tuple["array[int]", "array[int]"]:
    size, count, _bits, first_value, first_timestamp = (reader.unsigned() for _ in range(5))
    for _ in range(5):
        reader.unsigned()  # where the module would go on writing
    data = reader.string()
    if size != len(data) or size % 8:
        raise reader.reader.fail("a chunk of another size")
    if count > samples_max:
        raise reader.reader.fail(f"a compressed time series of more than {_SAMPLES_MAX} samples")
    return decompress(data, count, first_timestamp, first_value)


def _save_samples(writer: "ModuleWriter", timestamps: "array[int]", values: "array[float]") -> Iterator[None]:
    starts = range(0, max(len(timestamps), 1), _SAMPLES_PER_CHUNK)  # the module wants to have a chunk, if an empty one
    writer.unsigned(len(starts))
    for start in starts:
        own = timestamps[start : start + _SAMPLES_PER_CHUNK]
        chunk = array("Q", bytes(SAMPLE_BYTES * max(len(own), 1)))
        if own:
            chunk[::2], chunk[1::2] = own, array("Q", values[start : start + len(own)].tobytes())
        writer.unsigned(chunk[0])
        writer.unsigned(len(own))
        writer.unsigned(len(chunk) * chunk.itemsize)
        writer.string(chunk.tobytes())
        yield


def _save_rule(writer: "ModuleWriter", rule: Rule) -> None:
    writer.string(rule.destination)
    writer.unsigned(rule.bucket_ms)
    writer.unsigned(rule.alignment_ms)
    writer.unsigned(rule.aggregation)
    writer.unsigned(rule.bucket % (1 << 64))
    aggregation = AGGREGATIONS[rule.aggregation]
    for kind, number in zip(aggregation.form, rule.state or aggregation.initial):
        if kind == "d":
            writer.double(number)
        else:
            writer.unsigned(int(number))


def _load_rule(reader: "ModuleReader", version: int) -> Rule:
    destination, bucket_ms = reader.string(), _number(reader)
    alignment_ms = _number(reader) if version >= _VERSION_ALIGNMENT else 0
    number, bucket = reader.unsigned(), reader.unsigned()
    has_samples = reader.unsigned() if version >= _VERSION_NAN else True
    aggregation = AGGREGATIONS.get(number)
    if aggregation is None or not bucket_ms:
        raise reader.reader.fail("a compaction of an unknown kind")
    form = _form(aggregation, version)
    numbers = [reader.double() if kind == "d" else float(reader.unsigned()) for kind in form]
    if form == "dd" and version < _VERSION_ALIGNMENT and aggregation.form == form:
        reader.string()  # what is said there means nothing any more
    state = (*numbers, *aggregation.initial[len(numbers) :])[: len(aggregation.initial)]
    if bucket > _INT64_MAX or not has_samples:
        return Rule(destination, number, bucket_ms, alignment_ms)
    return Rule(destination, number, bucket_ms, alignment_ms, bucket, state)


def _form(aggregation: Aggregation, version: int) -> str:
    """That of the state, as it was in a version."""
    form = aggregation.form
    if aggregation.name == b"AVG" and version < _VERSION_OVERFLOW:
        return "dd"
    if aggregation.name == b"FIRST" and version < _VERSION_POLICY:
        return "d"
    return "du" if form == "d" and _VERSION_POLICY <= version < _VERSION_LAST else form
