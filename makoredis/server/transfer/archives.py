"""A node's part in continuous backup: it takes archivers' holds, and hands out committed log entries.

The archiver (`makoredis.copying.archive`) is a client. It sends `MAKO ARCHIVE HOLD` to every node about once a second,
and `MAKO ARCHIVE READ` to any node that has the entries. Requests and replies are `Wire` records. A consumer of the
change feed (`makoredis.copying.feed`) does the same, more often.

A hold lapses, until the archiver's next request, when the kept log exceeds its bound or the disk runs short.
Nodes pass their holds on, so one that joins while the archiver is down keeps the log too.
"""

from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Annotated

import msgspec

from makoredis.base import console
from makoredis.base.errors import ClientError, Retryable, StorageError
from makoredis.base.files import replace_file
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import Wire, changed, field, record, wire_decoder, wire_encode
from makoredis.cluster.checkpoints.log_files import Range, read_rows
from makoredis.cluster.checkpoints.log_retention import KeptLog
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.net.messages import Advance, Holds
from makoredis.cluster.node import Node
from makoredis.cluster.topology.shard_set import METADATA, ShardSet
from makoredis.commands.table import TABLE
from makoredis.consensus.types import EntryKind
from makoredis.server.acl.control import AccessControl, user_name
from makoredis.server.sessions.session import Session
from makoredis.server.settings.readers import without_secrets
from makoredis.server.state.lineage import belongs_to, lineage_of
from makoredis.storage.disk import Durability
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import log_key
from makoredis.storage.log import decode_record
from makoredis.txn.entries import ClosedEpochs
from makoredis.txn.replica.checkpoint import known_facts
from makoredis.txn.replica.replica import Replica
from makoredis.version import VERSION
from resp.replies import Map, Reply

HOLDS_FILE = "archives"
FIRST_LOOK_SECONDS = 30.0
"""A crash can come between a checkpoint and the truncation of its log, so a node without holds also looks once. Until
then, an archiver can place again a hold that the node has lost."""
SAVE_SECONDS = 30.0
"""How old the positions in that file may be. After a restart, old positions only keep more of the log."""
LOOK_SECONDS = 0.2
STEP_US_MIN = 500_000
"""A smaller step of the clock counts as skew between the nodes."""
STALLED_MS = 60_000
"""Health names an archive that is so far behind. A node that the archiver cannot reach is told within half of it."""
HOLDS_MAX = 8
CONSUMERS_MAX = 64
IDLE_US = 5_000_000
"""At that limit, a temporary hold that was not renewed for so long makes room."""
FORGOTTEN_MAX = 64
"""So many retired archives are remembered, or a node that was down would bring their holds back."""
READ_BYTES = 512 * 1024
"""Read and sent within one turn: about a millisecond."""
PART_BYTES = 256 << 20
"""A reply is an array of such parts, because an entry can be longer than a bulk string."""
OTHER_HISTORY = "ERR this node belongs to another cluster than the archive"
DIVERGED = "ERR this log does not continue the archive's"

_LIMITS = {False: (HOLDS_MAX, "archives"), True: (CONSUMERS_MAX, "consumers")}
_NORMAL = EntryKind.NORMAL
_Number = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class HoldRequest(Wire):
    history: str
    """As in `Description`; empty before the archive has one."""
    location: str
    hold: Hold | None
    """None leaves the holds as they are."""
    id: str = ""
    """Of the archive."""
    closes_logs: bool = True
    wants_facts: bool = False
    level_max: int = 0
    """The highest feature level that the tool supports."""
    keeps_user: bool = False
    """Whether the hold stays its present user's. A new one then belongs to no user, so any may take it over."""


class Description(Wire):
    """The reply to a `HoldRequest`."""

    history: str
    """The cluster's name and id. A survivor that goes on alone has another name."""
    node: int
    members: list[int]
    shard_set: ShardSet
    logs: dict[int, KeptLog]
    """By group, what can be read here."""
    led: list[int]
    recoveries: int
    """The number of the last recovery from a lost majority, which may have dropped committed entries."""
    backup_wanted_ts: int = 0
    """When this node was last asked for a full backup of the archive."""
    level: int = 0
    """The active feature level."""
    clock_ts: int = 0
    """No transaction that this node has executed or logged is later."""
    facts: list[ClosedEpochs] = field(default_factory=list)
    """If they were asked for: all epoch ends that this node knows."""
    wall_us: int = 0
    ahead_ts: int = 0
    """The last `committed_ts` that was far ahead of the wall clock. An archiver may have been away at that time."""
    committed_ts: int | None = None
    """The highest timestamp that this node knows to be in a committed log."""
    former_ids: list[str] = field(default_factory=list)
    """If the cluster has grown from a standalone node, that node's history ended in one of these ids."""


class ReadRequest(Wire):
    history: str
    shard: _Number
    after_index: _Number
    after_term: int
    """0 if it is unknown."""


class Entries(Wire):
    """The reply to a `ReadRequest`."""

    payloads: list[tuple[int, bytes]]
    """With their indexes. Entries of the consensus core itself are left out."""
    last_index: int
    last_term: int
    has_more: bool
    set_version: int
    """Of the newest shard set that this node knows to exist, after it has applied these entries."""


class _Saved(Wire):
    """Fields are a file format."""

    holds: dict[str, Hold]
    orphans: dict[int, KeptLog]
    forgotten_us: dict[str, int] = field(default_factory=dict)


@record
class _Reader:
    """The tool at the other end of a connection."""

    kind: str
    name: str
    level_max: int


_decode_hold: Callable[[bytes], HoldRequest] = wire_decoder(HoldRequest)
_decode_read: Callable[[bytes], ReadRequest] = wire_decoder(ReadRequest)
_decode_saved: Callable[[bytes], _Saved] = wire_decoder(_Saved)


class Archives:
    """Of one node."""

    def __init__(self, node: Node, acl: AccessControl, reclaim: Callable[[], None]) -> None:
        """
        Args:
            reclaim: has the store return the disk space of what was deleted.
        """
        self._node = node
        self._acl = acl
        self._reclaim = reclaim
        self._readers: dict[int, _Reader] = {}
        """By session."""
        self._described_levels: dict[int, int] = {}
        """By session, the level that a request without a hold has named; 0 if it has named none."""
        self._config = node.shards.definitions.local[METADATA].space.config
        self._retention = node.keepers.retention
        self._path = node.store.directory.path / HOLDS_FILE
        self._look_due = self._save_due = self._first_due = 0.0
        self._forgotten_us: dict[str, int] = {}
        self._backup_wanted_ts: dict[str, int] = {}
        self._ahead_ts = 0
        self._placed_at: dict[tuple[str, int], float] = {}
        """By a hold's location and `placed_us`, the monotonic time at which it was placed."""
        self._files = node.keepers.log_files
        self._load()
        self._note_holds()
        self._saved = self._state()

    def info(self) -> dict[str, int]:
        """Fields of INFO. Of several archives the stalest counts; one without a restorable moment counts from 1970."""
        holds = [hold for hold in self._retention.holds.values() if not hold.is_consumer]
        consumers = self._consumers()
        restorable_ms = min((hold.restorable_ts // 1000 for hold in holds), default=0)
        return {
            "archives": len(holds),
            "archive_restorable_ms": restorable_ms,
            "archive_age_ms": max(map(self._age_ms, holds), default=0),
            "archive_kept_log_bytes": self._kept_bytes(),
            "feed_consumers": len(consumers),
            "feed_lag_ms": max((self._age_ms(hold) for hold in consumers if not hold.lifetime_us), default=0),
        }

    def status(self) -> list[tuple[Reply, Reply]]:
        """Fields of MAKO STATUS."""
        archives = [pair for pair in sorted(self._retention.holds.items()) if not pair[1].is_consumer]
        return [
            (b"archives", [self._archive_status(*pair) for pair in archives]),
            (b"consumers", [self._consumer_status(hold) for hold in self._consumers()]),
        ]

    def stalled(self) -> dict[str, int]:
        """Returns the seconds for which each stalled archive has not advanced, by its id.

        Until its first full backup is complete, an archive is stalled only if its archiver is silent.
        """
        holds = {name: hold for name, hold in self._retention.holds.items() if not hold.is_consumer}
        ages = {name: self._age_ms(h) if h.restorable_ts else self._idle_us(h) // 1000 for name, h in holds.items()}
        return {name: age_ms // 1000 for name, age_ms in ages.items() if age_ms > STALLED_MS}

    def can_restore(self) -> bool:
        """Returns whether some archive has a restorable moment."""
        return any(hold.restorable_ts for hold in self._retention.holds.values() if not hold.is_consumer)

    def consumer_lags_ms(self) -> dict[str, int]:
        """Of the named consumers."""
        return {hold.location: self._age_ms(hold) for hold in self._consumers() if not hold.lifetime_us}

    def _consumers(self) -> list[Hold]:
        return [hold for _, hold in sorted(self._retention.holds.items()) if hold.is_consumer]

    def _consumer_status(self, hold: Hold) -> Map:
        return Map(
            [
                (b"name", hold.location.encode()),
                (b"is_temporary", int(hold.lifetime_us > 0)),
                (b"lag_ms", self._age_ms(hold)),
                (b"idle_ms", self._idle_us(hold) // 1000),
                (b"has_lapsed", int(hold.has_lapsed)),
            ]
        )

    def _archive_status(self, name: str, hold: Hold) -> Map:
        return Map(
            [
                (b"id", name.encode() if hold.location else None),
                (b"place", (hold.location or name).encode()),
                (b"restorable_ts", hold.restorable_ts),
                (b"age_ms", self._age_ms(hold) if hold.restorable_ts else None),
                (b"full_backup_ts", hold.full_backup_ts),
                (b"has_lapsed", int(hold.has_lapsed)),
            ]
        )

    def _age_ms(self, hold: Hold) -> int:
        """After the clock was set back, the timestamp is in the future, and only the tool's silence shows."""
        age_us = self._node.shards.wall_us - hold.restorable_ts
        return (age_us if age_us >= 0 else self._idle_us(hold)) // 1000

    def _idle_us(self, hold: Hold) -> int:
        return int((self._node.now() - self._placed_time(hold)) * 1e6)

    def _placed_time(self, hold: Hold) -> float:
        """The wall clock counts only for the time before this process got the hold."""
        by_wall = self._node.now() - max(0, self._node.shards.wall_us - hold.placed_us) / 1e6
        return self._placed_at.get((hold.location, hold.placed_us), by_wall)

    def _kept_bytes(self, hold: Hold | None = None) -> int:
        """Of the log that is on the disk only for archivers; with a hold, of the groups where it is furthest behind."""
        retention = self._retention
        sizes = [(shard, log.bytes) for shard, log in retention.orphans.items()]
        logs = {shard: self._log(shard) for shard in {file[0] for file in self._files.sizes}}
        # Until a snapshot is installed, the old log may have the same entries.
        sizes += [(file[0], size) for file, size in self._files.sizes.items() if not _goes_on(logs[file[0]], file[1])]
        sizes += [(each.replica.shard, each.kept_bytes()) for each in self._node.keepers.checkpointers()]
        return sum(size for at, size in sizes if hold is None or hold.fetched_index(at) <= retention.fetched_index(at))

    # -- the archiver's requests

    def command(self, session: Session, action: bytes, argument: bytes) -> Reply:
        """MAKO ARCHIVE. Without it a node has no holds, so it writes nothing new. Raises: ClientError."""
        try:
            if action == b"HOLD":
                request = _decode_hold(argument)
                description = self._hold(session, request)
                if request.hold is None:
                    self._described_levels[session.id] = request.level_max
                else:
                    kind = "consumer" if request.hold.is_consumer else "archiver"
                    self._note_reader(session, _Reader(kind, request.location, request.level_max))
                return _in_parts(description)
            if action == b"READ":
                entries = self._read(_decode_read(argument))
                if session.id not in self._readers:
                    self._note_reader(session, _Reader("consumer", "", LEVEL_MAX))
                return _in_parts(entries)
            if action == b"FORGET":
                self._check_may_retire(session, argument.decode())
                return int(self.forget(argument.decode()))
            if action == b"BACKUP":
                return self._want_backup(argument.decode())
        except msgspec.DecodeError, UnicodeDecodeError:
            raise ClientError("ERR invalid archive request") from None
        raise ClientError("ERR syntax error: MAKO ARCHIVE HOLD request | READ request | FORGET name | BACKUP name")

    def _check_may_retire(self, session: Session, name: str) -> None:
        """ACL rules cannot tell the actions apart. A consumer's user may retire its own, but must not end a backup."""
        named = [hold for each, hold in self._retention.holds.items() if name in (each, hold.location)]
        is_own = all(hold.is_consumer and hold.user == user_name(session) for hold in named)
        if not is_own or not (named or f"consumer {name}" in self._forgotten_us):
            self._check_may_remove(session, "MAKO ARCHIVE FORGET")

    def _check_may_replace(self, session: Session, old: Hold | None, new: Hold) -> None:
        """Replacing a hold can end it. It belongs to its user for as long as that user can log in."""
        if old is None:
            return
        owner = self._acl.users.get(old.user)
        if old.is_consumer != new.is_consumer or (old.user != new.user and owner is not None and owner.is_enabled):
            self._check_may_remove(session, "taking over another user's archive or consumer")

    def _check_may_remove(self, session: Session, action: str) -> None:
        if not self._acl.permits(session.user, TABLE["MAKO|REMOVE"], [b"MAKO", b"REMOVE"]):
            self._acl.log.add(session, "command", "toplevel", b"mako|remove", user_name(session))
            raise ClientError(f"NOPERM {action} also needs the permission +mako|remove")

    def check_backup_reader(self, session: Session) -> None:
        """Refuses a backup to an archiver or a consumer that could not read it. Raises: ClientError."""
        level_max, active = self._described_levels.get(session.id, LEVEL_MAX), self._node.levels.active
        if level_max < active:
            levels_text = f"supports feature levels up to {level_max}, and the cluster is at {active}"
            raise ClientError(f"NOPERM this tool or library {levels_text}; upgrade it to {VERSION}")

    def _note_reader(self, session: Session, reader: _Reader) -> None:
        if self._readers.get(session.id) != reader:
            self._readers[session.id] = reader
            self._acl.audit.consumer(session, reader.kind, reader.name)

    def forget_reader(self, session: Session) -> None:
        """Its connection is gone."""
        self._readers.pop(session.id, None)
        self._described_levels.pop(session.id, None)

    def outdated(self, level: int) -> list[str]:
        """A sentence on each connected archiver and consumer that does not support a feature level."""
        old = [each for each in self._readers.values() if each.level_max < level]
        return sorted({f"the {each.kind} {each.name} supports up to level {each.level_max}" for each in old})

    def _hold(self, session: Session, request: HoldRequest) -> Description:
        node = self._node
        history = self._checked_history(request.history)
        led = [int(shard) for shard, group in node.shards.groups.items() if group.is_settled()]
        if request.hold is not None:
            self._place(session, request, changed(request.hold, user=user_name(session)))
        if request.closes_logs:
            self._close_logs(led)
        logs = {shard: log for shard in (*node.shards.groups, *self._retention.orphans) if (log := self._log(shard))}
        if request.hold is not None and request.hold.fetched:
            for shard in {file[0] for file in self._files.sizes}:
                if file := self._file(shard, request.hold.fetched_index(shard)):
                    logs[shard] = KeptLog(*file[1:])
        members = sorted(map(int, node.metadata.core.status().configuration.members()))
        recoveries = max(node.identity.lost().values(), default=0)
        wanted_ts = min(self._backup_wanted_ts.get(request.id, 0), self._clock_ts())
        for_feeds = (node.levels.active, self._clock_ts(), known_facts(node.shards.knowledge) * request.wants_facts)
        known = node.shards.slots.set
        later = (wanted_ts, *for_feeds, node.shards.wall_us, self._ahead_ts, self._committed_ts())
        former_ids = lineage_of(node)[1:] if request.hold is None else []
        return Description(history, node.settings.id, members, known, logs, led, recoveries, *later, former_ids)

    def _clock_ts(self) -> int:
        shards = self._node.shards
        groups = (*shards.definitions.local.values(), *shards.snapshot.local.values())
        clocks = [each.clock_ts if isinstance(each, Replica) else each.clock.last for each in groups]
        return max(shards.wall_us, self._committed_ts(), *clocks)

    def _committed_ts(self) -> int:
        shards = self._node.shards
        groups = (*shards.definitions.local.values(), *shards.snapshot.local.values())
        return max(shards.knowledge.highest_ts, shards.knowledge.logged_ts, *(each.complete_to for each in groups))

    def _place(self, session: Session, request: HoldRequest, hold: Hold) -> None:
        holds, name, hold = self._retention.holds, request.id, changed(hold, location=request.location)
        if not name:
            raise ClientError(f"NOPERM this archiver names no archive; upgrade it to {VERSION}")
        if not hold.is_consumer and name not in holds and request.location in holds:  # as 0.2.0 has stored it
            self._check_may_replace(session, holds[request.location], hold)
            self._retire(request.location)
        self._check_may_replace(session, holds.get(name), hold)
        if request.keeps_user:
            hold = changed(hold, user=holds[name].user if name in holds else b"")
        if name not in holds:
            self._make_room(hold)
        holds[name] = changed(hold, placed_us=self._next_us(name))
        self._note_holds()

    def _make_room(self, new: Hold) -> None:
        """Raises: ClientError."""
        holds, (limit, kind) = self._retention.holds, _LIMITS[new.is_consumer]
        alike = {name: hold for name, hold in holds.items() if hold.is_consumer == new.is_consumer}
        if len(alike) < limit:
            return
        temporary = [(-self._idle_us(hold), name) for name, hold in alike.items() if hold.lifetime_us]
        idle = [each for each in temporary if each[0] < -IDLE_US]
        if not idle:
            raise ClientError(f"ERR this node serves {limit} {kind}; drop one with MAKO ARCHIVE FORGET")
        for _, name in sorted(idle)[: len(alike) - limit + 1]:
            del holds[name]

    def _note_holds(self) -> None:
        holds = self._retention.holds
        self._node.shards.roster.is_archived = bool(holds)
        self._placed_at = {(hold.location, hold.placed_us): self._placed_time(hold) for hold in holds.values()}
        self._config.is_followed = any(hold.is_consumer for hold in holds.values())
        self._config.is_followed_in_part = any(hold.has_pattern for hold in holds.values())

    def _has_expired(self, hold: Hold) -> bool:
        return 0 < hold.lifetime_us < self._idle_us(hold)

    def _want_backup(self, name: str) -> list[Reply]:
        """Returns the request's timestamp, and the ids of the archives. Their next holds pick the request up."""
        holds, now_ts = self._retention.holds, self._clock_ts()
        named = [(id, hold) for id, hold in holds.items() if name in ("", id, hold.location)]
        ids = [id for id, hold in named if hold.location and not hold.is_consumer]
        if not ids:
            raise ClientError("ERR no such archive has an archiver of this version; `makoctl status` lists them")
        self._backup_wanted_ts.update(dict.fromkeys(ids, now_ts))
        return [now_ts, *(id.encode() for id in ids)]

    def _read(self, request: ReadRequest) -> Entries:
        node, shard, after = self._node, ShardId(request.shard), request.after_index
        self._checked_history(request.history)
        file, group = self._file(shard, after), node.shards.groups.get(shard)
        log = self._log(shard) if file is None else KeptLog(*file[1:])
        if log is None or after < log.base_index:
            raise ClientError("TRYAGAIN this node does not have these entries")
        version = node.shards.knowledge.heard_version
        if after >= log.last_index:
            is_current = group is not None and group.is_settled() and 0 < request.after_term <= group.term
            if group is not None and is_current and group.core.status().last_index < after:
                raise ClientError(DIVERGED)
            return Entries([], after, request.after_term, False, version)
        try:
            if file is None:
                rows = read_rows(node.store.engine, shard, after, log.last_index, READ_BYTES)
            else:
                rows = self._files.read(file, after)
            place = str(node.store.directory.path)
            records = [decode_record(log_key(shard, at), row, place) for at, row in enumerate(rows, after + 1)]
        except StorageError as error:
            if file is not None:
                self._files.delete(file)
            elif isinstance(error, Damaged):
                self._retention.orphans.pop(shard, None)
            raise ClientError(f"ERR {error}") from None
        if request.after_term not in (0, records[0][1]):
            raise ClientError(DIVERGED)
        payloads = [(at, payload) for at, (_, _, kind, payload) in enumerate(records, after + 1) if kind == _NORMAL]
        if shard == METADATA:
            payloads = [(at, without_secrets(payload)) for at, payload in payloads]
        last = after + len(records)
        return Entries(payloads, last, records[-1][0], file is not None or last < log.last_index, version)

    def _checked_history(self, expected: str) -> str:
        """Returns the present history, unless a tool expects that of another cluster. Raises: ClientError."""
        node, identity = self._node, self._node.identity
        if node.durability is Durability.MEMORY:
            raise ClientError("ERR durability 'memory' writes no log to archive; use 'interval' or 'sync'")
        if (node.is_replicated and not identity.cluster_id) or not node.is_member():
            raise ClientError("TRYAGAIN this node is not a member of a cluster yet")
        name = node.store.identity.cluster
        history = f"{name}/{identity.cluster_id or identity.directory_id}"
        if expected not in ("", history) and not (
            expected.startswith(f"{name}/") and belongs_to(expected, lineage_of(node))
        ):
            raise ClientError(f"{OTHER_HISTORY}: {history}, not {expected}")
        return history

    def _close_logs(self, led: list[int]) -> None:
        """Has idle groups log that they have no transaction up to now. That makes the present moment restorable."""
        shards = self._node.shards
        for shard in led:
            shards.wake(ShardId(shard))
        shards.stir()
        ts = self._clock_ts()
        shards.announcer.asked(shards.node, Advance(dict.fromkeys(led, ts)))
        for shard in led if ts - shards.wall_us > STEP_US_MIN else ():
            with suppress(Retryable):  # timestamps stand still, and a new follower learns them only from an entry
                shards.groups[ShardId(shard)].propose_empty()

    def _log(self, shard: int) -> KeptLog | None:
        if not self._node.store.is_open:
            return None
        keeper = self._node.keepers.of.get(ShardId(shard))
        return self._retention.orphans.get(shard) if keeper is None else keeper.checkpointer.committed_log()

    def _file(self, shard: int, after: int) -> Range | None:
        """The file with the entry behind an index, unless the store has that entry."""
        return None if _goes_on(self._log(shard), after) else self._files.find(shard, after)

    # -- the other nodes

    def tell(self, peer: NodeId) -> None:
        """Sends the holds to a peer, if there are any."""
        if self._retention.holds or self._forgotten_us:
            self._node.shards.send(peer, Holds(dict(self._retention.holds), self._forgotten_us))

    def adopt(self, sender: NodeId, message: Holds) -> None:
        """Takes over what is newer than this node's. An old position only keeps more of the log."""
        for location, at_us in message.forgotten_us.items():
            if at_us > self._changed_us(location):
                self._drop(location, at_us)
        for location, hold in message.holds.items():
            if hold.placed_us > self._changed_us(location) and not self._has_expired(hold):
                user = hold.user or self._retention.holds.get(location, hold).user
                self._retention.holds[location] = changed(hold, has_lapsed=False, user=user)
        self._note_holds()

    def _changed_us(self, location: str) -> int:
        hold = self._retention.holds.get(location)
        return self._forgotten_us.get(location, 0) if hold is None else hold.placed_us

    def _next_us(self, location: str) -> int:
        return max(self._node.shards.wall_us, self._changed_us(location) + 1)

    def forget(self, name: str) -> bool:
        """By an archive's id or its location, or a consumer's name."""
        names = [each for each, hold in self._retention.holds.items() if name in (each, hold.location or each)]
        if len(names) > 1:
            raise ClientError(f"ERR several archives have this place; name one by its id: {', '.join(names)}")
        if names or name in self._forgotten_us:
            self._retire(names[0] if names else name)
            return True
        return False

    def _retire(self, name: str) -> None:
        """A node with a faster clock may have got the last hold."""
        self._drop(name, self._next_us(name) + 1000 * self._node.settings.max_clock_offset_ms)

    def _drop(self, location: str, at_us: int) -> None:
        self._retention.holds.pop(location, None)
        self._backup_wanted_ts.pop(location, None)
        self._note_holds()
        if self._node.is_replicated:
            latest = sorted({**self._forgotten_us, location: at_us}.items(), key=lambda pair: pair[1])
            self._forgotten_us = dict(latest[-FORGOTTEN_MAX:])

    # -- the bounds

    def tick(self) -> None:
        retention, now = self._retention, self._node.now()
        self._first_due = self._first_due or now + FIRST_LOOK_SECONDS
        has_files = self._first_due == inf and self._files.sizes
        is_wanted = now >= self._first_due or retention.holds or self._saved.holds or has_files
        if now < self._look_due or not is_wanted:
            return
        self._look_due, self._first_due = now + LOOK_SECONDS, inf
        committed_ts = self._committed_ts()
        if committed_ts - self._node.shards.wall_us > STEP_US_MIN + 1000 * self._node.settings.max_clock_offset_ms:
            self._ahead_ts = committed_ts
        retention.holds = {name: hold for name, hold in retention.holds.items() if not self._has_expired(hold)}
        self._note_holds()
        self._release()
        for location, hold in sorted(retention.holds.items(), key=lambda pair: pair[1].restorable_ts):
            if not hold.has_lapsed and (reason := self._reason_to_lapse(hold)):
                holder = f"{'consumer' if hold.is_consumer else 'archive'} {hold.location or location}"
                console.log("warning", f"the log is no longer kept for the {holder}: {reason}")
                retention.holds[location] = changed(hold, has_lapsed=True)
                self._release()
                self._reclaim()
        state = self._state()
        is_due = _outline(state) != _outline(self._saved) or (state != self._saved and now >= self._save_due)
        if is_due and self._node.disk.wait_seconds() < LOOK_SECONDS:  # a disk that hangs would hold the loop
            self._save(state, now)
            for peer in self._node.shards.peers():
                self.tell(peer)

    def _release(self) -> None:
        self._retention.release()
        for checkpointer in self._node.keepers.checkpointers():
            checkpointer.truncate_log()

    def _reason_to_lapse(self, hold: Hold) -> str:
        """Deleting needs a compaction, so the disk must have room for the kept log once more."""
        node, own, kept = self._node, self._kept_bytes(hold), self._kept_bytes()
        if own > hold.bytes_max:
            return f"more than {hold.bytes_max:,} bytes were not fetched"
        is_short = own and node.store.space.free_bytes() < 2 * node.settings.disk_free_bytes_min + kept
        return "the disk is short of space" if is_short else ""

    # -- the file

    def _state(self) -> _Saved:
        return _Saved(dict(self._retention.holds), dict(self._retention.orphans), self._forgotten_us)

    def _save(self, state: _Saved, now: float) -> None:
        self._saved, self._save_due = state, now + SAVE_SECONDS
        try:
            if state.holds or state.forgotten_us:
                replace_file(self._path, wire_encode(state))
            else:
                self._path.unlink(missing_ok=True)
        except OSError as error:
            console.log("warning", f"{self._path}: {error.strerror}; a restart may leave a gap in the archive")

    def _load(self) -> None:
        try:
            saved = _decode_saved(self._path.read_bytes())
        except FileNotFoundError:
            return
        except (OSError, msgspec.DecodeError) as error:
            console.log("warning", f"{self._path} is ignored, which may leave a gap in the archive: {error}")
            return
        groups = self._node.shards.groups
        self._retention.holds, self._forgotten_us = saved.holds, saved.forgotten_us
        self._retention.orphans = {shard: log for shard, log in saved.orphans.items() if shard not in groups}


def _goes_on(log: KeptLog | None, after: int) -> bool:
    return log is not None and log.base_index <= after < log.last_index


def _in_parts(reply: Wire) -> list[Reply]:
    encoded = wire_encode(reply)
    return [encoded[at : at + PART_BYTES] for at in range(0, len(encoded), PART_BYTES)]


def _outline(state: _Saved) -> object:
    """The part of the state whose changes are saved at once."""
    holds = {name: (hold.has_lapsed, not hold.restorable_ts, hold.user) for name, hold in state.holds.items()}
    return holds, state.orphans
