"""One consumer of the change feed.

It is a client of every node, as the archiver is. A round renews its hold, fetches the new entries, and releases the
transactions up to the timestamp at which all logs are closed. Idle logs are closed on request, which costs each an
empty entry, so that is asked for only while a transaction waits, and for progress.
"""

import re
import secrets
import time
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from itertools import chain
from math import inf
from operator import itemgetter
from threading import Event
from typing import IO, cast

from makoredis.base.record import changed, record
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import REFUSALS, first_of
from makoredis.client.wire import Address, Failed, Refused, Wire, code_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.commands.glob import matcher
from makoredis.copying.archive.archive import Stopped
from makoredis.copying.archive.follower import Follower, Gap, first_cursor, hold_at
from makoredis.copying.archive.format import Cursor
from makoredis.copying.archive.full_backups import BEGIN_SECONDS, begin_behind
from makoredis.copying.archive.nodes import (
    REPLY_SECONDS,
    Answers,
    Nodes,
    Report,
    committed_ts,
    describe,
    has_all_leaders,
    is_complete,
)
from makoredis.copying.archive.replay import apply_again
from makoredis.copying.feed.core_types import Command
from makoredis.copying.feed.position import Logs, logs_text, parse_position, position_text
from makoredis.copying.feed.timeline import Item, Timeline
from makoredis.copying.feed.translation import INTERNAL_KEYS, NotPublished, Wanted, commands_of, in_databases, steps_of
from makoredis.copying.loader import bulk
from makoredis.copying.loader.backup_file import (
    BackupFile,
    NotABackup,
    as_file,
    check_whole,
    incomplete_text,
    read_backup,
)
from makoredis.copying.loader.replay import Piece
from makoredis.copying.spool import temporary_file
from makoredis.data.effects import Effect
from makoredis.data.keyspace import Keyspace
from makoredis.server.settings.model import DEFAULT_USER, Entries, decode_settings
from makoredis.server.settings.replication import KEY as SETTINGS_KEY
from makoredis.server.state.lineage import id_of
from makoredis.server.state.takeovers import TAKEOVERS, Takeover, copies_of, records_in, takeovers_of
from makoredis.server.transfer.archives import OTHER_HISTORY, HoldRequest
from makoredis.server.transfer.standby import with_copy_record

ROUND_SECONDS = 0.04
"""A round costs a node about a millisecond, however little it fetches."""
IDLE_ROUND_SECONDS = 0.05
PROGRESS_SECONDS = 1.0
"""After so long without a change, an item without commands carries the position."""
ROUND_BYTES = 1 << 20
WAITING_BYTES_MAX = 4 << 20
"""Of transactions that wait for other logs. Beyond it, only those logs are read."""
HOLD_BEHIND_SECONDS = 10.0
"""The hold trails the consumer by so long, so a position need not be stored at once."""
TEMPORARY_US = 300_000_000
"""The lifetime of the hold of a consumer without a name."""
LOG_BYTES_DEFAULT = 1 << 30
MEMBERS_SECONDS = 2.0
"""A new feed waits so long for all members to take its hold."""
FIRST_BEGIN_SECONDS = 30.0
"""Each of several nodes has this time to begin a snapshot, before any gets more. So a hung disk is passed over."""
SET_TAKEOVERS = "TAKEOVERS"
"""This is no server's command. Its argument is the source's encoded records of takeovers from Redis."""
_NAME = re.compile(r"\w[\w.:-]{0,63}", re.ASCII)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Lost(Failed):
    """The feed cannot go on from its position."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"{reason}; start again with a snapshot, and name the consumer so that nodes keep the log")
        self.reason = reason


class OtherCluster(Lost):
    """The address leads to another history than that of the position."""


class Unreachable(Failed):
    """No node has responded in time."""


@record
class Change:
    """One or more whole transactions."""

    position: str | None
    """The feed resumes behind this change from here. None within a snapshot, which cannot be resumed."""
    ts: int
    """Unix microseconds."""
    commands: list[Command]

    @property
    def time(self) -> datetime:
        return _EPOCH + timedelta(microseconds=self.ts)


@record
class Subscription:
    consumer: str | None = None
    """None: the hold is temporary."""
    patterns: tuple[bytes, ...] = ()
    """Without any, all keys are wanted, and the definitions."""
    log_bytes: int = LOG_BYTES_DEFAULT
    has_messages: bool = False
    hidden: bytes = INTERNAL_KEYS
    """The prefix of keys that are left out."""
    keeps_user: bool = False
    """Whether it reads in place of a consumer that may log in as another user."""
    has_takeovers: bool = False
    """If this is set, the changes include `SET_TAKEOVERS`."""


@record
class Snapshot:
    """All data as of one moment."""

    definitions: Keyspace
    pieces: Callable[[], Iterator[Keyspace]]
    """The keys, a few at a time. It can be called again."""
    items: Callable[[], Iterator[list[bulk.Item]]]
    """It yields the same keys for a load."""


class DamagedKeys(Failed):
    """A snapshot lacks keys, because their values are damaged."""


def _whole(backup: BackupFile, pieces: Iterator[Piece], wanted: Wanted | None) -> Iterator[Piece]:
    """Yields a backup's pieces, and then raises DamagedKeys if they lack a wanted key."""
    yield from pieces
    if keys := [(db, key) for db, key in backup.damaged if wanted is None or wanted(key)]:
        raise DamagedKeys(incomplete_text(keys))


def consumer_name(text: str) -> str:
    """Raises: ValueError."""
    if not _NAME.fullmatch(text):
        raise ValueError(f"{text[:70]!r} is not a consumer's name: up to 64 letters, digits and the characters _.:-")
    return text


class Feed:
    """Not thread-safe, but for `stop`. Its methods raise Failed, Refused and Stopped."""

    def __init__(self, address: Address, subscription: Subscription, patience_seconds: float, report: Report) -> None:
        self.stop = Event()
        self.patience_seconds = patience_seconds
        """For how long no node may respond."""
        self.position = ""
        """Behind all that was returned."""
        self.takeovers: bytes | None = None
        """These are the source's encoded records of takeovers at `position`; None until the feed has met them."""
        self.default_user: list[bytes] | None = None
        """These are the rules of the source's default user at `position`; None until the feed has met them."""
        self.cluster_ids: set[str] = set()
        """This is the cluster's lineage, as of the last `check_cluster`."""
        self._report = report
        self._subscription = subscription
        self._name = subscription.consumer or f"~{secrets.token_hex(4)}"
        self._wanted = _matcher(subscription.patterns)
        self._nodes = Nodes(address, report)
        self._history = ""
        self._fallback: list[Address] = []
        self._unread: deque[tuple[int, Cursor]] = deque()
        """Resume points that the consumer has not passed, each with the timestamp behind which it counts."""
        self._trail: deque[tuple[float, Cursor]] = deque()
        """Those that it has passed, each with when. The first is held."""
        self._read_ts = 0
        self._needs_facts = True
        self._round_due = self._close_due = self._progress_due = self._trail_due = self._renewed_at = 0.0
        self._failing_since = inf
        self._ready: list[Item] = []
        """Released, and not returned yet."""
        self.ts = 0
        self._cursor: Cursor
        """Of `position`."""
        self._timeline: Timeline
        self._follower: Follower

    def start(self, after: str | None) -> None:
        """Behind a position; without one, with every transaction that begins after the call. Raises: ValueError too."""
        ts, logs = (0, None) if after is None else parse_position(after)
        self._history = self._history if logs is None else logs.history
        self.check_cluster()
        self._read_ts = time.time_ns() // 1000
        began = monotonic()
        cursor = self._hold_ends() if logs is None else logs.cursor
        ts = self._present(began) if logs is None else ts
        self._timeline = Timeline(ts, cursor, has_messages=self._subscription.has_messages)
        self._follower = Follower(ROUND_BYTES, self._timeline.take)
        self._follower.seen = {} if logs is None else logs.seen
        self._read_ts, self._trail = ts, deque([(0.0, cursor)])
        self._move_to(ts, cursor)
        self._round()
        began = monotonic()
        while after is None and min(each.closed_ts for each in self._timeline.fetched.positions.values()) < ts:
            if monotonic() > began + self.patience_seconds:
                raise Unreachable("the feed cannot start while a shard has no leader; see `makoctl status`")
            self._close_due = 0.0
            self._round()
        self._move_to(ts, cursor)
        self._progress_due = monotonic() + PROGRESS_SECONDS

    def poll(self, read_ts: int | None = None, *, until_ts: float = inf) -> list[Change]:
        """The changes of one round, which may be none.

        Args:
            read_ts: up to where the consumer has read the earlier ones, if not all. The hold and the lag follow that.
            until_ts: later changes are kept for the next call.
        """
        self._acknowledge(self.ts if read_ts is None else read_ts)
        if not self._ready:
            self._round()
        count = bisect_right(self._ready, until_ts, key=itemgetter(0))
        items, self._ready = self._ready[:count], self._ready[count:]
        changes: list[Change] = []
        logs = self._logs_text(self._cursor) if items else ""
        for ts, effects in items:
            try:
                commands = commands_of(effects, self._wanted, self._subscription.hidden)
            except NotPublished as error:
                raise Lost(f"the position is too old: {error.args[0]!r} has changed while it was not held") from None
            if self._track_takeovers(effects.get(METADATA, ())) and self._subscription.has_takeovers:
                commands.append((SET_TAKEOVERS, self.takeovers or b""))
            if commands:
                changes.append(Change(position_text(ts, logs), ts, commands))
        ts = int(min(self._timeline.ts, until_ts))
        self._move_to(ts, self._cursor if self._ready else self._timeline.resume_point())
        if not changes and monotonic() >= self._progress_due:
            changes.append(Change(self.position, self.ts, []))
        if changes:
            self._progress_due = monotonic() + PROGRESS_SECONDS
        return changes

    def _track_takeovers(self, of_metadata: Iterable[Effect]) -> bool:
        """Returns whether a transaction has changed `takeovers`."""
        before = self.takeovers
        for effect in of_metadata:
            if effect.key == SETTINGS_KEY:
                effect.apply(space := Keyspace(1))
                if isinstance(logged := space.by_id[0].get(SETTINGS_KEY), bytes):
                    self._note_settings(with_copy_record(decode_settings(logged).entries, self.copies()))
        return self.takeovers != before

    def copies(self) -> list[Takeover]:
        """Returns the source's records of unfinished copies at `position`, as far as the feed has met them."""
        return copies_of(self.takeovers or b"")

    def check_source(self) -> None:
        """Raises HalfCopy if a snapshot would be refused. It reads only the head of a backup."""
        for address in self.members():
            with suppress(Refused, NotABackup), closing(Wire(address, REPLY_SECONDS)) as wire:
                self.check_member(wire)
                wire.ask(b"MAKO", b"BACKUP", b"BEGIN")
                head, _ = read_backup(as_file(iter([cast(bytes, wire.ask(b"MAKO", b"BACKUP", b"READ"))])))
                check_whole(records_in(head.settings))
                return

    def _note_settings(self, settings: Entries) -> None:
        self.default_user = settings.get(DEFAULT_USER)
        before, self.takeovers = self.takeovers, b"".join(settings.get(TAKEOVERS) or ())
        if self.takeovers and not before and not takeovers_of(self.takeovers):
            self._report(
                "warning", "the source has an unfinished restore, import or standby copy, so keys may be missing"
            )
        elif takeovers_of(self.takeovers) and not takeovers_of(before or b""):
            late = "until it ends, keys may be missing, and deadlines may be about 1,584 years late"
            self._report("warning", f"the source has an unfinished takeover from Redis; {late}")

    def renew(self) -> None:
        """Keeps the hold alive while the consumer is busy."""
        if self.stop.is_set():
            raise Stopped
        if monotonic() - self._renewed_at >= PROGRESS_SECONDS:
            self._hold(closes_logs=False)

    def close(self) -> None:
        self._nodes.close()

    def members(self) -> list[Address]:
        return [link.address for link in self._nodes.links.values()]

    def add_members(self, addresses: Iterable[Address]) -> None:
        """Those of an earlier run, in case the first address does not respond."""
        for address in addresses:
            self._nodes.add(address)

    def fall_back_on(self, other: "Feed") -> None:
        """Binds this feed to another feed's cluster, whose members are asked if the first address does not respond."""
        self._history, self._fallback = other._history, other.members()

    def retire(self) -> None:
        """Closes the feed, and ends its hold. Nodes that do not respond learn that from the others."""
        self.close()
        for address in self.members():
            with suppress(Refused), closing(Wire(address, REPLY_SECONDS)) as wire:
                wire.ask(b"MAKO", b"ARCHIVE", b"FORGET", self._name.encode())

    # -- the start

    def check_cluster(self) -> str:
        """Returns the cluster's history."""
        while not (answers := self._ask(HoldRequest(self._history, "", None, closes_logs=False))):
            self.add_members(self._fallback)
            self._pause(IDLE_ROUND_SECONDS)
        if self._nodes.seed.failure.startswith(OTHER_HISTORY):  # only the members of an earlier run have responded
            raise _other_cluster(self._nodes.seed.failure)
        self._history = next(iter(answers.values())).history
        former_ids = (id for each in answers.values() for id in each.former_ids)
        self.cluster_ids = {id_of(self._history), *former_ids}
        return self._history

    def check_member(self, wire: Wire) -> None:
        """Raises Refused if a connection leads to another cluster than the feed's. Any thread may call it."""
        if self._history:
            describe(wire, self._history)

    def present_ts(self) -> int:
        """Returns a committed timestamp. No transaction that a leader had executed before the call is later.

        It needs no `start`.
        """
        return self._present(monotonic())

    def _present(self, began: float) -> int:
        """Has the leaders log their clocks until one round's are committed (docs/adr/0119).

        Every round bounds what was executed before the first, so a leader that is deposed meanwhile is not waited for.
        """
        ts, bound_ts = 0, inf
        while True:
            answers = self._ask(HoldRequest(self._history, "", None, closes_logs=True))
            ts, waited = max(ts, committed_ts(answers)), monotonic() - began
            if has_all_leaders(answers) and (is_complete(answers) or waited >= MEMBERS_SECONDS):
                bound_ts = min(bound_ts, max(each.clock_ts for each in answers.values() if each.led))
            if ts >= bound_ts:
                return ts
            if waited >= self.patience_seconds + MEMBERS_SECONDS:
                raise Unreachable("some shard has no majority, or its leader does not respond; see `makoctl status`")
            self._pause(ROUND_SECONDS)

    def _hold_ends(self) -> Cursor:
        """Has the nodes keep their logs, and returns where those end."""
        began = monotonic()
        while True:
            answers, waited = self._hold(closes_logs=False), monotonic() - began
            if answers and (is_complete(answers) or waited >= MEMBERS_SECONDS) and (cursor := first_cursor(answers)):
                return cursor
            if waited >= max(self.patience_seconds, MEMBERS_SECONDS):
                raise Unreachable("no replica of some shard responds; see `makoctl status`")
            self._pause(IDLE_ROUND_SECONDS)

    # -- a round

    def _round(self) -> None:
        self._pause(self._round_due - monotonic())
        timeline, began = self._timeline, monotonic()
        closes_logs = timeline.waiting_bytes > 0 or began >= self._close_due
        if closes_logs:
            self._close_due = began + PROGRESS_SECONDS / 2
        answers, self._round_due = self._hold(closes_logs=closes_logs), began + IDLE_ROUND_SECONDS
        if not answers or not self._has_facts(answers) or not (closes_logs or _has_news(answers, timeline.fetched)):
            return
        self._history = next(iter(answers.values())).history
        is_full, end_ts = timeline.waiting_bytes > WAITING_BYTES_MAX, timeline.ts
        try:
            fetched = self._follower.fetch(self._history, timeline.fetched, end_ts, answers, is_full=is_full)
        except Gap as gap:
            raise Lost(f"the position is too old: {gap}") from None
        timeline.learn(fetched.segment.facts)
        self._ready += timeline.advance(fetched.cursor, fetched.segment.end_ts)
        if fetched.has_more or (timeline.waiting_bytes and not closes_logs):
            self._round_due = began
        elif timeline.waiting_bytes or self._ready:
            self._round_due = began + ROUND_SECONDS

    def _has_facts(self, answers: Answers) -> bool:
        """An epoch end before the position can void a transaction behind it. A node with that entry knows the end."""
        if self._needs_facts:
            for each in answers.values():
                self._timeline.learn(each.facts)
            self._needs_facts = not is_complete(answers) and not all(
                any(shard in each.logs and each.logs[shard].last_index >= at.index for each in answers.values())
                or any(each.shard_set.is_removed(shard) for each in answers.values())
                for shard, at in self._timeline.fetched.positions.items()
            )
        return not self._needs_facts

    def _move_to(self, ts: int, cursor: Cursor) -> None:
        self.ts, self._cursor = ts, cursor
        self.position = position_text(ts, self._logs_text(cursor))
        if monotonic() >= self._trail_due:
            self._trail_due = monotonic() + PROGRESS_SECONDS
            self._unread.append((ts, cursor))

    def _logs_text(self, cursor: Cursor) -> str:
        seen = self._timeline.fetched.positions | self._follower.seen
        beyond = {shard: at for shard, at in seen.items() if at != cursor.positions.get(shard)}
        return logs_text(Logs(self._history, cursor, beyond))

    def _acknowledge(self, ts: int) -> None:
        """The hold moves only when the consumer does, so it keeps what a stalled one has taken in last."""
        if ts <= self._read_ts:
            return
        self._read_ts, now, trail = ts, monotonic(), self._trail
        while self._unread and self._unread[0][0] < ts:
            trail.append((now, self._unread.popleft()[1]))
        while len(trail) > 1 and trail[1][0] <= now - HOLD_BEHIND_SECONDS:
            trail.popleft()

    def _hold(self, *, closes_logs: bool) -> Answers:
        subscription, self._renewed_at = self._subscription, monotonic()
        hold = hold_at(self._trail[0][1] if self._trail else None, subscription.log_bytes, self._read_ts)
        lifetime_us = 0 if subscription.consumer else TEMPORARY_US
        hold = changed(hold, is_consumer=True, lifetime_us=lifetime_us, has_pattern=self._wanted is not None)
        request = HoldRequest(self._history, self._name, hold, f"consumer {self._name}", closes_logs, self._needs_facts)
        return self._ask(changed(request, keeps_user=subscription.keeps_user))

    def _ask(self, request: HoldRequest) -> Answers:
        """Empty while the nodes fail in ways that may pass."""
        answers = self._nodes.hold(request, is_patient=not self._trail or self._follower.lacks_entries)
        if answers:
            self._failing_since = inf
            return answers
        failures = [link.failure for link in self._nodes.links.values()]
        if all(text.startswith(OTHER_HISTORY) for text in failures):
            raise _other_cluster(failures[0])
        if refusal := first_of(REFUSALS, failures):
            raise Refused(refusal)
        self._failing_since = min(self._failing_since, monotonic())
        if monotonic() - self._failing_since >= self.patience_seconds:
            self._failing_since = inf
            raise Unreachable(failures[0])
        return answers

    def _pause(self, seconds: float) -> None:
        if self.stop.wait(max(0.0, seconds)):
            raise Stopped

    # -- the snapshot

    def snapshot_changes(self) -> Iterator[Change]:
        """`snapshot` as one change for each key. The last change has no commands, and the position."""
        with self.snapshot() as snapshot:
            for space in chain([snapshot.definitions], snapshot.pieces()):
                for step in steps_of(space, self._wanted):
                    self.renew()
                    yield Change(None, self.ts, in_databases([step]))
        yield Change(self.position, self.ts, [])

    @contextmanager
    def snapshot(self) -> Iterator[Snapshot]:
        """It follows `start(None)`, and the feed goes on from its moment. Raises: OSError too, of a temporary file."""
        with temporary_file() as file:
            backup = self._download(file)
            definitions = backup.definitions()
            self._note_settings(backup.head.settings)
            self._skip_to(backup.ts, definitions)
            if not self._subscription.has_takeovers:  # a standby carries the records
                check_whole(records_in(backup.head.settings) + self.copies())
            yield Snapshot(
                definitions,
                lambda: _whole(backup, backup.pieces(), self._wanted),
                lambda: _whole(backup, backup.items(), self._wanted),
            )

    def _download(self, file: IO[bytes]) -> BackupFile:
        """A backup that is not older than the feed's start. After a failure, another node is asked."""
        deadline, attempt = monotonic() + self.patience_seconds, 0
        while True:
            able = [link for link, each in self._hold(closes_logs=True).items() if METADATA in each.logs]
            is_brief = len(able) > max(1, attempt)
            seconds = FIRST_BEGIN_SECONDS if is_brief else BEGIN_SECONDS
            try:
                address = able[attempt % len(able)].address if able else self._nodes.seed.address
                with closing(Wire(address, FIRST_BEGIN_SECONDS)) as wire:
                    begin_behind(wire, self._history, self._trail[0][1].positions[METADATA].index, seconds)
                    backup = BackupFile(file, self._pieces(wire), lambda size: self.renew())
                if backup.ts >= self.ts:
                    return backup
            except (Refused, NotABackup) as error:
                is_late = monotonic() > deadline and not is_brief
                if code_of(str(error)) in ("NOPERM", "NOAUTH", "WRONGPASS") or is_late:
                    raise Refused(f"the snapshot has failed: {error}") from None
            attempt += 1
            self._pause(min(attempt * IDLE_ROUND_SECONDS, PROGRESS_SECONDS))

    def _pieces(self, wire: Wire) -> Iterator[bytes]:
        """It ends without MAKO BACKUP END, which would count as a backup for the alert on their age."""
        while data := cast(bytes, wire.ask(b"MAKO", b"BACKUP", b"READ")):
            self.renew()
            yield data

    def _skip_to(self, ts: int, definitions: Keyspace) -> None:
        """Drops the transactions that a backup has. Its definitions may be older, and get those changes."""
        while True:
            for _, effects in (item for item in self._ready if item[0] <= ts):
                apply_again(definitions, effects.get(METADATA, ()))
                self._track_takeovers(effects.get(METADATA, ()))
            self._ready = [item for item in self._ready if item[0] > ts]
            if self._timeline.ts >= ts:
                break
            self._move_to(self._timeline.ts, self._timeline.resume_point())
            self._close_due = 0.0
            self._round()
        self._move_to(ts, self._cursor)


def _other_cluster(refusal: str) -> Lost:
    return OtherCluster(f"the position is of another cluster: this one is{refusal.removeprefix(OTHER_HISTORY)[1:]}")


def _matcher(patterns: tuple[bytes, ...]) -> Wanted | None:
    matchers = [matcher(pattern) for pattern in patterns]
    if len(matchers) < 2:
        return matchers[0] if matchers else None
    return lambda key: any(each(key) for each in matchers)


def _has_news(answers: Answers, fetched: Cursor) -> bool:
    logs = (pair for each in answers.values() for pair in each.logs.items())
    return any(shard in fetched.positions and log.last_index > fetched.positions[shard].index for shard, log in logs)
