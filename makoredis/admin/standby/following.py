"""`makoredis follow` with a makoredis as its source.

All state is in the standby, so the process may end at any point. Only SIGINT promotes, once it has caught up.
"""

import re
import signal
import sys
import time
from contextlib import closing, suppress
from dataclasses import replace
from math import inf
from pathlib import Path
from types import FrameType
from typing import Any, cast

from makoredis.admin.archive.archive import Stopped, report
from makoredis.admin.archive.moments import moment_text
from makoredis.admin.archive.nodes import MEMBERS_SECONDS
from makoredis.admin.common.progress import Progress
from makoredis.admin.common.wire import Address, Failed, Refused, Wire, plain
from makoredis.admin.feed.feed import Feed, Lost, Subscription, Unreachable
from makoredis.admin.standby import copying
from makoredis.admin.standby.connection import REPLY_SECONDS, Standby, decode_role
from makoredis.admin.standby.promotion import promote
from makoredis.admin.standby.writer import Writer
from makoredis.base.addresses import read_address
from makoredis.server.transfer.standby import POSITION_KEY, Mark, Role
from resp.replies import Error

PATIENCE_SECONDS = 60.0
"""For either cluster during the full copy and the promotion. In between there is no limit."""
CATCH_UP_SECONDS = 10.0
"""After Ctrl-C, the source may make no progress for so long."""
_OF_MAKOREDIS = re.compile(rb"LOADING|NOPERM.*'mako\|").match
"""A Redis says first that it does not know the command."""


def is_meant(source: Address, target: Address) -> bool:
    """Whether the source is a makoredis. If it does not say, whether the target is a standby already."""
    with suppress(Refused), closing(Wire(source, REPLY_SECONDS)) as wire:
        (reply,) = wire.ask_all([(b"MAKO", b"STATUS", b"LOCAL")])
        if not isinstance(reply, Error) or _OF_MAKOREDIS(reply.text):
            return True
    role = _role_of(target)
    return role is not None and role.mark is not None


def _role_of(address: Address) -> Role | None:
    with suppress(Refused), closing(Wire(address, REPLY_SECONDS)) as wire:
        reply = wire.ask(b"MAKO", b"STANDBY", b"GET")
        return decode_role(reply) if isinstance(reply, bytes) else None
    return None


def _standby_status(source: Address) -> dict[str, Any] | None:
    """A source's user may not send MAKO STANDBY, with which it could make the source read-only."""
    with suppress(Refused), closing(Wire(source, REPLY_SECONDS)) as wire:
        wire.ask(b"HELLO", b"3")
        return cast(dict[str, Any] | None, plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL")).get("standby"))
    return None


class Following:
    """From one cluster to another. Methods raise Failed, Refused and OSError."""

    def __init__(self, source: Address, target: Address, folder: Path, log_bytes: int) -> None:
        self._source = source
        self._folder = folder
        self._standby = standby = Standby(target, PATIENCE_SECONDS)
        mark = standby.role.mark
        self._consumer = f"standby-{standby.role.ids[0][:8]}" if mark is None else mark.consumer
        self._subscription = Subscription(self._consumer, log_bytes=log_bytes, hidden=POSITION_KEY)
        self._feed = self._new_feed()
        self._progress = Progress(sys.stderr, 0)
        self._is_following = False
        """While true, SIGINT asks for the promotion; at any other time it interrupts."""

    def _new_feed(self) -> Feed:
        return Feed(self._source, self._subscription, PATIENCE_SECONDS, report)

    def run(self, *, replaces: bool, verifies: bool) -> str:
        """Returns what was done, when it was told to stop."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
                signal.signal(number, self._on_signal)
        try:
            with closing(self._begin(replaces=replaces)) as writer:
                self._follow(writer)
                verified = self._catch_up(writer, verifies=verifies)
        except (Stopped, KeyboardInterrupt) as stop:
            mark = self._standby.role.mark
            if mark is None or mark.is_copying:
                raise Failed("interrupted before the copy was complete; run the command again") from None
            text = "the standby is not promoted, and the same command resumes"
            if isinstance(stop, KeyboardInterrupt):
                raise Failed(f"interrupted; {text}") from None
            return f"stopped; {text}"
        except Lost as lost:
            raise Failed(f"{lost.reason}; --replace deletes the standby's data and copies the source again") from None
        finally:
            self._progress.end()
            self._feed.close()
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        ts = promote(self._standby)
        self._feed.retire()
        copied = f"every write that was acknowledged before Ctrl-C was copied, up to {moment_text(ts)}{verified}"
        return f"{writer.writes:,} writes of {self._source.place} replicated; {copied}; the standby is promoted"

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if number != signal.SIGINT:
            raise Stopped
        if not self._is_following:
            raise KeyboardInterrupt
        self._is_following = False

    # -- the start

    def _begin(self, *, replaces: bool) -> Writer:
        mark, name = self._standby.role.mark, self._source.place
        if mark is not None:
            self._standby.set_mark(mark)
        if mark is not None and not mark.is_copying:
            writer = self._new_writer()
            try:
                self._resume(writer)
            except Lost as lost:
                writer.close()
                if not replaces:
                    raise
                report("warning", f"{lost.reason}; copying the source again")
                self._feed.close()
                self._feed = self._new_feed()
            else:
                self._announce(f"resumed at {moment_text(self._feed.ts)}; replicating the writes of {name}")
                return writer
        count = self._copy(replaces=replaces or mark is not None)
        writer = self._new_writer()
        self._announce(f"copied the keys of {name} ({count:,}); replicating its writes")
        return writer

    def _announce(self, text: str) -> None:
        self._is_following, self._feed.patience_seconds = True, inf
        print(f"{text} until Ctrl-C, which promotes the standby", flush=True)

    def _new_writer(self) -> Writer:
        writer = Writer(self._standby, inf)
        writer.take_over()
        return writer

    def _resume(self, writer: Writer) -> None:
        if not writer.position:
            raise Lost("the standby has no position")
        places = map(read_address, writer.places)
        self._feed.add_members(replace(self._source, host=host, port=port) for host, port in places)
        self._feed.patience_seconds = inf
        try:
            self._feed.start(writer.position)
        except ValueError as error:
            raise Lost(str(error)) from None

    def _copy(self, *, replaces: bool) -> int:
        standby, feed, name = self._standby, self._feed, self._source.place
        history, ids = feed.check_cluster(), tuple(standby.role.ids)
        of_source = _standby_status(self._source)
        if history.endswith(ids):
            raise Failed(f"{name} and {standby.seed.place} are the same cluster")
        if of_source is not None and of_source["is_copying"]:
            raise Failed(f"{name} is a standby without a complete copy")
        if of_source is not None and of_source["source_history"].endswith(ids):
            raise Failed(f"{name} is a standby of {standby.seed.place}; promote it first")
        mark = Mark(b"", name, history, self._consumer, standby.role.databases - 1, True)
        try:
            return copying.copy(feed, standby, mark, replaces=replaces)
        except BaseException:
            if standby.role.mark is None or standby.role.mark.is_copying:
                feed.retire()
            raise

    # -- the changes

    def _follow(self, writer: Writer) -> None:
        members_due = 0.0
        while self._is_following:
            if time.monotonic() >= members_due:
                members_due = time.monotonic() + MEMBERS_SECONDS
                self._standby.find_members()
                writer.places = [each.place for each in self._feed.members() if each.port]
            writer.apply(self._feed.poll())
            self._progress.show(0, f"{writer.writes:,} writes, complete up to {moment_text(self._feed.ts)}")

    def _catch_up(self, writer: Writer, *, verifies: bool) -> str:
        """Applies all that the source has acknowledged by now. Returns what was verified."""
        report("info", "catching up; Ctrl-C again stops without promoting")
        self._feed.patience_seconds = CATCH_UP_SECONDS
        try:
            if not verifies:
                self._apply_up_to(writer, self._feed.present_ts())
                return ""
            with closing(Feed(self._source, Subscription(), CATCH_UP_SECONDS, report)) as second:
                second.add_members(self._feed.members())
                second.start(None)
                with second.snapshot() as snapshot:
                    self._apply_up_to(writer, second.ts)
                    count = copying.compare(snapshot, self._standby, self._folder / "keys.rdb")
                second.retire()
            return f"; {count:,} keys verified"
        except Unreachable as error:
            remedy = "if the source is lost, run `makoctl promote-standby`"
            raise Failed(f"{self._source.place}: {error}; the standby is not promoted; {remedy}") from None

    def _apply_up_to(self, writer: Writer, ts: int) -> None:
        feed, deadline = self._feed, time.monotonic() + CATCH_UP_SECONDS
        while feed.ts < ts:
            before = feed.ts
            writer.apply(feed.poll(until_ts=ts))
            if feed.ts > before:
                deadline = time.monotonic() + CATCH_UP_SECONDS
            elif time.monotonic() > deadline:
                raise Unreachable("some shard has no majority")
        writer.commit([], feed.position)
