"""Takes a node from an empty directory to a member, and as metadata leader records the others (docs/adr/0110).

    EMPTY ── all first members are empty ────────────────────────────────────────▶ FOUNDING ──┐
      ├───── the cluster knows this node by another directory ──▶ REPLACING ─────────────────┤
      └──────────────────────────────────────────────────────────────────────────────────────┴─ recorded ──▶ MEMBER

An EMPTY or REPLACING node takes part in no group, and a FOUNDING one only in the metadata group. A standing is on the
disk before the node acts on it. A sole first member, and a directory that an earlier release has used, begin as MEMBER.
An empty majority proves nothing, because a missing member may have the data. It founds only at an operator's request.
"""

from contextlib import suppress
from random import Random
from typing import Any, get_args

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal, Retryable, StorageError
from makoredis.base.ids import Index, NodeId
from makoredis.base.levels import LEVEL_MIN, LOGGED_FILES
from makoredis.base.record import changed
from makoredis.cluster.hosting.driver import Hosting
from makoredis.cluster.identity import registry
from makoredis.cluster.identity.agreement import Agreement, key_names
from makoredis.cluster.identity.levels import Levels, old_peer_refusal
from makoredis.cluster.identity.screening import Screening
from makoredis.cluster.membership.driver import Membership
from makoredis.cluster.net.batch_messages import FastPathMessage
from makoredis.cluster.net.messages import (
    Consensus,
    Credentials,
    Hello,
    Links,
    PeerMessage,
    Refusal,
    SettingsNews,
    Standing,
)
from makoredis.cluster.net.transport import BACKOFF_SECONDS_MAX, Transport
from makoredis.cluster.sending.outbox import Outbox
from makoredis.cluster.topology.joining import Search
from makoredis.cluster.topology.members import NEVER_STARTED, Directory, Notes, notes_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.quorum import has_quorum
from makoredis.consensus.types import Configuration
from makoredis.storage.store import Store

FOUNDING_SECONDS = 1.5
"""With `--found-with-majority`, an empty majority waits so long for the other first members."""
QUIET_SECONDS = BACKOFF_SECONDS_MAX + 1.0
"""It also waits until nothing has answered or called for a missing member for this long, which is more than the pause
between two calls. Whatever is there may be that member, also if it refuses or hangs up."""
REPORT_SECONDS = 5.0
"""An empty node that has waited so long says what for."""
BUSY_SECONDS = 1.0
"""For so long after any news, each tick looks for the next step."""

_OF_VOTERS = frozenset((Consensus, Links, *get_args(FastPathMessage)))


def new_id(rng: Random) -> str:
    """For a cluster or a directory."""
    return f"{rng.getrandbits(128):032x}"


def check_not_lost(node: NodeId, refusal: Refusal) -> None:
    """Raises: Fatal for a lost node. Several that return together could serve their old data as a majority."""
    if refusal.is_lost:
        raise Fatal(
            f"node {node} reports that the cluster has declared this node lost; move its directory away to let it "
            "rejoin as a new replica, start it, and add it with `makoctl add`"
        )


class NodeIdentity:
    """One node's standing in its cluster."""

    def __init__(self, store: Store, membership: Membership, hosting: Hosting, outbox: Outbox, rng: Random) -> None:
        """Gives the directory an id at its first start with this release. Raises: StorageError."""
        self._store = store
        self._membership = membership
        self._settings = membership.settings
        self._shards = membership.shards
        self._hosting = hosting
        self._rng = rng
        self._outbox = outbox
        self.book = membership.book
        self.agreement = Agreement(self._settings.id, outbox)
        self.refusal: str | None = None
        """The error for every use of data, once a cluster has claimed this node's address for a member."""
        self._busy_until = 0.0
        self._quorum_since: float | None = None
        self._has_met_data = False
        self._has_had_leader = False
        self._doubted_since: float | None = None
        """Since then this node is declared lost and has no majority. After a pause, its peers need time to call."""
        self._old_peer = ""
        """Why the last caller of an earlier release was refused."""
        self._reported = ""
        if not store.identity.directory_id:
            has_run = any(group.core.state.term for group in self._shards.groups.values())
            is_member = has_run or self._latest().members() == {self._settings.id}
            self._save(directory_id=new_id(rng), standing=int(Standing.MEMBER if is_member else Standing.EMPTY))
        self._enforce()
        self.levels = Levels(store, membership, outbox)

    def begin(self, transport: Transport) -> None:
        """To be called before the transport listens or dials."""
        self._attached_at = transport.now()
        self._screening = Screening(self._settings, transport.callers)
        self._enforce()

    # -- facts

    @property
    def _transport(self) -> Transport | None:
        return self._outbox.transport

    @property
    def standing(self) -> Standing:
        return Standing(self._store.identity.standing)

    @property
    def is_admitted(self) -> bool:
        """Whether this node's replicas take part in their groups."""
        return self.standing is Standing.MEMBER

    @property
    def directory_id(self) -> str:
        return self._store.identity.directory_id

    @property
    def cluster_id(self) -> str:
        """Empty until the metadata group has committed one."""
        return self._store.identity.cluster_id or self._settings.invitation.cluster_id

    def lost(self) -> dict[int, int]:
        """As `Notes.lost`, with what a recovery has told this node ahead of the metadata group."""
        own, noted = self._store.identity.lost, notes_of(self._latest()).lost
        return {node: max(own.get(node, 0), noted.get(node, 0)) for node in sorted({*own, *noted})}

    def declare_lost(self, lost: dict[int, int]) -> None:
        """Refuses these nodes from now on. Raises: StorageError."""
        self._save(lost={**self.lost(), **lost})
        self.tick()

    def searched(self, search: Search) -> None:
        """Another node looks for a member at this node's client port. If this one has taken that member's place as a
        new cluster of its own, its clients must not take it for the old one."""
        settings, stored = self._settings, self._store.identity
        is_meant = (search.cluster, search.node) == (settings.cluster, settings.id)
        is_other = search.cluster_id not in ("", self.cluster_id) and search.directory != self.directory_id
        has_been_alone = notes_of(self._latest()).last_node <= settings.id and not stored.former_cluster_id
        if is_meant and is_other and has_been_alone and self._latest().members() == {settings.id} and not self.refusal:
            self.refusal = (
                f"MISCONF node {search.sender} of a running cluster has a member at this address, whose data this node "
                "lacks, so it serves none; restart this node with --repair --join HOST:PORT (with a file: --repair)"
            )
            console.log("warning", self.problem())

    def problem(self) -> str:
        """Why this node does not vote, or serves no data; empty if it does."""
        if self.refusal is not None or self.is_admitted:
            return (self.refusal or "").partition(" ")[2]
        if self._old_peer and self.levels.active < LEVEL_MIN:
            return f"this node is empty and does not vote: {self._old_peer}"
        if self._is_displaced() and self._settings.is_witness:
            return "this witness has lost its data directory and does not vote; remove it, and add another node"
        if self.standing is Standing.REPLACING:
            return (
                "this node has lost its data directory and does not vote; it rejoins as a new replica once the other "
                "members have a majority"
            )
        if self.cluster_id or self._has_met_data or not self._settings.members:
            return "this node is empty and does not vote until a majority of the cluster has admitted it"
        if differences := self._differences():
            return (
                f"this node is empty and founds no cluster, because the first members' files or flags differ in "
                f"{key_names(differences)}; make them equal, and restart the nodes that you change"
            )
        if awaited := self._awaited():
            return (
                f"this node is empty and founds no cluster, because node {awaited[0]} may have data: something runs at "
                "its address, but no connection lasts; compare the two nodes' logs, clocks, masterauth and TLS settings"
            )
        absent = ", ".join(map(str, self._absent())) or "none"
        return (
            f"this node is empty and waits for all first members (absent: {absent}); if it should have data, check its "
            "volume; to found a new cluster without them, restart the empty nodes with --found-with-majority"
        )

    def is_busy(self) -> bool:
        """Whether the next step should not wait for the node's next look at its members."""
        return self._transport is not None and (not self.is_admitted or self._transport.now() < self._busy_until)

    def _latest(self) -> Configuration:
        return self._membership.metadata.core.state.configuration

    def _committed(self) -> Notes:
        core = self._membership.metadata.core
        return notes_of(core.configuration_at(core.state.log.commit_index))

    def callers(self) -> list[Hello]:
        """Those that are connected."""
        if self._transport is None:
            return []
        callers = self._transport.callers
        return [hello for node, hello in sorted(callers.hellos.items()) if callers.has(node)]

    def missing(self) -> list[NodeId]:
        """The members that have not called. A node that is not admitted misses none."""
        return self._absent() if self.is_admitted else []

    def empty_nodes(self) -> list[NodeId]:
        """Those of this node and its callers that take part in no group."""
        standings = {hello.node: hello.credentials.standing for hello in self.callers()}
        standings[self._settings.id] = self.standing
        return [NodeId(node) for node, standing in standings.items() if standing < Standing.FOUNDING]

    def _records(self) -> list[Directory]:
        """What this node and its callers know of its directory. A record of the present one is committed."""
        found = [self._committed().directories.get(self._settings.id)]
        found += [hello.credentials.known for hello in self.callers()]
        return [each for each in found if each is not None]

    def _is_displaced(self) -> bool:
        return any(each.id not in (NEVER_STARTED, self.directory_id) for each in self._records())

    # -- the handshake

    def _credentials(self) -> Credentials:
        stored = self._store.identity
        return Credentials(
            self.cluster_id, stored.directory_id, self.standing, stored.admitted, stored.former_cluster_id
        )

    def credentials_for(self, node: NodeId) -> Credentials:
        assert self._transport is not None
        callers, known = self._transport.callers, self._committed().directories.get(node)
        latest = notes_of(self._latest()).directories.get(node)
        if known is None and latest is not None and latest.id != NEVER_STARTED and callers.has(node):
            # A restarted node may not know what is committed. Only an admission needs that.
            shown = callers.hellos[node].credentials
            known = latest if shown.standing < Standing.FOUNDING and shown.directory != latest.id else None
        return changed(
            self._credentials(),
            known=known,
            echo=callers.hellos[node].incarnation if callers.has(node) else 0,
            moved=self.book.moved(notes_of(self._latest())),
            level=self.levels.active,
        )

    def screen(self, hello: Hello) -> Refusal | None:
        refusal = self._refusal_of(hello)
        if refusal is None:
            assert self._transport is not None
            before = self._transport.callers.hellos.get(NodeId(hello.node))
            if before is not None and before.credentials.directory != hello.credentials.directory:
                for group in self._shards.groups.values():
                    group.core.forget_progress(NodeId(hello.node))
            self._hurry()
            for node, address in hello.credentials.moved.items():
                self.book.find(NodeId(node), address)
        return refusal

    def _refusal_of(self, hello: Hello) -> Refusal | None:
        if self.levels.active < LEVEL_MIN and (refusal := old_peer_refusal(hello, self._settings.id)) is not None:
            self._has_met_data |= hello.credentials.standing is Standing.MEMBER
            self._old_peer = refusal.reason
            return refusal
        known = notes_of(self._latest()).directories.get(hello.node)
        return self._screening.refusal(hello, self._credentials(), known, self.lost()) or self.levels.refusal(hello)

    def refused(self, node: NodeId, refusal: Refusal) -> None:
        """Raises: Fatal for a lost node, unless it is part of a majority that serves."""
        if not (refusal.is_lost and self._outvotes(node)):
            check_not_lost(node, refusal)
        if refusal.reason and self._may_follow_stranger():
            self._has_met_data = True
            with suppress(StorageError):
                self._save(cluster_id="")

    def _outvotes(self, recovered: NodeId) -> bool:
        """Returns whether this node goes on although another has declared it lost, because it may have later writes."""
        if not self._has_had_leader or self._transport is None:
            return False
        members = [hello.node for hello in self.callers() if hello.credentials.standing is Standing.MEMBER]
        has_majority = has_quorum(self._latest(), {self._settings.id, *map(NodeId, members)})
        problem = f"node {recovered} was recovered as a cluster of its own beside this majority; stop one of them"
        if has_majority and problem != self._reported:
            self._reported = problem
            console.log("warning", problem)
        if has_majority or self._doubted_since is None:
            self._doubted_since = None if has_majority else self._transport.now()
            return True
        return self._transport.now() < self._doubted_since + QUIET_SECONDS

    def _may_follow_stranger(self) -> bool:
        """Whether this node has never voted, and has its cluster's id only from a caller that is gone."""
        is_learnt = bool(self._store.identity.cluster_id) and not self._settings.invitation.cluster_id
        return is_learnt and self.standing < Standing.FOUNDING and not self.callers()

    def passes(self, message: PeerMessage) -> bool:
        """Whether a node that is not admitted handles a message."""
        if type(message) is Consensus and message.shard == METADATA:
            return self.standing is Standing.FOUNDING
        if type(message) is SettingsNews:  # a first member serves its clients only once the others can count on it
            return not self._settings.members
        return type(message) not in _OF_VOTERS

    def _enforce(self) -> None:
        """Makes the groups and the transport follow the standing."""
        standing = self.standing
        for shard, group in self._shards.groups.items():
            group.core.state.is_barred = standing < (Standing.FOUNDING if shard == METADATA else Standing.MEMBER)
        state = self._membership.metadata.core.state
        if not state.term:  # the first checkpoint may list this node as a voter, which it was with another directory
            state.forgotten_index = Index(self._store.identity.forgotten_index)
        if self._transport is not None:
            self._transport.callers.is_admitted = self.is_admitted

    # -- steps

    def tick(self) -> None:
        """Takes the next step, for this node and as metadata leader for the others."""
        self.levels.tick()
        transport = self._transport
        if transport is None:
            return
        self._has_had_leader |= self._membership.metadata.leader is not None
        self._drop_refused(transport)
        if self.levels.active < LOGGED_FILES:
            self.agreement.send(self.callers())
        with suppress(StorageError):  # the disk is full; the next tick tries again
            self._learn_cluster(transport)
            self._advance(transport)
        if self._membership.metadata.is_settled():
            with suppress(Retryable, ClientError):
                self._lead()
        transport.update_credentials()
        if self.is_busy():
            self._campaign_first()

    def _save(self, **fields: Any) -> None:
        self._store.keep_admission(**fields)
        self._hurry()

    def _hurry(self) -> None:
        if self._transport is not None:
            self._busy_until = self._transport.now() + BUSY_SECONDS

    def _drop_refused(self, transport: Transport) -> None:
        for hello in self.callers():
            if self._refusal_of(hello) is not None:  # its next call is refused with the reason
                transport.callers.hang_up(NodeId(hello.node))

    def _learn_cluster(self, transport: Transport) -> None:
        if self._store.identity.cluster_id:
            return
        noted = self._committed().cluster_id
        found = [self.cluster_id, noted if noted == notes_of(self._latest()).cluster_id else ""]
        found += [hello.credentials.cluster_id for hello in self.callers()]
        if cluster_id := next(filter(None, found), ""):
            self._save(cluster_id=cluster_id)
            self._drop_refused(transport)  # another cluster's record must not admit this node

    def _advance(self, transport: Transport) -> None:
        own = [each for each in self._records() if each.id == self.directory_id]
        record = max(own, key=lambda each: each.admitted, default=None)
        if self.is_admitted:
            if record is not None and record.admitted > self._store.identity.admitted:
                self._save(admitted=record.admitted)
            return
        if record is not None:
            self._admit(record)
        elif self.standing is Standing.EMPTY and self._is_displaced():
            if not self._settings.is_witness:
                self._save(standing=int(Standing.REPLACING))
        elif self.standing is Standing.EMPTY and self._may_found(transport):
            self._save(standing=int(Standing.FOUNDING))
        is_due = (
            self._is_displaced() or bool(self._differences()) or transport.now() - self._attached_at > REPORT_SECONDS
        )
        if record is None and self.standing < Standing.FOUNDING and is_due and self._reported != self.problem():
            self._reported = self.problem()
            console.log("warning", self._reported)
        self._enforce()

    def _admit(self, record: Directory) -> None:
        """Only a first member keeps the replicas that its file has given it: others could form an old majority."""
        is_first = record.is_first or self.standing is Standing.FOUNDING
        if is_first or self._hosting.discard_first_replicas():
            was_replacing = self.standing is Standing.REPLACING
            forgotten_index = 0 if is_first else record.admitted[1]
            member, level = int(Standing.MEMBER), max(self.levels.active, LEVEL_MIN)
            self._save(standing=member, admitted=record.admitted, forgotten_index=forgotten_index, level=level)
            if was_replacing:
                console.log("info", "the cluster has admitted this node's new data directory")

    def _may_found(self, transport: Transport) -> bool:
        first, callers, now = self._latest(), self.callers(), transport.now()
        standings = {hello.credentials.standing for hello in callers}
        self._has_met_data |= not standings.isdisjoint((Standing.MEMBER, Standing.REPLACING))
        empty = {self._settings.id, *(NodeId(hello.node) for hello in callers)}
        if self.cluster_id or self._has_met_data or not first.votes(self._settings.id) or not has_quorum(first, empty):
            self._quorum_since = None
            return False
        if self._quorum_since is None:
            self._quorum_since = now
        has_waited = now - self._quorum_since >= FOUNDING_SECONDS and not self._awaited()
        is_complete = first.members() <= empty or (self._settings.founds_with_majority and has_waited)
        return is_complete and self._differences() == {}

    def _differences(self) -> dict[bytes, NodeId] | None:
        """Returns `Agreement.differences` for the first members of a new cluster, unless one runs 0.10.0."""
        peers = [hello for hello in self.callers() if hello.node in self._settings.members]
        levels = [self.levels.highest, *(hello.level_max for hello in peers)]
        is_new = not self.is_admitted and not self._has_met_data and min(levels) >= LOGGED_FILES
        return self.agreement.differences(peers) if is_new else {}

    def _absent(self) -> list[NodeId]:
        """Returns the members that are not accepted as callers."""
        return sorted(self._latest().members().difference({self._settings.id, *(each.node for each in self.callers())}))

    def _awaited(self) -> list[NodeId]:
        """Returns the absent members at whose address something runs."""
        transport, missing = self._transport, self._absent()
        return [node for node in missing if transport and transport.now() < transport.last_sign(node) + QUIET_SECONDS]

    def _campaign_first(self) -> None:
        """A new group does not wait for an election timeout: its shards have waited for the metadata group already."""
        present = {self._settings.id, *(NodeId(hello.node) for hello in self.callers())}
        for group in self._shards.groups.values():
            state = group.core.state
            if not state.term and state.may_campaign:
                order = (state.preferred, self._membership.metadata.leader, *state.configuration.voters)
                able = [node for node in order if node in present and node and state.configuration.may_lead(node)]
                if able[:1] == [self._settings.id]:
                    group.core.campaign()

    # -- the metadata leader

    def with_directories(self, current: Configuration) -> Configuration:
        """With the directories and addresses of this node and its callers."""
        assert self._transport is not None
        cluster_id = self.cluster_id or notes_of(current).cluster_id or new_id(self._rng)
        target = registry.opened(current, cluster_id, is_new=self.standing is Standing.FOUNDING)
        if self.standing is Standing.FOUNDING and not notes_of(current).directories:
            target = self.levels.founded(target)
        index = self._membership.metadata.core.state.log.last_index + 1
        for hello in (changed(self._transport.hello, credentials=self._credentials()), *self.callers()):
            target = registry.recorded(target, hello, self._settings.addresses.get(NodeId(hello.node)), index)
        return target

    def _lead(self) -> None:
        """Raises: Retryable, ClientError."""
        current = self._latest()
        if self._membership.metadata.core.is_changing() or current.is_joint:
            return
        target = self.with_directories(registry.without_lost(current, self.lost()))
        news = ""
        for hello in self.callers():
            if target == current and hello.credentials.standing is Standing.REPLACING:
                target = registry.replacing(current, hello)
                step = "removing its replicas" if hello.node in current.members() else "adding it again"
                news = f"node {hello.node} has lost its data directory: {step}" if target != current else ""
        if target != current:
            self._membership.change(target)
            self._hurry()
            if news:
                console.log("warning", news)
