"""Replicates users and shared parameters. They are the value of one key in the metadata group.

A node sends its edits to that group's leader, until the committed settings show them. The leader sends each committed
version to all its peers, so a witness and a node that is no member get it too. A node also asks after its start, an
election and a reconnection, because it may have missed a version.

A client's reply waits until its edit is committed, and then until the leaders enforce it (`propagation`).
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf

from makoredis.base.errors import BadValue, ClientError
from makoredis.base.ids import NodeId
from makoredis.base.levels import LOGGED_FILES
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.log.log_owner import nothing
from makoredis.cluster.net.messages import SettingsNews, SettingsRequest
from makoredis.cluster.node import Node
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.effects import SetString
from makoredis.server.config.config import Config
from makoredis.server.lookup.routes import NO_REPLY
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.settings.local import LocalSettings
from makoredis.server.settings.model import (
    SHOWS_CLUSTER,
    Edit,
    Entries,
    Settings,
    Source,
    decides_rights,
    decode_edits,
    decode_settings,
    digest,
    edited,
    pruned,
    with_files,
)
from makoredis.server.settings.propagation import Propagation
from makoredis.server.state.outage import UNKNOWN_OUTCOME
from makoredis.server.turn.agenda import SETTINGS, Agenda
from makoredis.txn.shard.participant import Participant
from resp.encode import encode
from resp.replies import Error, Reply

KEY = b"settings"
"""In database 0 of the metadata group."""
RETRY_SECONDS = 0.5
DROPPED = Error(b"UNKNOWN a user lost its rights while its change was under way, so this one may not have been made")


@dataclass(slots=True)
class _Held:
    """A reply that waits for its edit to be committed."""

    session: Session
    data: bytes
    first: int
    last: int
    """Its edits are among those from the first number to the last."""
    deadline: float
    needs_all: bool
    """See `Propagation.wait`."""


class SharedSettings:
    """One node's side of the protocol, and the leader's while it leads."""

    def __init__(
        self,
        node: Node,
        config: Config,
        agenda: Agenda,
        local: LocalSettings,
        clients: ClientTable,
        on_answer: Callable[[], None],
    ) -> None:
        self._node = node
        self._config = config
        self._agenda = agenda
        self._clients = clients
        self.local = local
        self.propagation = Propagation(node, config, agenda, local, self._adopt_logged)
        self.on_answer = on_answer
        self.asked = 0
        self.answered = 0
        """The numbers of the last request that is wanted, and of the last one that a leader has answered."""
        self._is_starting = node.is_replicated
        """Whether the leader has yet to answer for the first time."""
        self._sent = (0, 0, 0)
        """Number, leader and term."""
        self._sent_at = -inf
        self._held: list[_Held] = []
        self.in_exec: dict[int, int] = {}
        """The sessions whose running EXEC has made an edit, each with the number of its first one."""
        self._inbox: dict[NodeId, SettingsRequest] = {}
        """At the leader."""
        self._checked: tuple[object, Settings | None, bool] = (None, None, False)
        """The logged value and the file's settings that were last compared, and whether they differ."""
        self._last_decoded = (b"", Settings())
        """Each version arrives several times, in messages and in the log. It is decoded once."""
        self._proven: dict[NodeId, tuple[int, int]] = {}
        """Without leases: the incarnation of each node for which this leader has committed a version, and the term."""

    def start(self) -> None:
        """Raises: Fatal."""
        is_alone = not self._node.is_replicated
        self.local.start(self._logged() if is_alone else Settings())
        has_logged = self._node.shards.definitions.local[METADATA].space.by_id[0].stored(KEY) is not None
        if has_logged and not is_alone:  # before an edit builds on it
            self._node.verifier.standing.doubt(METADATA, (0, KEY), nothing)
        self._node.identity.agreement.own = self.local.digests()
        if is_alone:
            self.local.report_overridden()
        if self.local.pending or not is_alone or self._has_unlogged():
            self.ask()

    def _has_unlogged(self) -> bool:
        """Returns whether this node still follows its files, although the log may take their place."""
        is_due = self._node.levels.active >= LOGGED_FILES and not self.local.committed.is_whole
        return is_due and bool(self.local.of_files)

    def ask(self) -> int:
        """Has the leader asked. The settings here are as of now or later once `answered` has reached the result."""
        self.asked += 1
        self._agenda.announce(SETTINGS)
        return self.asked

    def is_waiting(self) -> bool:
        return self.answered < self.asked or bool(self._held or self._inbox) or self.propagation.is_waiting()

    # -- commands

    def replicate(self, session: Session, command: str, edits: list[Edit], reply: Reply) -> Reply:
        """Replicates what a command has changed on this node. Returns what its handler returns. Raises: ClientError.

        Without edits, the reply still waits for the leaders: the command may repeat one that has ended in UNKNOWN.
        """
        local, first = self.local, self.local.last_number() + 1
        if edits:
            if self._node.is_replicated and not session.is_internal:
                author = local.author(session.user.name, command)
                edits = [changed(edit, author=author) for edit in edits]
            local.list_file_users()
            local.submit(edits)
            self.ask()
        if not self._node.is_replicated:  # the file makes it durable
            if local.failure:
                raise ClientError(f"MISCONF the change is applied, but could not be saved: {local.failure}")
            return reply
        if session.in_exec:
            self.in_exec.setdefault(session.id, first)
            return reply
        self._hold(session, encode(reply, session.protocol), first)
        return NO_REPLY

    def keep_single(self) -> None:
        """Records, before the reply, that this single node has refused CLUSTER INFO."""
        self.local.submit(self.local.edits({SHOWS_CLUSTER: [b"except-info"]}))
        self.ask()

    def saved(self, entries: Entries) -> None:
        """A command has written these to this node's files."""
        local = self.local
        local.note_file(entries)
        local.list_file_users()
        new = {key: value for key, value in entries.items() if local.committed.saved.get(key) != digest(value)}
        local.submit(local.edits(new, Source.SAVED_FILE) if self._node.is_replicated else [])
        if local.pending:
            self.ask()

    def reply_to_exec(self, session: Session, data: bytes) -> None:
        """For a session in `in_exec`: the reply waits for the changes that its block has made."""
        self._hold(session, data, self.in_exec.pop(session.id))

    def _hold(self, session: Session, data: bytes, first: int) -> None:
        self._agenda.announce(SETTINGS)
        deadline = self._node.now() + self._config.request_timeout_seconds
        pending = self.local.pending
        needs_all = not pending or any(edit.key and decides_rights(edit.key) for edit in pending)
        self._held.append(_Held(session, data, first, self.local.last_number(), deadline, needs_all))
        self._clients.waits.hold(session)

    # -- the turn

    def tick(self) -> None:
        """Asks a new leader, whose predecessor may have committed a version without sending it."""
        if self.local.failure:
            self.local.save()
        self._has_two_versions()
        self.propagation.tick()
        is_answered = self._node.is_replicated and self.answered == self.asked
        if is_answered and (self._node.shards.leaders.of(METADATA) != self._sent[1:] or self._has_unlogged()):
            self.ask()

    def end_turn(self) -> None:
        if self.answered < self.asked:
            self._send_request()
        if self._inbox:
            self._lead()
        if self._held:
            self._held = [held for held in self._held if not self._release(held)]
        valid = self._node.shards.authority.valid
        if self.propagation.end_turn():
            self._clients.defer(nothing)  # the next turn proposes a floor
        if self._node.shards.authority.valid > valid:
            self.on_answer()

    def _send_request(self) -> None:
        node, local = self._node, self.local
        leader = node.shards.leaders.reachable(METADATA)
        if not leader[0] or (self._sent == (self.asked, *leader) and node.now() < self._sent_at + RETRY_SECONDS):
            return
        self._sent, self._sent_at = (self.asked, *leader), node.now()
        version, edits = local.committed.version, wire_encode(local.pending)
        needs_files = node.settings.has_joined or self._has_unlogged()
        request = SettingsRequest(node.incarnation, self.asked, version, edits, needs_files)
        node.shards.wake(METADATA)
        self._send(NodeId(leader[0]), request)

    def _release(self, held: _Held) -> bool:
        """Passes a reply on if its edit is committed or overdue. Returns whether it has."""
        committed = self.local.committed
        if committed.dropped.get(self._node.settings.id, 0) >= held.first:
            self._reply(held, DROPPED)
        elif committed.applied.get(self._node.settings.id, 0) >= held.last:
            self.propagation.wait(partial(self._reply, held), version=committed.version, needs_all=held.needs_all)
        elif self._node.now() >= held.deadline:
            self._reply(held, UNKNOWN_OUTCOME)
        else:
            return False
        return True

    def _reply(self, held: _Held, error: Error | None) -> None:
        self._clients.reply(held.session, held.data if error is None else encode(error, held.session.protocol))

    # -- messages

    def _send(self, peer: NodeId, message: SettingsRequest | SettingsNews) -> None:
        if peer == self._node.settings.id:
            self.peer_message(peer, message)
        else:
            self._node.outbox.send(peer, message)

    def peer_message(self, sender: NodeId, message: SettingsRequest | SettingsNews) -> None:
        if isinstance(message, SettingsRequest):
            self._inbox[sender] = message
        else:
            if message.encoded:
                self.local.adopt(self._decoded(message.encoded))
            if message.incarnation == self._node.incarnation and message.number > self.answered:
                if self._is_starting:
                    self._is_starting = False
                    self.local.restore_guards()
                    self.local.report_overridden()
                self.local.list_file_users()
                self.answered = message.number
                self.on_answer()
            if self.local.pending and self.answered == self.asked:
                self.ask()

    def peer_connected(self, peer: NodeId) -> None:
        """Messages from or to that node may have been lost."""
        self.propagation.peer_connected(peer)
        if peer == self._node.shards.leaders.of(METADATA)[0]:
            self.ask()

    def _decoded(self, encoded: bytes) -> Settings:
        if encoded != self._last_decoded[0]:
            self._last_decoded = encoded, decode_settings(encoded)
        return self._last_decoded[1]

    # -- the leader

    def _logged(self) -> Settings:
        """Returns the settings in the metadata group's replica here; none if they cannot be decoded."""
        with suppress(BadValue, ValueError):
            value = self._node.shards.definitions.local[METADATA].space.by_id[0].get(KEY)
            return self._decoded(value) if isinstance(value, bytes) else Settings()
        return Settings()

    def _adopt_logged(self) -> int | None:
        """Puts the committed settings of this node's replica into force. Returns their version; None if unknown."""
        node, group = self._node, self._node.metadata
        participant = group.participant
        if group.is_witness() or (participant is not None and not participant.is_serving):
            return None
        is_sound = METADATA not in group.snapshot.outvoted
        if participant is not None:  # while its own edit is pending, it has adopted the version before that
            if is_sound and not participant.in_place.gate_of([(0, KEY)]) and self.local.adopt(self._logged()):
                self.propagation.send_settings()
            return self.local.committed.version
        logged = self._logged()
        is_stored = node.shards.definitions.local[METADATA].space.by_id[0].stored(KEY) is not None
        if not is_sound or (is_stored and not logged.version):
            return None
        self.local.adopt(logged)
        return logged.version

    def _has_two_versions(self) -> bool:
        """Returns whether this node's file and its replica differ in the same version of the settings.

        Replicas are compared and files are not. So the replica's copy counts, once a comparison has confirmed it.
        """
        node, committed = self._node, self.local.committed
        content = node.shards.definitions.local[METADATA].space.by_id[0].stored(KEY)
        if content is not self._checked[0] or committed is not self._checked[1]:
            logged = self._logged()
            self._checked = content, committed, logged.version == committed.version and logged != committed
        if not (self._checked[2] and node.is_replicated):
            return False
        node.verifier.standing.doubt(METADATA, (0, KEY), lambda: self.local.adopt(self._logged(), is_repair=True))
        return True

    def _lead(self) -> None:
        """Commits the edits of the requests, one version at a time, and then answers them."""
        group, local, names = self._node.metadata, self.local, [(0, KEY)]
        participant = group.participant
        if not group.is_leader:
            self._inbox.clear()
            return
        if participant is None or not group.is_serving() or not (group.has_lease() or group.is_leaseless()):
            return
        if not participant.in_place.is_free(names, is_exclusive=True) or participant.in_place.gate_of(names):
            return
        if self._has_two_versions() or METADATA in group.snapshot.outvoted:
            return  # every edit writes all users, so a wrong one would reach all nodes
        if local.adopt(self._logged()):
            self.propagation.send_settings()
        for peer, request in list(self._inbox.items()):
            settings = self._next_version(peer, request)
            if group.is_leaseless() and self._proven.get(peer) != (request.incarnation, group.term):
                settings = changed(settings, version=settings.version + 1)  # a deposed leader cannot commit it
            if settings is local.committed:
                del self._inbox[peer]
                encoded = wire_encode(settings) if request.version < settings.version else b""
                self.propagation.floors.send_floor(peer)
                self._send(peer, SettingsNews(encoded, request.incarnation, request.number))
            elif self._node.full_disk.refusal is None:
                self._proven[peer] = (request.incarnation, group.term)
                self._write(participant, pruned(settings, {peer, *group.core.status().configuration.members()}))
                return

    def _next_version(self, peer: NodeId, request: SettingsRequest) -> Settings:
        """Logs this node's files before any edit. The founding or `finalize` has checked that all members' agree."""
        settings, edits, stated = self.local.committed, decode_edits(request.edits), self.local.of_files
        if self._node.levels.active < LOGGED_FILES:
            if request.has_joined and not settings.shares_files:
                settings = with_files(settings, stated, is_whole=False)
        elif not settings.is_whole and (request.has_joined or edits or stated):
            settings = with_files(settings, stated, is_whole=True)
        result = edited(settings, peer, edits)
        return changed(result, version=result.version + 1) if result is settings is not self.local.committed else result

    def _write(self, participant: Participant, settings: Settings) -> None:
        access = participant.in_place.access
        access.is_replica = False
        settings = changed(settings, changed_us=self._node.shards.wall_us)
        self._last_decoded = wire_encode(settings), settings
        access.apply(SetString(0, KEY, self._last_decoded[0]))
        participant.in_place.commit([(0, KEY)])
        self._clients.defer(nothing)  # the next turn proposes it
