"""One node: its shards and its disk, in a process. How they are loaded: `groups`."""

import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from random import Random, SystemRandom
from socket import socket
from typing import Final, Protocol

from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.levels import LOG_STARTS
from makoredis.base.ports import PORT_KINDS, Port
from makoredis.base.record import changed
from makoredis.base.tls import Poller
from makoredis.base.uptime import uptime_seconds
from makoredis.cluster.balancer.driver import Balancer
from makoredis.cluster.balancer.repairs import Repairs
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.definitions import CommittedDefinitions
from makoredis.cluster.checkpoints.keepers import Keepers
from makoredis.cluster.checkpoints.log_files import LogFiles
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.full_disk import FullDisk
from makoredis.cluster.group.quiescence import Quiescence
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.hosting.loader import GroupLoader, initialise, stored_shards
from makoredis.cluster.hosting.local_replicas import LocalReplicas
from makoredis.cluster.hosting.replay import HearLogStarts, leave_out_replaced, log_starts, replay
from makoredis.cluster.hosting.replay_marks import UNSYNCED_SECONDS, ReplayMarks, load_decided
from makoredis.cluster.hosting.slot_gossip import SlotGossip
from makoredis.cluster.hosting.summaries import ShardSummaries
from makoredis.cluster.identity.changed_settings import adopt_settings, usable_databases
from makoredis.cluster.identity.driver import NodeIdentity
from makoredis.cluster.identity.levels import Levels
from makoredis.cluster.inbox import Inbox
from makoredis.cluster.jobs import Jobs
from makoredis.cluster.log.batched_disk import JointDisk
from makoredis.cluster.log.log_owner import Host, Written, nothing
from makoredis.cluster.membership.addresses import AddressBook
from makoredis.cluster.membership.connectivity import Connectivity
from makoredis.cluster.membership.driver import Membership
from makoredis.cluster.membership.resizing import Resizer
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.feed_messages import Definitions
from makoredis.cluster.net.keepalives import Keepalives
from makoredis.cluster.net.messages import PROTOCOL_VERSION, Hello
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.sending.long_values import LongValues
from makoredis.cluster.sending.outbox import Outbox
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.stored.loading import Progress
from makoredis.cluster.topology.members import notes_of
from makoredis.cluster.topology.reports import CatchingUp, GroupReports
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.topology.start_checks import check_members, check_volatile
from makoredis.cluster.transactions.shards import Outside, Shards
from makoredis.cluster.verify.driver import Verifier
from makoredis.consensus.progress import LONG_AGO
from makoredis.consensus.raft import Raft
from makoredis.consensus.reads import limit_lease, promise_us
from makoredis.consensus.ready import Ready
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.fastpath.pool import Record
from makoredis.placement.model import Labels
from makoredis.storage.directory import IDENTITY_FILE, MEMBER_STANDING
from makoredis.storage.disk import DiskState, DiskThread, Durability
from makoredis.storage.errors import Damaged, DiskFull, FilesDeleted
from makoredis.storage.layout import FORMAT_VERSION
from makoredis.storage.store import Store, open_leveldb, open_store
from makoredis.txn.replica.checkpoint import decode_checkpoint
from makoredis.txn.shard.participant import Participant
from makoredis.upgrade.migration import migrate
from makoredis.version import VERSION

LOOK_SECONDS = 0.2
"""How often a node looks at its members and its disk. It takes longer than everything else that a tick does, and
clients' requests wait meanwhile."""
QUIET_SECONDS: Final = 1.0
"""A node may be quiet once no log has grown for this long."""
CONGESTED_BYTES: Final = 64 * 1024 * 1024
"""While so much waits for the disk, clients' requests are left in their sockets. A turn may still add what it has read
and what commands make of that; the disk thread refuses more than 256 MiB."""
_new_disk: Callable[[Store, Durability], DiskThread[Written]] = DiskThread
_new_keepalives: Callable[[float, Callable[[], float], Callable[[str, str], None]], Keepalives] = Keepalives
"""These are variables, so that a simulation can replace them in the compiled build too."""


class Clients(Protocol):
    """What the node needs of the layer that serves clients (`makoredis.server.server`)."""

    def peer_connected(self, node: NodeId) -> None: ...

    def peer_gone(self, node: NodeId) -> None: ...

    def run_part(self, access: Access, operation: bytes) -> bytes:
        """Runs what a shard has to do for a transaction (`txn.messages.Part`)."""
        ...

    def replay(self, participant: Participant, records: list[Record]) -> int:
        """See `FastNode`."""
        ...

    def refuses_writes(self, space: Keyspace) -> bool:
        """Whether the shard that is led here on a keyspace may refuse a write now."""
        ...

    def admits_peer(self, sock: socket) -> bool:
        """Returns whether a caller may use the peer port, if the nodes have no secret."""
        ...


class Node(Host):
    """The replicas that this process hosts."""

    def __init__(
        self,
        store: Store,
        durability: Durability,
        databases: int,
        config: DataConfig,
        settings: NodeSettings,
        clients: Clients,
    ) -> None:
        self.store = store
        self.durability = durability
        self.settings = settings
        self.is_replicated = settings.is_replicated
        self.incarnation = SystemRandom().getrandbits(62)
        self.transport: Transport | None = None
        self.reports = GroupReports()
        self.catching_up = CatchingUp(uptime_seconds())
        self.quiescence = Quiescence(settings.id, settings.max_staleness_seconds)
        self.clocks = PeerClocks(settings.max_clock_offset_ms, _wall_us)
        self.clients = clients
        """It is not called before `load` has returned."""
        self.now = uptime_seconds
        self.inbox = Inbox(self)
        self._ticked_at = self.now()
        self._look_due = 0.0
        self._mark, self._quiet_from = -1, 0.0
        self._measured = (self.now(), time.process_time())
        self._write_count = 0
        self._unwritten_terms = 0
        self._syncs_until = 0.0
        self.disk: DiskThread[Written] = _new_disk(store, durability)
        self.disk_fd: int = self.disk.wakeup_fd
        self.outbox = Outbox(settings, self.now, self.disk, {})
        self.keepalives = _new_keepalives(settings.election_ticks * settings.tick_seconds, self.now, console.log)
        self.joint_disk = JointDisk(self.disk, self.outbox.flush)
        self.long_values = LongValues(settings.id, self.outbox, lambda shard: self.shards.members_of(shard), self.now)
        self.connectivity = Connectivity(settings, self.outbox.send, self.is_connected, console.log)
        self.full_disk = FullDisk(self.disk, store, durability, console.log)
        self.rng = Random(SystemRandom().getrandbits(64))
        self.jobs = Jobs()
        self.keepers = Keepers(LogFiles(store.directory.path), self.jobs)
        self._marks = ReplayMarks(store, self.joint_disk, settings.log_bytes_keep)
        self._databases = databases
        self._records_databases: ShardCheckpointer | None = None
        self._config = config
        self._definitions = CommittedDefinitions(self._make_space(METADATA))
        self.shards: Shards
        self.summaries: ShardSummaries
        self.metadata: ShardReplica
        self.membership: Membership
        self.balancer: Balancer
        self.repairs: Repairs
        self.verifier: Verifier
        self.resizer: Resizer
        self.slot_gossip: SlotGossip
        self.identity: NodeIdentity
        self.levels: Levels

    # -- starting

    def load(self, progress: Progress, hear: HearLogStarts | None) -> None:
        """Reads the checkpoints and the logs. A standalone node leads all its groups afterwards.

        Raises: StorageError when what is on the disk is not what was written.
        """
        settings, engine = self.settings, self.store.engine
        initialise(self.store, settings)
        stored, disk = stored_shards(engine), self.joint_disk
        if self.durability is Durability.MEMORY:
            check_volatile(len(stored))
        shards = self.shards = self._make_shards(len(stored) or settings.shards, disk)
        self.summaries = ShardSummaries(shards)
        loader = GroupLoader(
            self.store, disk, self.durability, settings, self.outbox.send_group, self, shards, self.keepers,
            self._make_space, self.clients.run_part,
        )  # fmt: skip
        checkpointer = loader.start(METADATA, progress)
        self.metadata = checkpointer.replica
        status, first = self.metadata.core.status(), {*settings.members, *settings.witnesses}
        check_members(status.configuration, settings.id, first, is_alone=not self.is_replicated)
        self.membership = Membership(settings, shards, AddressBook(settings, self.outbox), self._dial)
        self.balancer = Balancer(
            settings, shards, self.keepers, self.membership, self.connectivity, console.log,
            lambda: self.repairs.damaged_nodes(),
        )  # fmt: skip
        self.repairs = Repairs(self.store, self.balancer, self.outbox, self.now)
        replicas = LocalReplicas(loader, self.jobs)
        self.resizer = Resizer(settings, shards, self.membership, replicas, self._has_caught_up)
        self.resizer.start(progress)
        self.slot_gossip = SlotGossip(shards)
        self.verifier = Verifier(self)
        self.inbox.add_receivers()
        self.identity = NodeIdentity(self.store, self.membership, self.resizer.hosting, self.outbox, self.rng)
        self.levels = self.identity.levels
        if self.durability is Durability.INTERVAL:
            self._choose_syncs()
        load_decided(self.store, shards.knowledge)
        if hear is not None and self.is_replicated and self.levels.active >= LOG_STARTS:
            leave_out_replaced(self.keepers, self.jobs, hear, progress)
        replay(self.keepers, progress)
        if not self.is_replicated:
            if not self.identity.is_admitted:  # it would wait for its own vote
                place = str(self.store.directory.path / IDENTITY_FILE)
                raise Damaged(place, f"the standing of a single node must be {MEMBER_STANDING}")
            self._lead_all()
        else:
            self._config.databases = adopt_settings(self.store, settings, self._databases, progress)
        blob = checkpointer.table.checkpoint.blob
        if not blob or decode_checkpoint(blob).databases != self._databases:
            self._records_databases = checkpointer
            self._record_databases()

    def _record_databases(self) -> None:
        """Has a checkpoint state the number of databases, as soon as the metadata group has committed an entry."""
        checkpointer = self._records_databases
        if checkpointer is not None and self.metadata.applied_index > checkpointer.table.checkpoint.index:
            checkpointer.request()
            self._records_databases = None

    def _make_shards(self, count: int, disk: JointDisk) -> Shards:
        settings = self.settings
        slots = SlotMap(count, settings.first_shards)  # until a recorded set is known
        outbox = self.outbox
        outside = Outside(
            outbox.send, self.inbox.take, outbox.flush, outbox.groups, self._peers, self.is_connected, disk,
            self.long_values, self.clients.replay, self.clients.refuses_writes, outbox.interested,
        )  # fmt: skip
        # Without a lease, and with synchronous execution, a leader accepts nothing on the fast path.
        uses_fast_path = settings.fast_path != "never" and settings.lease_reads and not settings.is_synchronous
        shards = Shards(settings.id, self.incarnation, slots, outside, self.rng, uses_fast_path=uses_fast_path)
        shards.sessions.close_processes(self.store.directory.begin_process(self.incarnation))
        heartbeat_us = int(settings.tick_seconds * 1e6)
        roster = shards.roster
        roster.now, roster.tick_seconds = self.now, settings.tick_seconds
        roster.tick_due = self._ticked_at + settings.tick_seconds
        shards.set_patience(heartbeat_us, settings.election_ticks * heartbeat_us)
        return shards

    def _has_caught_up(self) -> bool:
        return self.inbox.recency.at(self.metadata.applied_index) > 0

    def has_definitions(self) -> bool:
        """Whether `definitions` has every change that was committed before this process started."""
        if self.metadata.is_settled():
            return True
        if self.settings.is_witness:
            return self._definitions.copy_ts > 0
        return self._has_caught_up() and not self.shards.definitions.local[METADATA].waiting_count()

    def _make_space(self, shard: ShardId) -> Keyspace:
        return Keyspace(self._databases, self._config, shard != METADATA)

    def _peers(self) -> list[NodeId]:
        return [] if self.transport is None else list(self.transport.links)

    def _lead_all(self) -> None:
        """Elects this node in all groups."""
        groups = [group for group in self.shards.groups.values() if not group.is_silent]
        for group in groups:
            group.core.state.heard_at = LONG_AGO  # no other node is left that could hold a lease
            group.core.campaign()
        while not all(group.is_serving() and not group.has_work() and not group.is_unchosen() for group in groups):
            self._drive()

    def _drive(self) -> None:
        """One turn without clients, at the start and at the end. Raises: DiskFull."""
        self.shards.set_time(_wall_us(), self.now())
        self.shards.gather(self.now)
        self.shards.stir()
        self.shards.end_turn()
        time.sleep(0.0002)
        self.disk_written()
        if self.disk.state is DiskState.FULL:  # nothing goes on without the disk
            assert self.disk.failure is not None
            raise self.disk.failure

    # -- peers

    def connect(self, poller: Poller) -> None:
        """Listens for the peers, and dials them.

        Raises: OSError when the address is taken.
        """
        settings = self.settings
        if settings.listen is None:
            return
        self._config.has_peers = True
        founding = notes_of(self.metadata.core.status().configuration).founding
        hello = hello_of(settings, self.incarnation, self.clocks.wall_us())
        hello = changed(
            hello, founding=founding, databases=self._databases, states_settings=bool(self.identity.agreement.own)
        )
        self.transport = self.outbox.transport = Transport(
            hello, poller, self.inbox, self.identity, self.now, self.clocks, settings.tls,
            is_tls_optional=settings.is_tls_optional, delay_to=settings.delay_seconds_to,
            admits=self.clients.admits_peer,
            log_starts=lambda: log_starts(self.keepers) if self.levels.active >= LOG_STARTS else {},
        )  # fmt: skip
        self.identity.begin(self.transport)
        self.transport.callers.listen(*settings.listen)
        self.membership.tick()

    def _dial(self, addresses: dict[NodeId, tuple[str, int]]) -> None:
        if self.transport is not None:
            self.transport.set_peers(addresses)

    def _hellos(self) -> Mapping[NodeId, Hello]:
        return {} if self.transport is None else self.transport.callers.hellos

    def keep_alive(self) -> None:
        """Called often by a long command, so that the node keeps its leaderships and the command its locks."""
        self.outbox.say_alive()
        self.shards.keep_locks(self.now())

    def note_local_command(self, *, is_running: bool) -> None:
        """Notes the start or end of a run that holds no lock on another node. Meanwhile, keepalives renew nothing."""
        if self.is_replicated:
            self.keepalives.mark[0] = int(is_running)

    def note_alive(self, peer: NodeId, *, is_working: bool) -> None:
        """Counts a peer as heard, because of a piece of a long message, or of a keepalive if it `is_working`."""
        self.connectivity.note_alive(peer, self.now())
        for core in self.cores().values():
            core.note_alive(peer, is_working)
        self.shards.note_alive(peer)

    def note_progress(self, peer: NodeId, *, renews: bool) -> None:
        """Has transactions wait for a peer that sends keepalives, or exchanges one long message with this node."""
        shards = self.shards
        shards.coordinator.hold_repeats([each for each in shards.slots.shards if shards.leaders.of(each)[0] == peer])
        for replica in shards.replicas.values():
            if replica.participant is not None:
                replica.announce()
                replica.participant.two_phase.wait_for(peer, renews=renews)

    def is_member(self) -> bool:
        """Whether this node belongs to the cluster, so that it gets definitions and changes."""
        return self.settings.id in self.metadata.core.status().configuration.members()

    def client_ports(self) -> dict[NodeId, tuple[str, int, int]]:
        """Returns each member's host, plain port and TLS port, as far as they are known. A closed port is 0."""
        members = self.metadata.core.status().configuration.members()
        known = {node: (*at, self.settings.tls_ports.get(node, 0)) for node, at in self.settings.clients.items()}
        for node, hello in self._hellos().items():
            if hello.client_port or hello.client_tls_port:
                known[node] = (hello.client_host, hello.client_port, hello.client_tls_port)
        return {node: ports for node, ports in known.items() if node in members}

    def client_addresses(self, *, has_tls: bool = False) -> dict[NodeId, tuple[str, int]]:
        """Where the members listen for clients, as far as it is known.

        Args:
            has_tls: for a client that speaks TLS; who listens only for such, or for no such, is named in either case.
        """
        return {
            node: (host, (tls_port or port) if has_tls else (port or tls_port))
            for node, (host, port, tls_port) in self.client_ports().items()
        }

    def zone_of(self, node: NodeId) -> str:
        """As that node has announced it, or else as this node's file says; empty for none."""
        hello = self._hellos().get(node)
        return self.settings.labels.get(node, Labels()).zone if hello is None else hello.zone

    def ports_of(self, kind: Port, *, has_tls: bool) -> dict[NodeId, int]:
        """Returns the ports of a kind that members have, as each has announced it, or else as this node's file says."""
        pairs = {node: pair for (each, node), pair in self.settings.ports.items() if each is kind}
        for node, hello in self._hellos().items():
            pairs[node] = getattr(hello, PORT_KINDS[kind].hello_field)
        return {node: pair[int(has_tls)] for node, pair in pairs.items() if pair[int(has_tls)]}

    def cluster_client_addresses(self, *, has_tls: bool) -> dict[NodeId, tuple[str, int]]:
        """Returns where cluster clients reach the members: at the port for them, or else at the ordinary one."""
        ports, ordinary = self.ports_of(Port.CLUSTER, has_tls=has_tls), self.client_addresses(has_tls=has_tls)
        return {node: (host, ports.get(node, port)) for node, (host, port) in ordinary.items()}

    def sentinel_addresses(self, *, has_tls: bool) -> dict[NodeId, tuple[str, int]]:
        """Returns where clients reach the Sentinel ports of the members that have one."""
        ports = self.ports_of(Port.SENTINEL, has_tls=has_tls)
        return {node: (at[0], ports[node]) for node, at in self.client_addresses().items() if node in ports}

    def definitions(self) -> Keyspace:
        """The committed function libraries and index definitions, in a keyspace without keys. Only to be read."""
        return self._definitions.of(self.shards.definitions)

    def library_digest(self) -> list[bytes]:
        """Returns `Submit.libraries`."""
        return self._definitions.digest_of(self.definitions().libraries)

    def adopt_definitions(self, copy: Definitions) -> None:
        """A node whose replica gets none has fetched them from the metadata leader."""
        self._definitions.adopt(copy.libraries, copy.catalog, copy.ts)

    def definitions_ts(self) -> int:
        """The timestamp of `definitions`."""
        return max(self.shards.definitions.ts, self._definitions.copy_ts)

    def main_group(self) -> ShardReplica:
        """The group that INFO and MAKO STATUS mean where they speak of one: the only shard if it is here, else the
        metadata group."""
        replicas = self.shards.replicas
        return next(iter(replicas.values())) if replicas and len(self.shards.all_groups()) == 2 else self.metadata

    def cores(self) -> dict[ShardId, Raft]:
        """Of all groups."""
        return {shard: group.core for shard, group in self.shards.groups.items()}

    def wake(self) -> None:
        """Something has changed among the nodes: no group sleeps through it."""
        self.shards.stir()
        for core in self.cores().values():
            core.wake()

    def is_quiesced(self) -> bool:
        """Whether nothing is to be done here but to look at the peers now and then."""
        return self.shards.is_idle() and self._has_no_work()

    def is_quiet(self) -> bool:
        """Whether the same holds, except that reads keep some groups awake. Those need only `beat`."""
        mark, now = self.shards.progress_mark(), self.now()
        if mark != self._mark:
            self._mark, self._quiet_from = mark, now + QUIET_SECONDS
        if now < self._quiet_from or not self.settings.quiesce_seconds:
            return False
        return self.shards.is_steady() and self._has_no_work()

    def _has_no_work(self) -> bool:
        if self.transport is None or not self.transport.is_complete() or len(self.transport.moving) > 0:
            return False
        if self.connectivity.is_measuring or self.connectivity.slowness.score or not self.disk.is_idle:
            return False
        if not self.catching_up.is_over or self.resizer.is_busy():
            return False
        return not self.keepers.is_busy() and self.full_disk.refusal is None and self.disk.state is DiskState.RUNNING

    def memory_beside_data(self) -> int:
        """About how many bytes history, what waits for the disk and the storage engine take. They have limits of their
        own (`budget`), and evicting keys would not make them smaller."""
        engine_bytes = self.store.engine.memory_bytes() if self.store.is_open else 0
        return self.keepers.history_bytes() + self.disk.queued_bytes + engine_bytes

    def spaces(self) -> list[Keyspace]:
        """Where this node has keys: one for each shard."""
        return [local.space for local in self.shards.snapshot.local.values()]

    def is_connected(self, node: NodeId) -> bool:
        """Whether a message to this node would leave."""
        return self.transport is not None and self.transport.is_up(node)

    def listens_at(self, node: NodeId) -> tuple[str, int] | None:
        """Where a node says that it listens for its peers, if it has said so to this one."""
        if node == self.settings.id:
            return self.settings.peer_address
        hello = self._hellos().get(node)
        return None if hello is None else (hello.host, hello.peer_port)

    # -- running

    def is_gathering(self) -> bool:
        """Whether an entry waits for something that no event may end: turns have to go on."""
        return self.shards.is_gathering()

    def before_sync(self, shard: ShardId) -> None:
        """Followers write while this node does. If other shards are led here, their entries leave together instead."""
        if not any(each.is_leader and each.shard != shard for each in self.shards.replicas.values()):
            self.outbox.flush()

    def before_term(self) -> None:
        """Syncs all writes until a tick finds the term written. A majority that forgot a term would use it again."""
        self._unwritten_terms += 1
        if self.durability is Durability.INTERVAL:
            self.disk.set_durability(Durability.SYNC)

    def after_term(self) -> None:
        self._unwritten_terms -= 1

    def transfer_snapshots(self, shard: ShardId, ready: Ready) -> None:
        self.keepers.of[shard].perform(ready)
        self.keepers.wake()

    def disk_written(self) -> None:
        """Tells the cores what the disk thread has written.

        Raises: StorageError when the disk has failed for good.
        """
        self.shards.roster.slow_sync_seconds = 0.0 if self.disk.is_fast else self.disk.last_write_seconds
        for token in self.disk.take_completed():
            token.written()
            if not token.is_log:
                self.shards.stir()
                self.keepers.wake()
        if self.disk.state is DiskState.FAILED:
            assert self.disk.failure is not None
            raise self.disk.failure
        if self.disk.state is not DiskState.RUNNING or self.full_disk.refusal is not None:
            self.full_disk.look(self.now())  # otherwise a tick does, now and then

    def account_time(self) -> None:
        """Tells the core of the time that has passed."""
        elapsed = int((self.now() - self._ticked_at) / self.settings.tick_seconds)
        if elapsed:
            self._ticked_at += elapsed * self.settings.tick_seconds
            self._limit_leases()
            self.shards.tick_cores(elapsed)
            self.shards.roster.tick_due = self._ticked_at + self.settings.tick_seconds

    def _limit_leases(self) -> None:
        """Bounds all leases by the shortest election timeout of any peer, because the nodes' files may differ."""
        promises = [hello.promise_us for hello in self._hellos().values() if hello.promise_us]
        if promises:
            ticks = min(promises) // round(1e6 * self.settings.tick_seconds)
            for core in self.cores().values():
                limit_lease(core.state, ticks)

    def beat(self) -> None:
        """The part of a tick that a quiet node needs too, beside `account_time`."""
        self.outbox.tick()
        self.keepalives.tick()

    def tick(self) -> None:
        """About `tick_seconds` have passed, or more on a quiet node."""
        self.beat()
        if self.transport is not None:
            self._note_long_messages(self.transport)
        if self.is_replicated and self.disk.state is DiskState.RUNNING:
            self._marks.tick(self.shards, self.now(), self._mark_age_seconds())
        self.account_time()
        if self.identity.is_busy() or self.now() >= self._look_due:
            self.identity.tick()
        self._resize()
        if self.durability is Durability.INTERVAL:
            syncs_all = self._choose_syncs()
            for group in self.shards.groups.values():
                group.note_synced(self.store.last_number, self.store.synced_number, syncs_all=syncs_all)
        self.shards.tick()
        if not self.catching_up.is_over and self.is_replicated:
            self._catch_up(self.shards)
        if self.transport is not None:
            self._state()
            self.slot_gossip.tick(self.now())
            self.summaries.tick(self.now())
            self.long_values.tick()
            self.transport.tick()
        if self.now() >= self._look_due:
            self._look_due = self.now() + LOOK_SECONDS
            self._look_around()
        is_refusing = self.full_disk.refusal is not None
        self.keepers.tick(self.settings.log_bytes_per_checkpoint, self.disk.state, is_refusing=is_refusing)

    def _note_long_messages(self, transport: Transport) -> None:
        """Counts the pieces that have moved since the last tick. A stream of short messages is no progress of one."""
        for peer in transport.take_moving():
            self.note_alive(peer, is_working=False)
            for message in transport.long_messages(peer):
                self.inbox.note_working(peer, message, 0)
            if peer in self.inbox.long_work.busy_peers(self.now(), self.settings.tick_seconds):
                self.note_progress(peer, renews=False)

    def _choose_syncs(self) -> bool:
        """Sets the disk's mode, and returns whether the peers may rely on a sync of every write.

        The syncs go on for an election timeout after that promise ends, so that heartbeats can spread the news.
        """
        syncs_all = self.effective_durability() is Durability.SYNC
        if syncs_all:
            self._syncs_until = self.now() + self.settings.election_ticks * self.settings.tick_seconds
        must_sync = self.now() < self._syncs_until or self._unwritten_terms > 0
        self.disk.set_durability(Durability.SYNC if must_sync else Durability.INTERVAL)
        return syncs_all

    def effective_durability(self) -> Durability:
        """Returns `sync` in place of `interval`, if a power cut could cost more than the last second.

        Other nodes build on what a group commits. No majority could return it to a group's only voter, and the
        checkpoint of another shard would keep half of a transaction. Where memory is limited, writers wait for
        checkpoints, which in turn wait for a majority's sync (docs/adr/0236).
        """
        is_sole = any(core.state.is_only_voter for core in self.cores().values())
        has_peers = len(self.metadata.core.state.configuration.members()) > 1
        has_shards = len(self.shards.knowledge.shards) > 1
        is_limited = self._config.maxmemory_bytes > 0 or self._config.cold_values
        is_raised = self.durability is Durability.INTERVAL and has_peers and (is_sole or has_shards or is_limited)
        return Durability.SYNC if is_raised else self.durability

    def _mark_age_seconds(self) -> float:
        groups = self.shards.replicas.values()
        is_synced = self.durability is Durability.SYNC or all(group.core.state.is_only_voter for group in groups)
        return 0.0 if is_synced else UNSYNCED_SECONDS

    def measure_delay(self, late_seconds: float) -> None:
        """Gives `slowness` its measurements, before a tick that was due so long ago."""
        disk, slowness, (before, cpu_before) = self.disk, self.connectivity.slowness, self._measured
        now, cpu = self._measured = (self.now(), time.process_time())
        peers, problem = self.connectivity.peer_delays(now - late_seconds), slowness.problem()
        slowness.tick(now - before, cpu - cpu_before, late_seconds, disk.delay_seconds, disk.wait_seconds(), peers)
        if slowness.problem() not in ("", problem):
            console.log("warning", f"this node is slow: {slowness.problem()}")
        elif problem and not slowness.problem():
            console.log("info", "this node is no longer slow")

    def _probe_disk(self) -> None:
        """Gives an unused disk something to write while a node lags, so that no old measurement decides."""
        disk, count = self.disk, self.disk.write_count
        if self.connectivity.is_measuring and disk.is_idle and count == self._write_count:
            disk.submit([(b"", None)], Written(nothing))
        self._write_count = count

    def _resize(self) -> None:
        """Follows the shard set. Commands on all keys wait until every shard has a new one, so that is hurried."""
        self.resizer.tick(self.now())
        if self.resizer.is_busy():
            self.membership.tick()

    def _look_around(self) -> None:
        """Sees to what changes seldom: the members, what an operator is to be told, and the room on the disk."""
        self.membership.tick()
        self._record_databases()
        if self._config.databases < self._databases and (self.transport is not None or self.settings.listen is None):
            self._config.databases = usable_databases(self.store, self._databases, self._peers(), self._hellos())
        self.repairs.tick()
        self.verifier.tick()
        self.full_disk.look(self.now())
        self.connectivity.shortage = self.full_disk.shortage()
        if self.transport is not None:
            self.balancer.tick(self.now(), is_full=self.full_disk.must_not_lead())
            self.full_disk.note_peers(self.shards.groups, self.connectivity.peer_shortages())
            self._probe_disk()
            for core in self.cores().values():
                if core.needs_reelection() and self.connectivity.can_elect(core.status().configuration):
                    core.reelect()
            connected, empty = self.transport.connected(), self.identity.empty_nodes()
            for level, text in self.reports.look(self.membership.statuses, connected, self.now(), empty):
                console.log(level, text)
        if self.is_replicated and self.full_disk.must_not_lead():
            self.full_disk.hand_over(self.shards.groups, self.now())

    def _state(self) -> None:
        """Tells the peers now and then which groups are quiesced here."""
        now = self.now()
        if self.quiescence.is_due(now):
            quiesced = self.quiescence.state(self.cores(), now)
            for group in quiesced:
                if group.leader == self.settings.id:
                    self.shards.leaders.note_quiesced(ShardId(group.shard), now - group.age_ms / 1000)
            if quiesced and self.transport is not None:
                self.transport.state(quiesced)

    def _catch_up(self, shards: Shards) -> None:
        knowledge, snapshot = shards.knowledge, shards.snapshot
        # The snapshot does not wait for a replica that is still to be filled.
        is_filling = any(
            (each.shard in snapshot.absent or snapshot.local[each.shard].ts < snapshot.ts) and not each.is_witness()
            for each in shards.replicas.values()
        )
        has_replicas = self.settings.is_witness or (self.resizer.hosting.is_caught_up and not is_filling)
        snapshot_ts = snapshot.ts if snapshot.is_whole and has_replicas else 0
        heard = sum(shard in knowledge.watermarks for shard in knowledge.shards)
        text = self.catching_up.look(len(knowledge.shards), heard, knowledge.global_ts, snapshot_ts, self.now())
        if text is not None:
            console.log("info", text)

    def is_congested(self) -> bool:
        """Whether so much waits for the disk that no more requests should be taken."""
        return self.disk.queued_bytes > CONGESTED_BYTES and self.durability is not Durability.MEMORY

    def checkpoint_and_wait(self) -> None:
        """Writes a checkpoint of what there is now, if need be into the ballast's space. Raises: StorageError."""
        self.keepers.request()
        try:
            self._write_checkpoint()
        except FilesDeleted:
            raise
        except DiskFull as error:
            self.disk.recover()
            while self.disk.failure is error:  # every outcome replaces it
                time.sleep(0.001)
            self._write_checkpoint()

    def _write_checkpoint(self) -> None:
        while self.keepers.is_busy():
            self._drive()
            self.keepers.tick(self.settings.log_bytes_per_checkpoint, self.disk.state, is_refusing=False)
            self.keepers.hurry()

    def set_secret(self, secret: bytes) -> None:
        """What nodes have to say that connect from now on, and what this one says."""
        if self.transport is not None:
            self.transport.hello = changed(self.transport.hello, secret=secret)

    def disconnect(self) -> None:
        """Hangs up on the peers."""
        if self.transport is not None:
            self.transport.close()
            self.transport = self.outbox.transport = None
        self.keepalives.close()

    def close(self, *, saves: bool = True) -> None:
        """Writes what is queued, and releases the directory. Durability `memory` saves all, if `saves`."""
        self.disconnect()
        with closing(self.store), closing(self.disk), closing(self.keepers):
            if self.durability is Durability.MEMORY and saves:
                self.checkpoint_and_wait()


def _wall_us() -> int:
    return time.time_ns() // 1000


def hello_of(settings: NodeSettings, incarnation: int, clock_us: int) -> Hello:
    """Returns what a process of a replicated node sends first on each connection."""
    assert settings.peer_address is not None
    return Hello(
        PROTOCOL_VERSION,
        settings.cluster,
        settings.id,
        incarnation,
        clock_us,
        *settings.peer_address,
        *settings.clients.get(settings.id, ("", 0)),
        settings.tls_ports.get(settings.id, 0),
        settings.secret,
        FORMAT_VERSION,
        zone=settings.labels.get(settings.id, Labels()).zone,
        level_max=settings.level_max,
        software=VERSION,
        promise_us=promise_us(settings.election_ticks, round(1e6 * settings.tick_seconds)),
        **settings.hello_ports(),
    )


def open_node(
    directory: Path,
    durability: str,
    databases: int,
    config: DataConfig,
    progress: Progress,
    settings: NodeSettings,
    clients: Clients,
    hear: HearLogStarts | None = None,
) -> Node:
    """Opens the data directory, migrates it if an earlier release wrote it, and loads what is in it.

    Raises: StorageError (DirectoryRefused, Damaged) with one line that says what to do.
    """
    engine = partial(open_leveldb, serves_reads=config.cold_values, buffer_bytes=settings.write_buffer_bytes)

    def start(*, uses_ballast: bool) -> Node:
        store = open_store(
            directory,
            cluster=settings.cluster,
            node_id=settings.id,
            now_ms=time.time_ns() // 1_000_000,
            disk_free_bytes_min=settings.disk_free_bytes_min,
            ballast_bytes=settings.disk_ballast_bytes,
            open_engine=engine,
            uses_ballast=uses_ballast,
        )
        node = None
        try:
            migrate(store, config, progress, has_peers=settings.is_replicated)
            node = Node(store, Durability(durability), databases, config, settings, clients)
            node.load(progress, hear)
        except BaseException:  # the directory may be opened again, also by a program that embeds the node
            if node is None:
                store.close()
            else:
                node.close(saves=False)
            raise
        return node

    with suppress(DiskFull):  # any step may meet it: LevelDB begins to compact when it is opened
        return start(uses_ballast=False)
    return start(uses_ballast=True)
