"""Divides a node's memory into accounts. Each has its own relief, and only that of the keys costs a key.

| account | holds | when it is too large |
|---|---|---|
| values | values in memory that may go cold | the least recently used are dropped (`cold_values`) |
| keys | keys, indexes and all other values | keys are evicted, or writes refused (`eviction`) |
| log | the logs, and records of past writes | a checkpoint; writers wait (`cluster.log.budget`) |
| storage | the disk queue, LevelDB's buffers | a flush; requests stay in their sockets |
| clients | requests, replies, tracked keys | the client is not read, or is closed (`clients`) |
| in_flight | messages between nodes, values sent ahead | the sender waits, or the value is forgotten |
| scripts | the Lua state | garbage collection; the script fails |

The keyspace counts the first two, and the holders count the others. No account is a remainder.
"""

from makoredis.cluster.node import Node
from makoredis.commands.lua.interpreter import Interpreter
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.sessions.clients import ClientTable

TRACKED_KEY_BYTES = 400
TRACKED_ITEM_BYTES = 130
REPLY_BYTES = 250
"""What the deduplication table takes for a session, beside its reply."""


class MemoryAccounts:
    """Of one node."""

    def __init__(self, node: Node, clients: ClientTable, tracking: TrackingTable, interpreter: Interpreter) -> None:
        self._node = node
        self._clients = clients
        self._tracking = tracking
        self._interpreter = interpreter

    def release_arguments(self) -> None:
        """Between turns only the name of a client's last command is needed."""
        for session in self._clients.by_id.values():
            if session.wait.reason is None:
                session.forget_arguments()

    def buffers(self, client_bytes: int) -> dict[str, int]:
        """Returns all accounts but the data's and the interpreter's. Takes what the sessions hold from the census."""
        node = self._node
        tracked = TRACKED_KEY_BYTES * len(self._tracking.keys) + TRACKED_ITEM_BYTES * self._tracking.item_count
        return {
            "log": node.keepers.history_bytes() + self._kept_reply_bytes(),
            "storage": node.disk.queued_bytes + (node.store.engine.memory_bytes() if node.store.is_open else 0),
            "clients": client_bytes + tracked,
            "in_flight": node.long_values.transport_bytes(),
            "scripts": self._interpreter.allocated_bytes(),
        }

    def _kept_reply_bytes(self) -> int:
        tables = [each.state().requests for each in self._node.keepers.checkpointers()]
        replies = [reply for table in tables for latest in table.latest.values() for _, reply in latest.values()]
        return REPLY_BYTES * len(replies) + sum(map(len, filter(None, replies)))
