"""Puts a backup together from a replica of each shard: this node's own, or else the leader's.

A client first has the sources shorten their logs (`Prepare`), since a log is slower to restore than a checkpoint.
Those checkpoints also drop what blocks and dictionaries have kept of deleted values. Then:

1. `Freeze`: each source pins the checkpoints of its shards, and says how new their rows are.
2. `Cover`: the backup's timestamp is at or above all rows. Each source waits until its logs are closed up to there.
3. `Read`: the sources' frames follow each other in the file, a piece for each request of the client.

A source that fails ends the backup with an error, so a file is complete or lacks its end.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from zlib import crc32

from makoredis.base import console
from makoredis.base.errors import ClientError, StorageError
from makoredis.base.files import replace_file
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.levels import PREPARED_SOURCES
from makoredis.base.record import Wire, wire_decoder, wire_encode
from makoredis.cluster.checkpoints.backup import FORMAT_VERSION, BackupHead, Covered, Frozen, Piece, beginning
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.frames import ending
from makoredis.cluster.checkpoints.frozen_shards import FrozenShards
from makoredis.cluster.group.full_disk import FILES_DELETED_TEXT, LOST_FILES
from makoredis.cluster.jobs import Steps
from makoredis.cluster.net.messages import BackupRequest, BackupResponse
from makoredis.cluster.verify.findings import is_difference, names_text
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.settings.local import LocalSettings
from makoredis.server.settings.model import REQUIREPASS
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.takeovers import TAKEOVERS, Takeover
from makoredis.server.stats.counters import Stats
from makoredis.server.transfer.memory_copy import MemoryCopy
from makoredis.server.transfer.saves import Saves
from makoredis.storage.disk import Durability
from makoredis.version import VERSION
from resp.encode import encode
from resp.replies import Map, Reply

LAST_BACKUP_FILE = "last-backup"
READ_BYTES = 256 * 1024
"""A job reads a piece of this size in steps; it is sent within one turn."""
BACKUPS_MAX = 4
"""At a time through one node; each keeps disks from giving up what it shows."""
BEGIN_SECONDS = 3.0
"""After so long, the client is told to try again."""


class Freeze(Wire, tag=1):
    shards: list[int]


class Cover(Wire, tag=2):
    ts: int


class Read(Wire, tag=3):
    """The next piece."""


class Close(Wire, tag=4):
    """It has no response."""


class Prepare(Wire, tag=5):
    """Is repeated until its response is `Prepared`. Only from feature level 11 on is it sent to other nodes."""

    shards: list[int]


class Failed(Wire, tag=9):
    text: str


class Prepared(Wire, tag=10):
    """The source has nothing left to wait for."""


Request = Freeze | Cover | Read | Close | Prepare
Response = Frozen | Covered | Piece | Failed | Prepared
_decode_request: Callable[[bytes], Request] = wire_decoder(Request)
_decode_response: Callable[[bytes], Response] = wire_decoder(Response)


@dataclass(slots=True, eq=False)
class _Backup:
    """One that a client of this node reads."""

    number: int
    session: Session
    set_version: int
    sources: list[NodeId]
    """Those that have not been read to their end, in the order of the file."""
    deadline: float | None
    """While the client waits; monotonic seconds."""
    ts: int = 0
    frozen: list[Frozen] = field(default_factory=list)
    covered: list[Covered] = field(default_factory=list)
    is_begun: bool = False
    unread: bytes = b""
    """The beginning of the file, until the client has it."""
    crc: int = 0
    frames: int = 1
    copies: list[Takeover] = field(default_factory=list)
    """These were under way at the beginning. They may end between the backup's moment and its head."""


@dataclass(slots=True)
class _Preparation:
    """The steps before a backup that a client of this node is about to begin."""

    number: int
    is_done: dict[NodeId, bool] = field(default_factory=dict)
    """By source that was asked."""


class Backups:
    """Those of this node's clients, and its part in those of other nodes."""

    def __init__(
        self, conditions: Conditions, stats: Stats, clients: ClientTable, settings: LocalSettings, saves: Saves
    ) -> None:
        self._node = node = conditions.node
        self._config = conditions.config
        self._clock = conditions.clock
        self._conditions = conditions
        self._stats = stats
        self._clients = clients
        self._settings = settings
        self._saves = saves
        self._numbers = count(node.incarnation)
        self._backups: dict[int, _Backup] = {}
        self._preparations: dict[int, _Preparation] = {}
        """Both by session."""
        self._held: dict[tuple[NodeId, int], FrozenShards | MemoryCopy] = {}
        """By the client's node and its number for the backup."""
        self._covering: dict[tuple[NodeId, int], int] = {}
        """Those whose logs are awaited, each with the timestamp."""
        self._preparing: dict[tuple[NodeId, int], dict[ShardCheckpointer, int]] = {}
        """The count of checkpoints that each group has to reach for a `Prepare`; empty during the audit."""

    def is_waiting(self) -> bool:
        return bool(self._backups or self._held)

    # -- the client's commands; their replies follow

    def prepare(self, session: Session) -> bool:
        """Has every source write checkpoints without deleted values, and returns whether all have done so."""
        node = self._node
        if any(map(self._is_only_in_memory, node.shards.slots.shards)):
            raise ClientError(FILES_DELETED_TEXT)
        if session.id not in self._preparations:
            self._preparations[session.id] = _Preparation(next(self._numbers))
        preparation, wanted = self._preparations[session.id], {node.settings.id: list[int](node.keepers.of)}
        for shard in node.shards.slots.set.replicated() if node.levels.active >= PREPARED_SOURCES else ():
            with suppress(ClientError):  # `begin` reports a shard without a leader
                if not node.shards.holds(shard):
                    wanted.setdefault(self._source_of(shard), []).append(shard)
        for source, numbers in wanted.items():
            if not preparation.is_done.setdefault(source, False):
                node.shards.tell(source, BackupRequest(preparation.number, wire_encode(Prepare(numbers))))
        return all(preparation.is_done[source] for source in wanted)

    def _is_only_in_memory(self, shard: int) -> bool:
        """Returns whether a shard has one replica, and files of that node were deleted."""
        node = self._node
        shortages = {**node.connectivity.peer_shortages(), node.settings.id: node.full_disk.shortage()}
        return [shortages.get(holder) for holder in node.shards.holders(shard)] == [LOST_FILES]

    def begin(self, session: Session) -> None:
        """Raises: ClientError."""
        node, shards = self._node, self._node.shards
        self.close(session)
        if len(self._backups) >= BACKUPS_MAX:
            raise ClientError(f"TRYAGAIN {BACKUPS_MAX} backups are in progress")
        if not node.is_member():
            raise ClientError("ERR this node is not a member of the cluster; use another node")
        wanted: dict[NodeId, list[int]] = {}
        for shard in shards.slots.set.replicated():
            wanted.setdefault(self._source_of(shard), []).append(shard)
        version, deadline = shards.slots.set.version, node.now() + BEGIN_SECONDS
        backup = self._backups[session.id] = _Backup(next(self._numbers), session, version, list(wanted), deadline)
        backup.copies = self._conditions.copies()
        self._clients.waits.hold(session)
        for source, numbers in wanted.items():
            self._ask(backup, source, Freeze(numbers))

    def _source_of(self, shard: ShardId) -> NodeId:
        shards = self._node.shards
        if shards.holds(shard):
            return shards.node
        shards.wake(shard)
        leader, _ = shards.leaders.reachable(shard)
        if not leader:
            raise ClientError(f"TRYAGAIN shard {shard} has no reachable leader")
        return NodeId(leader)

    def read(self, session: Session) -> None:
        """Raises: ClientError."""
        backup = self._backups.get(session.id)
        if backup is None:
            raise ClientError("ERR no backup is in progress on this connection; send MAKO BACKUP BEGIN first")
        self._clients.waits.hold(session)
        if backup.unread or not backup.sources:
            data, backup.unread = backup.unread, b""
            self._reply(backup, data)
        else:
            backup.deadline = self._node.now() + self._config.request_timeout_seconds
            self._ask(backup, backup.sources[0], Read())

    def end(self, session: Session) -> None:
        """MAKO BACKUP END. A backup that was read to its end is recorded, for an alert on its age."""
        backup = self._backups.get(session.id)
        if backup is not None and backup.is_begun and not backup.sources:
            try:
                replace_file(self._node.store.directory.path / LAST_BACKUP_FILE, b"%d\n" % self._clock.now_ms)
            except OSError as error:
                console.log("warning", f"the time of the backup cannot be recorded: {error.strerror}")
        self.close(session)

    def last_ms(self) -> int:
        """When the last complete backup through this node ended, in Unix milliseconds; 0 if none is known."""
        try:
            return int((self._node.store.directory.path / LAST_BACKUP_FILE).read_bytes())
        except OSError, ValueError:
            return 0

    def close(self, session: Session) -> None:
        """Ends the session's backup, if it has one."""
        if (preparation := self._preparations.pop(session.id, None)) is not None:
            for source in preparation.is_done:
                self._node.shards.tell(source, BackupRequest(preparation.number, wire_encode(Close())))
        backup = self._backups.pop(session.id, None)
        if backup is not None:
            for source in backup.sources:
                self._node.shards.tell(source, BackupRequest(backup.number, wire_encode(Close())))

    def _ask(self, backup: _Backup, source: NodeId, request: Request) -> None:
        if self._backups.get(backup.session.id) is backup:  # this node may have refused its own part
            self._node.shards.tell(source, BackupRequest(backup.number, wire_encode(request)))

    def _reply(self, backup: _Backup, reply: Reply) -> None:
        backup.deadline = None
        self._clients.reply(backup.session, encode(reply, backup.session.protocol))

    def _fail(self, backup: _Backup, text: str) -> None:
        self.close(backup.session)
        self._reply(backup, self._stats.error_reply(ClientError(text)))

    def take(self, sender: NodeId, message: BackupResponse) -> None:
        """A source has responded."""
        for preparation in self._preparations.values():
            if preparation.number == message.backup:
                preparation.is_done[sender] = True
        backup = next((each for each in self._backups.values() if each.number == message.backup), None)
        if backup is None:
            return
        response = _decode_response(message.encoded)
        if isinstance(response, Failed):
            self._fail(backup, response.text)
        elif isinstance(response, Piece):
            self._pass_on(backup, response)
        elif isinstance(response, Frozen):
            backup.frozen.append(response)
            if len(backup.frozen) == len(backup.sources):
                self._choose_ts(backup)
        elif isinstance(response, Covered):
            backup.covered.append(response)
            if len(backup.covered) == len(backup.sources):
                self._open(backup)

    def _choose_ts(self, backup: _Backup) -> None:
        floors = [backup.session.seen_ts, self._node.shards.snapshot.floor_ts]
        closed_ts = min(each.closed_ts for each in backup.frozen)
        backup.ts = max(closed_ts, *floors, *(each.rows_ts for each in backup.frozen))
        for source in backup.sources:
            self._ask(backup, source, Cover(backup.ts))

    def _open(self, backup: _Backup) -> None:
        """All sources have the timestamp. A shard that this node does not know of may have keys of that time."""
        node, covered, definitions = self._node, backup.covered, self._node.shards.definitions
        if max(node.shards.knowledge.heard_version, *(each.set_version for each in covered)) > backup.set_version:
            self._fail(backup, "TRYAGAIN a shard is being added or removed")
            return
        is_behind = not node.settings.is_witness and definitions.ts < definitions.knowledge.global_ts
        is_behind = is_behind or node.shards.authority.is_behind()  # it may lack the record of a copy
        if is_behind or definitions.outvoted or not node.has_definitions():
            self._fail(backup, "TRYAGAIN this replica has not caught up yet")
            return
        parts = [part for each in covered for part in each.parts]
        space, is_sole = node.definitions(), len(parts) == 1
        shared, stated = self._settings.for_backup(), self._settings.stated
        copies = backup.copies + [each for each in self._conditions.copies() if each not in backup.copies]
        head = BackupHead(
            version=FORMAT_VERSION,
            software=VERSION,
            cluster=node.store.identity.cluster,
            created_ms=self._clock.now_ms,
            index=parts[0].index if is_sole else node.metadata.applied_index,
            term=covered[0].term if is_sole else node.metadata.term,
            checkpoint_index=0,
            databases=len(space.by_id),
            blob=b"",
            ts=backup.ts,
            shards=parts,
            facts=[fact for each in covered for fact in each.facts],
            libraries=dict(space.libraries),
            catalog=dict(space.catalog),
            settings=shared | ({TAKEOVERS: [wire_encode(copies)]} if copies else {}),
            level=node.levels.active,
            file_settings={key: stated[key] for key in stated if key not in shared and key != REQUIREPASS},
        )
        backup.is_begun, backup.unread = True, beginning(head)
        backup.crc = crc32(backup.unread)
        numbers = {b"node": node.settings.id, b"index": head.index, b"term": head.term}
        numbers |= {b"created_ms": head.created_ms, b"ts": head.ts, b"shards": len(parts)}
        numbers[b"rdbcompression"] = int(self._config.table["rdbcompression"] == "yes")
        self._reply(backup, Map([(b"cluster", head.cluster.encode()), *numbers.items(), *self._warning()]))

    def _warning(self) -> list[tuple[Reply, Reply]]:
        """Returns a field of BEGIN's reply if replicas differ, and no majority says which is right."""
        standing = self._node.verifier.standing
        places = [
            names_text(shard, names)
            for shard in standing.differing()
            if (names := [each.name for each in standing.findings(shard) if is_difference(each) and not each.right])
        ]
        text = f"replicas differ without a majority in {', '.join(places)}, so this copy may be wrong there"
        return [(b"warning", f"{text}; run `makoctl verify --stored`".encode())] if places else []

    def _pass_on(self, backup: _Backup, piece: Piece) -> None:
        data = piece.data
        backup.crc = crc32(data, backup.crc)
        if piece.frames:
            backup.frames += piece.frames
            self._ask(backup, backup.sources.pop(0), Close())
            if not backup.sources:
                data += ending(backup.frames, backup.crc)
        self._reply(backup, data)

    # -- as a source

    def serve(self, sender: NodeId, message: BackupRequest) -> None:
        name, request = (sender, message.backup), _decode_request(message.encoded)
        if isinstance(request, Close):
            self._release(name)
        elif isinstance(request, Read):
            self._node.jobs.start("backup", self._read_piece(name))
        else:
            self._respond(name, request)

    def _read_piece(self, name: tuple[NodeId, int]) -> Steps:
        while not self._respond(name, Read()):
            yield None

    def _respond(self, name: tuple[NodeId, int], request: Freeze | Cover | Read | Prepare) -> bool:
        """Returns False if the response is not ready yet."""
        response: Response | None
        try:
            response = self._perform(name, request)
        except ClientError as error:
            response = Failed(error.text)
        except StorageError as error:
            response = Failed(f"ERR {error}")
        if response is not None:
            self._covering.pop(name, None)
            self._node.shards.tell(name[0], BackupResponse(name[1], wire_encode(response)))
        return response is not None

    def _perform(self, name: tuple[NodeId, int], request: Freeze | Cover | Read | Prepare) -> Response | None:
        """None: not yet. Raises: ClientError, StorageError."""
        node = self._node
        if isinstance(request, Prepare):
            return Prepared() if self._purge(name, request.shards) else None
        if isinstance(request, Freeze):
            is_lost = all(node.shards.holds(shard) and self._is_only_in_memory(shard) for shard in request.shards)
            if node.durability is Durability.MEMORY or is_lost:
                keepers = [node.keepers.of[ShardId(shard)].checkpointer for shard in request.shards]
                self._held[name] = MemoryCopy(keepers, node.shards.wall_us)
            else:
                self._held[name] = FrozenShards(node.shards, node.store, request.shards)
            return self._held[name].describe()
        if name not in self._held:
            raise ClientError(f"TRYAGAIN the connection to node {node.settings.id} broke; start the backup again")
        if isinstance(request, Read):
            is_ready = self._held[name].fill(READ_BYTES, node.jobs.slice.is_over)
            return self._held[name].read(READ_BYTES) if is_ready else None
        self._covering[name] = request.ts
        return self._held[name].cover(request.ts)

    def _purge(self, name: tuple[NodeId, int], shards: list[int]) -> bool:
        """Audits the dictionaries, and then requests checkpoints without deleted values. Returns whether that is done.

        A full disk gets no checkpoint, and a backup from memory needs none.
        """
        node, is_volatile = self._node, self._node.durability is Durability.MEMORY
        if not is_volatile and (node.full_disk.refusal is not None or node.keepers.lacks_room()):
            return True
        packed = [db.resting for space in node.spaces() for db in space.packing() if db.resting is not None]
        if name not in self._preparing:
            self._preparing[name] = {}
            for resting in packed:
                resting.request_audit()
        wanted = self._preparing[name]
        checkpointers = [each for each in node.keepers.checkpointers() if each.replica.shard in shards]
        if not wanted:
            if any(resting.is_auditing() for resting in packed):
                return False
            if is_volatile:
                return True
            self._saves.request_for_copy()
            for each in checkpointers:
                each.request_purge()
                wanted[each] = each.count + 1 + each.is_running
        return all(each.count >= wanted.get(each, 0) for each in checkpointers if each.is_running or each.is_requested)

    def _release(self, name: tuple[NodeId, int]) -> None:
        self._preparing.pop(name, None)
        self._covering.pop(name, None)
        if name in self._held:
            self._held.pop(name).close()

    def peer_connected(self, peer: NodeId) -> None:
        """Messages from or to that node may have been lost."""
        for name in [name for name in (*self._held, *self._preparing) if name[0] == peer]:
            self._release(name)
        for backup in list(self._backups.values()):
            if backup.deadline is not None and peer in backup.sources[: 1 if backup.is_begun else None]:
                self._fail(backup, f"TRYAGAIN the connection to node {peer} broke; start the backup again")

    def tick(self) -> None:
        node = self._node
        for name, ts in list(self._covering.items()):
            if name in self._covering:
                self._respond(name, Cover(ts))
        peers = {peer for peer, _ in self._held}.union(*(backup.sources for backup in self._backups.values()))
        for peer in sorted(peers - {node.settings.id}):
            if not node.is_connected(peer):
                self.peer_connected(peer)
        for backup in list(self._backups.values()):
            if backup.deadline is not None and node.now() >= backup.deadline:
                self._fail(backup, "TRYAGAIN a replica has not caught up yet, or does not respond")
