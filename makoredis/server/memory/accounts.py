"""Divides a node's memory into accounts. Each has its own relief, and only that of the keys costs a key.

| account | holds | when it is too large |
|---|---|---|
| values | values in memory that may go cold | the least recently used are dropped (`cold_values`) |
| keys | keys, indexes and all other values | keys are evicted, or writes refused (`eviction`) |
| log | the logs, and records of past writes | a checkpoint; writers wait (`cluster.state.budget`) |
| storage | the disk queue, LevelDB's buffers | a flush; requests stay in their sockets |
| clients | requests, replies, tracked keys | the client is not read, or is closed (`clients`) |
| in_flight | messages between nodes, values sent ahead | the sender waits, or the value is forgotten |
| scripts | the Lua state | garbage collection; the script fails |

The allocator gives the total, the holders give all accounts but the first two, and the rest is the *data*. A sample
divides that into those two.
"""

from makoredis.base.record import record
from makoredis.cluster.node import Node
from makoredis.commands.lua.interpreter import Interpreter
from makoredis.server.memory.clients import held_bytes
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import State, Wait

TRACKED_KEY_BYTES = 400
TRACKED_ITEM_BYTES = 130
REPLY_BYTES = 250
"""What the deduplication table takes for a session, beside its reply."""
LONG_ROW_COPIES = 3
LONG_ROW_SECONDS = 30.0
"""Under a memory limit, a checkpoint has deleted a long entry by then."""
PASSING_COPIES = 8
"""Of a long entry: message, record, value and checkpoint, the disk's batches of these, and their spare room."""
_IDLE_WAITS = (None, Wait.KEYS, Wait.PAUSE, Wait.MEMORY)


@record
class Buffers:
    """All accounts but the data's and the interpreter's, in bytes."""

    log: int
    storage: int
    clients: int
    in_flight: int
    scripts: int

    def total(self) -> int:
        return self.log + self.storage + self.clients + self.in_flight + self.scripts


class MemoryAccounts:
    """Of one node."""

    def __init__(self, node: Node, clients: ClientTable, tracking: TrackingTable, interpreter: Interpreter) -> None:
        self._node = node
        self._clients = clients
        self._tracking = tracking
        self._interpreter = interpreter
        self._long_row_bytes, self._long_row_until = 0, 0.0
        self._passing_row_bytes, self._passing_until = 0, 0.0

    def release_arguments(self) -> None:
        """Between turns only the name of a client's last command is needed. Its values may or may not be data too."""
        for session in self._clients.by_id.values():
            if len(session.last_command) > 2 and session.blocked is None:
                session.last_command = session.last_command[:2]

    def buffers(self) -> Buffers:
        node = self._node
        tracked = TRACKED_KEY_BYTES * len(self._tracking.keys) + TRACKED_ITEM_BYTES * self._tracking.item_count
        return Buffers(
            log=node.keepers.history_bytes() + self._kept_reply_bytes(),
            storage=self.storage_bytes(),
            clients=held_bytes(self._clients.by_id.values()) + tracked,
            in_flight=node.long_values.transport_bytes(),
            scripts=self._interpreter.allocated_bytes(),
        )

    def storage_bytes(self) -> int:
        node = self._node
        return node.disk.queued_bytes + (node.store.engine.memory_bytes() if node.store.is_open else 0)

    def table_buffer_bytes(self) -> int:
        """At most what LevelDB takes to write a long log entry into a table, which it does not report."""
        self._note_long_row()
        store = self._node.store
        is_possible = self._long_row_bytes > 0 and store.is_open and store.engine.is_writing_table()
        return LONG_ROW_COPIES * self._long_row_bytes if is_possible else 0

    def passing_bytes_max(self, row_bytes_min: int) -> int:
        """At most what the copies of a recent long entry take that are in no account; 0 unless it is that long."""
        self._note_long_row()
        is_passing = self._passing_row_bytes > row_bytes_min and self._node.now() <= self._passing_until
        return PASSING_COPIES * self._passing_row_bytes if is_passing else 0

    def _note_long_row(self) -> None:
        now, size = self._node.now(), self._node.disk.long_row_bytes
        self._node.disk.long_row_bytes = 0
        if size or now > self._long_row_until:
            kept = self._long_row_bytes if now <= self._long_row_until else 0
            self._long_row_bytes, self._long_row_until = max(kept, size), now + LONG_ROW_SECONDS
        if size and (2 * size > self._passing_row_bytes or now > self._passing_until):
            self._passing_row_bytes, self._passing_until = size, now + LONG_ROW_SECONDS

    def is_working(self) -> bool:
        """Whether a request may be under way. Its stages hold copies of values for a moment, in no account."""
        if self._node.is_replicated and any(each.is_leader for each in self._node.shards.replicas.values()):
            return True
        sessions = self._clients.by_id.values()
        return any(each.state is not State.IDLE or each.blocked not in _IDLE_WAITS for each in sessions)

    def _kept_reply_bytes(self) -> int:
        tables = [each.state().requests for each in self._node.keepers.checkpointers()]
        replies = [reply for table in tables for latest in table.latest.values() for _, reply in latest.values()]
        return REPLY_BYTES * len(replies) + sum(map(len, filter(None, replies)))
