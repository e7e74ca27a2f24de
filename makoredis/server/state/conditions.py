"""The states of a node that refuse requests, or take them off the batched path.

A stage that changes one sets its field and calls `refresh`, so the request path reads one flag.
"""

from collections.abc import Sequence
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import ShardId
from makoredis.cluster.group.full_disk import refusal_for
from makoredis.cluster.node import Node
from makoredis.cluster.topology.members import awaited_voters, placement_of
from makoredis.commands.table import CommandRow
from makoredis.data import events
from makoredis.data.keyspace import Keyspace
from makoredis.server.config.config import Config
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.modes import Tool
from makoredis.server.sessions.session import Session
from makoredis.server.state.monitors import Monitors
from makoredis.server.state.oversize import Oversize
from makoredis.server.state.reply_limit import ReplyLimit
from makoredis.server.state.standby import READ_ONLY, StandbyRole
from makoredis.server.state.takeovers import OUTDATED_TOKEN, Takeover, copies_of, half_copy, problem_of
from makoredis.server.state.topology import live_peers
from makoredis.server.turn.clock import TurnClock

OUT_OF_MEMORY: Final = ClientError("OOM command not allowed when used memory > 'maxmemory'.")
NO_REPLICAS: Final = ClientError("NOREPLICAS Not enough good replicas to write.")
NEW_CLUSTER: Final = ClientError("NOREPLICAS This new cluster takes no write before it has had all its replicas.")

_WITHOUT_DATA: Final = (
    *("INFO", "ROLE", "TIME", "COMMAND", "CONFIG|", "ACL|", "SLOWLOG|", "LATENCY|", "SHUTDOWN", "DISCARD"),
    *("MAKO|STATUS", "MAKO|HEALTH", "MAKO|JOIN", "MAKO|HELP"),
)
"""Prefixes of the commands that a node answers while it lacks its cluster's data."""
_SHOWING_NO_KEY: Final = ("DBSIZE", "FLUSHALL", "FLUSHDB")
"""These commands run while an unfinished copy hides the keys."""
_SENDING_KEYS: Final = ("MIGRATE", "SYNC")
"""These commands read keys through a session of their own, from which none is hidden."""


class Conditions:
    """Those of one node."""

    def __init__(self, node: Node, config: Config, clock: TurnClock, monitors: Monitors) -> None:
        self.node = node
        self.config = config
        self.clock = clock
        self.monitors = monitors
        self.oversize = Oversize(node)
        self.standby = StandbyRole()
        self._copies: list[Takeover] = []
        self._hiding: Takeover | None = None
        """These are the stored records of unfinished copies, and the first one that hides the keys."""
        self.is_out_of_memory = False
        """Whether this node has reached `maxmemory`, and may evict nothing."""
        self.out_of_memory_error = OUT_OF_MEMORY
        self.reply_limit = ReplyLimit()
        self.holds_writes = False
        """Whether writes wait until a checkpoint lets values leave the memory, or a compaction returns disk space."""
        self._lacking: set[str] = set()
        self.full_shards: set[int] = set()
        """The shards with a replica on such a node."""
        self.is_busy = False
        """Whether a script has run past `busy-reply-threshold`."""
        self.paused_until_ms = 0
        """The end of CLIENT PAUSE."""
        self.notes_new = False
        self.notes_misses = False
        """Whether any node's clients want notifications of new keys, and of reads of missing keys."""
        self.replicas_min = 0
        """This is 0 unless writes may lack followers: for `min-replicas-to-write`, or in a new cluster."""
        self.is_special = False
        """Whether every command has to pass the dispatcher's checks."""

    def refresh(self) -> None:
        """To be called after any change of a condition or of the configuration."""
        wanted = self.config.data.notify_events
        self.notes_misses = bool(wanted & events.KEY_MISS)
        self.notes_new = bool(wanted & events.NEW)
        self.replicas_min = max(self.config.replicas_min, 1 if len(self.node.membership.awaiting) > 0 else 0)
        self.is_special = (
            self.is_paused()
            or self.is_out_of_memory
            or self.holds_writes
            or bool(self.full_shards)
            or self.node.full_disk.refusal is not None
            or self.node.identity.refusal is not None
            or self.lacks_replicas()
            or self.notes_misses
            or self.is_busy
            or self.config.data.is_standby
            or self._hiding is not None
            or self.oversize.is_measured()
        )

    def note_copies(self, encoded: bytes) -> None:
        """Takes the records of unfinished copies from the shared settings. `refresh` has to follow."""
        self._copies = copies_of(encoded)
        self._hiding = half_copy(self._copies)

    def copies(self) -> list[Takeover]:
        """Returns the records of all unfinished restores, imports, takeovers and standby copies."""
        own = self.standby_copy()
        return self._copies if own is None else [own, *self._copies]

    def standby_copy(self) -> Takeover | None:
        """Returns a standby's record, during its first copy and after it may have lost writes."""
        role = self.standby
        is_unfinished = role.copy is not None and (role.lacks_position or self.recoveries() > role.recoveries_max)
        return role.copy if is_unfinished else None

    def hiding_copy(self) -> Takeover | None:
        """Returns the record of an unfinished copy that hides the keys."""
        return self.standby_copy() or self._hiding

    def accepts(self, token: bytes) -> bool:
        """Returns whether the writer of an inbound copy has a current fencing token.

        Tokens are part of the authority version (docs/adr/0278). So the leaders refuse a write that a node has
        admitted under a token which has been replaced since. A standby's list has the records of its source.
        """
        if self.config.data.is_standby:
            return token == self.standby.token
        return any(each.token == token for each in self._copies)

    def is_fenced(self, session: Session) -> bool:
        """Returns whether a client writes a copy under an outdated token."""
        return len(session.copy_token) > 0 and not self.accepts(session.copy_token)

    def recoveries(self) -> int:
        """Returns how often the cluster has gone on without a majority."""
        return max([0, *self.node.identity.lost().values()])

    def hold_writes(self, resource: str, is_held: bool) -> None:
        """Has writes wait, or no longer, for one resource. They go on when none is lacking."""
        if (resource in self._lacking) is not is_held:
            self._lacking ^= {resource}
            self.holds_writes = len(self._lacking) > 0
            self.refresh()

    def is_paused(self) -> bool:
        return self.paused_until_ms > self.clock.steady_ms

    def may_delete(self) -> bool:
        """While nothing can or may be written, a key past its deadline is hidden instead of deleted."""
        return self.node.full_disk.refusal is None and not self.is_paused() and not self.config.data.is_standby

    def may_evict(self) -> bool:
        """Returns whether jobs may evict and expire keys. That frees space, so a disk that is short allows it."""
        return self.node.full_disk.takes_deletions() and not self.is_paused() and not self.config.data.is_standby

    def role_refusal(self, session: Session, route: Route) -> ClientError | None:
        """Why this node runs no such command: it lacks its cluster's data or a whole copy, or is a standby."""
        lack = self.node.identity.refusal
        if lack is not None and route.row.group != "connection" and not route.name.startswith(_WITHOUT_DATA):
            return ClientError(lack)
        if len(session.copy_token) > 0:
            return None if self.accepts(session.copy_token) else ClientError(OUTDATED_TOKEN)
        if self.config.data.is_standby and route.is_write:
            return READ_ONLY
        hiding = self.hiding_copy()
        if hiding is None or session.tool >= Tool.RESTORE:
            return None
        shows_keys = route.name in _SENDING_KEYS or (route.is_on_keys() and route.name not in _SHOWING_NO_KEY)
        return ClientError(f"LOADING {problem_of(hiding)}") if shows_keys else None

    def redirects(self, session: Client) -> bool:
        """Whether a client gets MOVED for keys that are led elsewhere. It keeps a cluster client's slot map current."""
        return (session.is_cluster_client or self.node.settings.redirects) and session.tool < Tool.RESTORE

    def write_refusal(self, route: Route, argv: Sequence[bytes]) -> ClientError | None:
        """Why nothing may be written now: the disk, missing replicas, or the memory limit."""
        refusal = refusal_for(self.node.full_disk.refusal, [route.row]) if route.is_write else None
        if refusal is not None and self._leads_all() and "disk" not in self._lacking:
            return ClientError(refusal)
        if route.is_write and self.lacks_replicas():
            return self.replicas_error()
        if "denyoom" in route.row.flags and self.lacks_memory(route.row, argv):
            return self.out_of_memory_error
        return None

    def leader_refusal(self, space: Keyspace) -> str | None:
        """Why the shard that is led here on a keyspace takes no writes now, from any node's clients."""
        lacks = self.replicas_min > 0 and any(is_short for led, is_short in self._led_shards() if led is space)
        own = self.replicas_error().text if lacks else self.node.full_disk.leader_refusal(space)
        return self.node.identity.refusal or own

    def replicas_error(self) -> ClientError:
        """Returns the error for a write that lacks replicas."""
        return NEW_CLUSTER if len(self.node.membership.awaiting) > 0 else NO_REPLICAS

    def lacks_memory(self, row: CommandRow, argv: Sequence[bytes]) -> bool:
        """Whether `maxmemory` keeps a command from adding data: to the shards of its keys, or else to this node."""
        keys = row.keys(argv) if argv and (self.full_shards or self.is_out_of_memory) else []
        if not keys:
            return self.is_out_of_memory
        return not self.full_shards.isdisjoint(map(self.node.shards.slots.shard_of, keys))

    def lacks_replicas(self) -> bool:
        """Whether every shard is known to lack replicas. Otherwise the leaders of those that do refuse writes."""
        shards = self.node.shards
        if not self.replicas_min or not all(map(shards.holds, shards.slots.shards)):
            return False
        led = self._led_shards()
        speaks_for_all = not placement_of(shards.cluster()).replicas or len(led) == len(shards.replicas)
        return speaks_for_all and {is_short for _, is_short in led} == {True}

    def _led_shards(self) -> list[tuple[Keyspace, bool]]:
        """Their keyspaces, and whether they await their first replicas or lack those of `min-replicas-to-write`."""
        shards = self.node.shards
        awaiting = [  # without the lag of `membership`, because other nodes stop holding writes when they see the entry
            shard
            for shard, replica in shards.replicas.items()
            if shard in self.node.membership.awaiting and awaited_voters(replica.core.state.configuration) > 0
        ]
        return [
            (shards.snapshot.local[shard].space, shard in awaiting or live_peers(replica) < self.config.replicas_min)
            for shard, replica in shards.replicas.items()
            if replica.is_leader
        ]

    def _leads_all(self) -> bool:
        """Whether every write is known to go to this node's disk. Otherwise the shards' leaders refuse it."""
        replica = self.node.shards.replicas.get(ShardId(self.node.shards.slots.sole_shard()))
        return replica is not None and replica.is_leader
