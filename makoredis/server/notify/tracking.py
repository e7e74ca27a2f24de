"""Client side caching: which client may hold which keys in its own memory, and telling it when they change.

A client that tracks is told of a key once: then it is expected to forget it, and is not told again until it reads it
again. A broadcasting client is told of every change of keys with its prefixes, once per turn.

Invalidations follow from the effects of *final* transactions (`Change`), so that nobody forgets a value for a
change that never took place. A read may show a change before it is final (its reply waits, the change's announcement
comes later): what was read is remembered with its timestamp, and an older one's
announcement doesn't invalidate it. A client may hold the results of several reads of a key (HGET of two fields), so the
first and the last of them are remembered: a change between the two is told, and the key stays tracked.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import cast

from makoredis.cluster.jobs import Steps
from makoredis.cluster.net.feed_messages import Change
from makoredis.cluster.node import Node
from makoredis.commands.table import CommandRow
from makoredis.data.tables import LARGE_SIZE, delete, shrink
from makoredis.server.config.config import Config
from makoredis.server.lookup.reach import TIED
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.caching import Mode, Tracking
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from resp.encode import encode
from resp.replies import Push

_TOLD_ALL_MAX = 64
"""Remembered so that the parts of one transaction in several shards are told once."""
_CLOSED_SHARE = 8
"""The table is swept when closed sessions may own an eighth of it, so each read pays for eight steps at most."""

CHANNEL = b"__redis__:invalidate"
"""Where a client of RESP2 hears of another client's keys."""

Readers = dict[int, tuple[int, int]]
"""By session, the numbers of the last transactions before its first and its last read of a key."""


@dataclass(slots=True)
class Prefix:
    """A prefix that somebody wants to hear of, and the keys changed in this turn, each with its only author or 0."""

    sessions: dict[int, Session] = field(default_factory=dict)
    changed: dict[bytes, int] = field(default_factory=dict)


class TrackingTable:
    """Who has read what since it last changed. A job removes the entries of closed connections."""

    def __init__(self, node: Node, config: Config, clients: ClientTable) -> None:
        self.node = node
        self.config = config
        self.clients = clients
        self.keys: OrderedDict[bytes, Readers] = OrderedDict()
        """By key, the sessions that have read it."""
        self.item_count = 0
        self._added_counts: Counter[int] = Counter()
        """By open session, how many entries it has ever added."""
        self._closed_count = 0
        """The sum of that over the sessions that have closed since the last sweep began."""
        self._is_sweeping = False
        self.prefixes: dict[bytes, Prefix] = {}
        self._prefix_lengths: Counter[int] = Counter()
        self._changed_prefixes: dict[bytes, Prefix] = {}
        """Those with keys that were changed in this turn."""
        self.sessions: dict[int, Session] = {}
        self._told_all: deque[int] = deque(maxlen=_TOLD_ALL_MAX)
        """The last transactions by which everything was to be forgotten, by their versions."""

    # -- who tracks

    def enable(self, session: Session, wanted: Tracking) -> None:
        """Begins to track for a session, or changes how; prefixes add up."""
        if session.tracking is not None:
            wanted.take_over(session.tracking)
        for prefix in wanted.prefixes:
            if prefix not in self.prefixes:
                self.prefixes[prefix] = Prefix()
                self._prefix_lengths[len(prefix)] += 1
            self.prefixes[prefix].sessions[session.id] = session
        session.set_tracking(wanted)
        self.sessions[session.id] = session

    def disable(self, session: Session) -> None:
        """Ends a session's tracking. As in Redis, its entries stay while it is open."""
        if session.id not in self.clients.by_id:
            self._closed_count += self._added_counts.pop(session.id, 0)
            if self._is_sweep_due() and not self._is_sweeping:
                self._is_sweeping = True
                self.node.jobs.start("freeing", self._sweep())
        if session.tracking is None:
            return
        for prefix in session.tracking.prefixes:
            entry = self.prefixes[prefix]
            del entry.sessions[session.id]
            if not entry.sessions:
                delete(self.prefixes, prefix)
                self._prefix_lengths -= Counter([len(prefix)])
        session.set_tracking(None)
        del self.sessions[session.id]
        if not self.sessions:
            # Nobody hears of changes from now on, so nothing in the table would be current.
            self.keys.clear()
            self.item_count = 0

    def _is_sweep_due(self) -> bool:
        return _CLOSED_SHARE * self._closed_count > self.item_count

    def _sweep(self) -> Steps:
        while self._is_sweep_due():
            self._closed_count = 0
            for key in list(dict.keys(self.keys)):  # the order of an OrderedDict takes a lookup for each key
                readers = self.keys.get(key, {})
                for id in [id for id in readers if id not in self.clients.by_id]:
                    self._forget(key, readers, id)
                shrink(readers)
                yield None
        if len(self.keys) < LARGE_SIZE // 8:  # a dict keeps its largest size, and this copy is short
            self.keys = self.keys.copy()
        self._is_sweeping = False

    # -- what is read

    def asks_request(self, session: Session) -> None:
        """`asks` for a session's request, in which each step may have its own CLIENT CACHING."""
        request = session.request
        tracking, routes, asides = _wishes(session), request.routes, request.asides or {}
        cached: list[bool] = []
        while (at := len(cached)) < len(routes):
            words = [argv[2] for route, argv in asides.get(at, ()) if route.name == "CLIENT|CACHING"]
            cached += [tracking.caches(words)] * (request.step_end(at) - at)
        on_keys = [at for at, route in enumerate(routes) if route.is_on_keys()]
        self.asks(session, [(routes[at], request.commands[at]) for at in on_keys], [cached[at] for at in on_keys])

    def asks(
        self,
        session: Session,
        commands: Sequence[tuple[Route, Sequence[bytes]]],
        cached: Sequence[bool] = (),
        *,
        is_retry: bool = False,
    ) -> None:
        """Notes what a client is about to be answered. The commands take effect together, so the change of a key that
        they also read has the timestamp of that read.

        Args:
            cached: by command, whether the client may keep what it reads; empty: as its mode says now.
        """
        tracking = _wishes(session)
        if is_retry:  # a blocking command's last attempt gave the client nothing to keep
            self._forget_keys(session, tracking.provisional)
        writes_twice = tracking.no_loop and sum(route.is_write for route, _ in commands) > 1
        tracking.begin_request(_written_by(commands), session.seen_ts, len(commands) == 1, writes_twice)
        cached = cached or [tracking.caches()] * len(commands)
        if not any(cached):
            return
        for (route, argv), is_cached in zip(commands, cached):
            may_change = route.is_write or (route.runs_scripts and "readonly" not in route.row.flags)
            tracking.note_command(is_cached and route.runs_scripts, may_change)
            if may_change and route.runs_scripts:
                tracking.stale.update(tracking.reading)  # it need not name what it changes
            if route.row.group == "scripting" or "readonly" in route.row.flags:
                for key in route.row.keys(argv) if is_cached else ():
                    self._note_asked(session, key)
            elif route.is_write and tracking.reading:
                names_all = route.row.key_specs and not route.kind & TIED
                written = tracking.reading.keys() & (route.row.keys(argv) if names_all else tracking.reading)
                tracking.stale.update(written)
                tracking.reread.difference_update(written)
        tracking.note_provisional()

    def _note_asked(self, session: Session, key: bytes) -> None:
        tracking = _wishes(session)
        tracking.reread.add(key)
        if key not in tracking.reading:
            tracking.reading[key] = None
            readers = self.keys.setdefault(key, {})
            if session.id in readers:
                tracking.stale.add(key)
            else:
                self.item_count += 1
                self._added_counts[session.id] += 1
            # Until it is known as of when the answer is; a change that is announced before goes behind it.
            readers[session.id] = (readers.get(session.id, (0, 0))[0], 0)

    def answered(self, session: Session, ts: int) -> None:
        """What the session asked for is as of this timestamp."""
        tracking = _wishes(session)
        for key in tracking.note_answer(ts, session.wait.reason is not None and self._may_hold_written(session)):
            readers = self.keys.get(key)
            if readers is None or session.id not in readers:
                continue
            seen = ts - (tracking.may_change and key in tracking.stale)
            last = max(ts if key in tracking.reread or tracking.keeps_reads else seen, tracking.asked_ts)
            readers[session.id] = (min(readers[session.id][0] or seen, seen), last)
            if tracking.meanwhile.get(key, 0) > ts:
                self._forget(key, readers, session.id)
                self._send(session, [key])

    def _may_hold_written(self, session: Session) -> bool:
        """Whether a client has to hear of its own request's changes."""
        tracking = _wishes(session)
        keys, prefixes = tracking.written, tuple(tracking.prefixes)
        if keys is None or tracking.no_loop:
            return not tracking.no_loop
        return any(key.startswith(prefixes) or session.id in self.keys.get(key, ()) for key in keys)

    def release_replies(self, complete_ts: int, earliest: float) -> int:
        """Sends the held replies, each with the invalidations of its request, as Redis does.

        Args:
            complete_ts: the changes up to here have been announced.
            earliest: a reply that was held before this time leaves in any case. Its client forgets what may be stale.
        Returns: the highest timestamp that a reply still waits for; 0: none.
        """
        held, self.clients.held_replies, awaited_ts = self.clients.held_replies, [], 0
        for session, data, since in held:
            tracking = session.tracking
            if tracking is not None and tracking.awaited_ts > complete_ts:
                if since > earliest:
                    self.clients.held_replies.append((session, data, since))
                    awaited_ts = max(awaited_ts, tracking.awaited_ts)
                    continue
                self._send(session, tracking.written)
            if tracking is not None:
                tracking.release_reply()
            self.clients.reply(session, data)
        return awaited_ts

    def script_calls(self, session: Session, row: CommandRow, argv: Sequence[bytes]) -> None:
        """A script of the session's request calls a command. A read of an undeclared key in a workspace is noted in
        time: its first run is void, and the key is fetched afterwards."""
        tracking = _wishes(session)
        if not tracking.is_cached:
            return
        if "readonly" in row.flags:
            for key in row.keys(argv):
                self._note_asked(session, key)
                tracking.script_reads.add(key)
                if not tracking.is_alone:
                    tracking.stale.add(key)  # a later command may change it
        elif row.is_write:
            written = tracking.script_reads.intersection(row.keys(argv)) if row.key_specs else tracking.script_reads
            tracking.stale.update(written)
            tracking.reread.difference_update(row.keys(argv) if row.key_specs else written)

    def script_ended(self, session: Session) -> None:
        """Keys that the script has declared and not read are not its client's to keep."""
        tracking = _wishes(session)
        keys = tracking.take_provisional()
        self._forget_keys(session, [key for key in keys if key not in tracking.script_reads])

    def _forget_keys(self, session: Session, keys: Iterable[bytes]) -> None:
        for key in keys:
            readers = self.keys.get(key)
            if readers is not None and session.id in readers:
                self._forget(key, readers, session.id)

    # -- what changes

    def concerns(self, change: Change) -> bool:
        """Whether a client may hold something that a transaction has changed."""
        keys = change.keys
        if None in keys or not self.keys.keys().isdisjoint(cast("list[bytes]", keys)):
            return True
        return bool(self.prefixes) and any(key is not None and self._prefixes_of(key) for key in keys)

    def _prefixes_of(self, key: bytes) -> list[bytes]:
        """Returns the prefixes of a key that somebody wants to hear of."""
        return [key[:length] for length in self._prefix_lengths if key[:length] in self.prefixes]

    def announce(self, change: Change) -> None:
        """Tells those who have read what a final transaction has changed."""
        author, has_told_all = self._author(change), False
        for key in change.keys:
            if key is None:
                if not has_told_all:
                    self._invalidate_all(change.ts)
                has_told_all = True
            else:
                self._invalidate_key(key, author, change.ts)

    def _author(self, change: Change) -> int:
        """The client whose transaction it was, if that is a client of this node and known; else 0."""
        if change.request is not None and change.request[0] == self.node.incarnation:
            return change.request[1]
        return 0 if change.id is None else self.node.shards.coordinator.authors.get(change.id, (0, 0))[0]

    def _invalidate_key(self, key: bytes, author: int, version: int) -> None:
        for prefix in self._prefixes_of(key) if self.prefixes else ():
            entry = self._changed_prefixes[prefix] = self.prefixes[prefix]
            entry.changed[key] = author if entry.changed.get(key, author) == author else 0
        readers = self.keys.get(key)
        if readers is None:
            return
        for id, (first, last) in list(readers.items()):
            if first >= version:
                continue
            session = self.sessions.get(id)
            if session is not None and last >= version:
                is_told = self._hears_of(session, id == author)
                readers[id] = (last if is_told else version, last)
                if is_told:
                    self._send(session, [key])
                continue
            if session is not None and self._waits_for_answer(session, key, version):
                continue
            if session is not None and id == author and _wishes(session).no_loop and key in _wishes(session).reading:
                continue  # it reads the key again, behind its own change, and would not be told to forget that
            self._forget(key, readers, id)
            if session is not None and self._hears_of(session, id == author):
                self._send(session, [key])

    def _hears_of(self, session: Session, is_author: bool) -> bool:
        """Whether a client is told of the change of a key that it has read."""
        tracking = _wishes(session)
        return tracking.mode is not Mode.BROADCAST and not (tracking.no_loop and is_author)

    def _waits_for_answer(self, session: Session, key: bytes, version: int) -> bool:
        """Whether a client is reading a key of which it holds nothing. If the answer shows this change already, there
        is nothing to be forgotten; `answered` will see to it."""
        tracking = _wishes(session)
        if key not in tracking.reading or key in tracking.stale:
            return False
        tracking.meanwhile[key] = max(version, tracking.meanwhile.get(key, 0))
        return True

    def _forget(self, key: bytes, readers: Readers, id: int) -> None:
        del readers[id]
        self.item_count -= 1
        if not readers:
            del self.keys[key]

    def _invalidate_all(self, version: int) -> None:
        """A whole database has changed. Keys are remembered without theirs.

        Each shard says so. A client is told once, and again if it has read meanwhile
        what another shard showed before.
        """
        is_told = version in self._told_all
        forgotten: set[int] = set()
        for key, readers in list(self.keys.items()):
            for id, (first, last) in list(readers.items()):
                session = self.sessions.get(id)
                if first < version <= last:
                    readers[id] = (last, last)
                    forgotten.add(id)
                elif last < version and (session is None or not self._waits_for_answer(session, key, version)):
                    self._forget(key, readers, id)
                    forgotten.add(id)
        if not is_told:
            self._told_all.append(version)
        for session in list(self.sessions.values()):
            if not is_told or session.id in forgotten:
                self._send(session, None)

    def emptied(self, ts: int) -> None:
        """Databases were emptied that may have been empty, which no shard logs."""
        if ts not in self._told_all:
            self._invalidate_all(ts)

    def end_turn(self) -> None:
        """Tells the broadcasting clients of this turn's changes, and keeps the table within its limit."""
        entries, self._changed_prefixes = self._changed_prefixes, {}
        for _, entry in sorted(entries.items()):
            changed, entry.changed = entry.changed, {}
            self._broadcast(entry, changed)
        limit = self.config.tracking_keys_max
        while limit and len(self.keys) > limit:
            key, readers = self.keys.popitem(last=False)
            self.item_count -= len(readers)
            for id in readers:
                session = self.sessions.get(id)
                if session is not None and _wishes(session).mode is not Mode.BROADCAST:
                    self._send(session, [key])

    def _broadcast(self, entry: Prefix, changed: dict[bytes, int]) -> None:
        keys = sorted(changed)
        for id, session in list(entry.sessions.items()):
            others = [key for key in keys if changed[key] != id] if _wishes(session).no_loop else keys
            if others:
                self._send(session, others)

    def tell(self, session: Session, keys: Iterable[bytes]) -> None:
        """Has a client forget keys of which it is not known whether they have changed."""
        for key in keys:
            self._send(session, [key])

    def _send(self, session: Session, keys: list[bytes] | None) -> None:
        """Tells a client, or the one that it has named, which keys to forget; None = all."""
        tracking = _wishes(session)
        target = self.clients.by_id.get(tracking.redirect) if tracking.redirect else session
        if target is None:
            tracking.mark_broken()
            if session.protocol >= 3:
                session.push(encode(Push((b"tracking-redir-broken", tracking.redirect)), 3))
        elif target.protocol >= 3:
            target.push(encode(Push((b"invalidate", keys)), 3))
        elif tracking.redirect and target.subscription_count():
            target.push(encode((b"message", CHANNEL, keys), 2))


def _written_by(commands: Sequence[tuple[Route, Sequence[bytes]]]) -> list[bytes] | None:
    """The keys that commands may change; None: any."""
    keys: list[bytes] = []
    for route, argv in commands:
        is_script = route.runs_scripts and "readonly" not in route.row.flags
        if is_script or (route.is_write and not route.row.key_specs):
            return None
        if route.is_write:
            keys += route.row.keys(argv)
    return keys


def _wishes(session: Session) -> Tracking:
    """Those of a session that tracks."""
    tracking = session.tracking
    assert tracking is not None
    return tracking
