"""One shard on a disk that writes when the test says so, and can be cut off at any moment.

The model is simple: after a crash the keyspace must be exactly what it was after the last entry that reached the disk.
`World` remembers the state after every entry it proposed, and compares.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from sortedcontainers import SortedDict

from makoredis.base.errors import ClientError
from makoredis.base.ids import SLOT_COUNT, NodeId, ShardId
from makoredis.base.levels import LEVEL_MAX
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.group.replica import Roster, ShardReplica
from makoredis.cluster.jobs import Slice
from makoredis.cluster.log.log_owner import Host, Written
from makoredis.cluster.stored.loading import leftovers, load_replica
from makoredis.commands.registry import WouldBlock, load
from makoredis.consensus.core import CoreConfig
from makoredis.consensus.raft import Raft
from makoredis.consensus.types import Configuration, Entry, HardState
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Database, Keyspace
from makoredis.storage.directory import Identity
from makoredis.storage.engine import Ops, ops_size
from makoredis.storage.layout import FORMAT_VERSION
from makoredis.storage.log import load_hard_states, load_log
from makoredis.storage.state import StateTable
from makoredis.txn.follower import Snapshot
from makoredis.txn.watermark.tracker import Knowledge

SHARD = ShardId(1)
DATABASES = 3
NOW_MS = 1_700_000_000_000
COMMANDS = load()
NEVER = 1 << 60
"""A length of the log at which no checkpoint is due."""


class MemoryEngine:
    """An ordered store in memory; what is in it is on the disk."""

    place = "memory"

    def __init__(self, rows: dict[bytes, bytes] | None = None) -> None:
        self.rows: SortedDict = SortedDict(rows or {})

    def get(self, key: bytes) -> bytes | None:
        return self.rows.get(key)

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        for key in list(self.rows.irange(start, stop, inclusive=(True, False))):
            if key in self.rows:
                yield key, self.rows[key]

    def key_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[list[bytes]]:
        keys = [key for key, _ in self.scan(start, stop)]
        return (keys[at : at + count] for at in range(0, len(keys), count))

    def write(self, ops: Ops) -> None:
        for key, value in ops:
            if value is None:
                self.rows.pop(key, None)
            else:
                self.rows[key] = value


@dataclass
class FakeStore:
    """The part of a store that a checkpointer looks at."""

    engine: MemoryEngine
    is_open: bool = True
    identity = Identity(FORMAT_VERSION, "test", NodeId(1), 0, level=LEVEL_MAX)


def write_no_blocks(monkeypatch):
    """Gives every key a row of its own, as in the metadata group and in the checkpoints of releases before 0.6.0."""
    monkeypatch.setattr(ShardCheckpointer, "_has_blocks", lambda self: False)


class FakeDisk:
    """Takes submissions, writes them in order when told to."""

    def __init__(self, engine: MemoryEngine) -> None:
        self.engine = engine
        self.queue: deque[tuple[Ops, Written]] = deque()
        self.written = 0
        """Submissions since the start."""

    @property
    def queued_bytes(self) -> int:
        return sum(ops_size(ops) for ops, _ in self.queue)

    def submit(self, ops: Ops, token: Written) -> None:
        self.queue.append((ops, token))

    def write(self, ops: Ops, token: Written) -> bool:
        self.submit(ops, token)
        return False

    def write_one(self) -> Written:
        ops, token = self.queue.popleft()
        self.engine.write(ops)
        self.written += 1
        return token


class World:
    """A shard that runs commands, writes checkpoints, crashes and starts again."""

    def __init__(self, *, is_durable: bool = True) -> None:
        self.is_durable = is_durable
        self.engine = MemoryEngine()
        self.history: dict[int, Any] = {}
        """By log index, the state after that entry."""
        self.starts = 0
        self.start()

    # -- start and crash

    def start(self) -> None:
        """Starts from what is on the disk, and brings the start itself to the disk."""
        self.starts += 1
        engine = self.engine
        self.disk = FakeDisk(engine)
        self.space = Keyspace(DATABASES)
        table, knowledge = StateTable(engine, SHARD), Knowledge([SHARD])
        self.snapshot = Snapshot([load_replica(engine, table, self.space, knowledge, lambda text: None)], knowledge)
        for ops in leftovers(engine, table):
            engine.write(ops)
        loaded = load_log(engine, SHARD)
        engine.write(loaded.sweep_ops)
        self.found_index = max(loaded.log.last_index, table.checkpoint.index)
        self.history = {index: state for index, state in self.history.items() if index <= self.found_index}
        core = self._core(table, loaded.entries)
        self.replica = ShardReplica(
            SHARD, core, loaded.log, self.disk, _unused, Host(), Roster(_unused), self.snapshot, _unused, Random(1)
        )
        self.replica.is_volatile = not self.is_durable
        self.replica.applied_index = table.checkpoint.index
        self.checkpointer = ShardCheckpointer(self.replica, FakeStore(engine), table)  # type: ignore[arg-type]
        self.checkpointer.slice.until = -1.0  # one step per call
        core.campaign()
        self.end_turn()
        self.write_disk()
        assert self.replica.is_serving()

    def _core(self, table: StateTable, entries: Sequence[Entry]) -> Raft:
        hard_state = load_hard_states(self.engine).get(SHARD, HardState())
        config = CoreConfig(NodeId(1), Configuration(voters=(NodeId(1),)))
        return Raft(config, Random(self.starts), hard_state, entries, table.checkpoint.metadata)

    def crash(self) -> None:
        """Whatever is not on the disk is gone."""
        self.start()
        if self.is_durable:
            self.check()

    def check(self) -> None:
        """The state after the last start is that after the last entry found."""
        known = [index for index in self.history if index <= self.found_index]
        expected = self.history[max(known)] if known else state_of(Keyspace(DATABASES))
        assert state_of(self.space) == expected, f"as of entry {self.found_index}"
        for database in self.space.by_id:
            keys = list(keys_of(database))
            assert database.size == len(keys)
            assert set(dict(database.deadlines())) <= set(keys)

    # -- running

    def run(self, *requests: str, database: int = 0) -> list[Any]:
        """A transaction of these requests. Errors are replies."""
        in_place = self.replica.participant.in_place
        access = in_place.access
        access.now_ms = NOW_MS
        access.select(database)
        replies = []
        for request in requests:
            argv = request.encode().split()
            command = COMMANDS[argv[0].decode().upper()]
            try:
                replies.append(command.handler(access, *argv[1:]))
            except ClientError as error:
                replies.append(error)
            assert not isinstance(replies[-1], WouldBlock)
        if access.effects:
            in_place.commit([(effect.db, effect.key) for effect in access.effects if effect.key is not None])
        return replies

    def end_turn(self) -> None:
        """What was run since the last entry becomes the next one, unless the last is still being written."""
        replica = self.replica
        while True:
            replica.perform()
            replica.follow()
            if not replica.propose():
                break
            self.history[replica.core.status().last_index] = state_of(self.space)
        self.snapshot.advance()

    def do(self, *requests: str, database: int = 0) -> None:
        """One transaction in a turn of its own."""
        self.run(*requests, database=database)
        self.end_turn()

    def write_disk(self, count: int = 1_000_000) -> None:
        """The disk finishes up to this many submissions; the shard hears of each."""
        while self.disk.queue and count > 0:
            self.disk.write_one().written()
            self.end_turn()
            count -= 1

    # -- checkpoints

    def begin(self) -> None:
        """Begins a checkpoint unless one is under way, or what is committed is in the last one."""
        if not self.checkpointer.is_running:
            self.checkpointer.request()
            self.checkpointer.tick(NEVER)

    def is_busy(self) -> bool:
        return self.checkpointer.is_running or self.checkpointer.is_requested

    def capture(self, steps: int = 1) -> None:
        """Captures so many keys, or pieces of a long value."""
        for _ in range(steps):
            if self.is_busy():
                self.checkpointer.clean()
                self.checkpointer.tick(NEVER)
                self.end_turn()

    def checkpoint(self) -> None:
        """A whole checkpoint, on the disk at the end, with all that it makes superfluous deleted."""
        self.begin()
        while self.is_busy():
            self.capture()
            self.write_disk()
        self.clean_up()

    def clean_up(self) -> None:
        self.checkpointer.cleaner.clean_up(Slice())
        self.write_disk()


def state_of(space: Keyspace) -> Any:
    """Everything that a start has to find again."""
    databases = [
        {key: (encode_value(database.get(key)), database.deadline(key)) for key in keys_of(database)}
        for database in space.by_id
    ]
    return databases, [database.id for database in space.databases], dict(space.libraries)


def keys_of(database: Database) -> Iterator[bytes]:
    """All keys, without a look at 16384 slots."""
    slot = database.first_slot_used(0)
    while slot < SLOT_COUNT:
        yield from database.slot_keys(slot)
        slot = database.first_slot_used(slot + 1)


def _unused(*arguments: object) -> Any:
    raise AssertionError("there are no peers, and everything runs in place")
