"""`makoredis follow` with a makoredis as its source.

All state is in the standby, so the process may end at any point. SIGINT first catches up. No signal promotes,
because the source would go on taking writes.
"""

import re
import signal
import sys
import time
from contextlib import closing, suppress
from math import inf
from pathlib import Path
from types import FrameType
from typing import Any, cast

from makoredis.base.uptime import monotonic
from makoredis.client.progress import Progress
from makoredis.client.wire import Address, Failed, Refused, Wire, plain
from makoredis.copying.archive.archive import Stopped, report
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.archive.nodes import MEMBERS_SECONDS
from makoredis.copying.feed.feed import Feed, Lost, OtherCluster, Subscription, Unreachable
from makoredis.copying.loader.takeover_records import check_no_takeover
from makoredis.copying.standby import copying
from makoredis.copying.standby.catching_up import apply_up_to, history_of, open_feed, places_of, resume
from makoredis.copying.standby.connection import REPLY_SECONDS, Fenced, Standby, decode_role
from makoredis.copying.standby.overview import user_lines
from makoredis.copying.standby.users import Users
from makoredis.copying.standby.writer import Writer
from makoredis.server.state.lineage import belongs_to
from makoredis.server.transfer.archives import OTHER_HISTORY
from makoredis.server.transfer.standby import Mark, Role, consumer_of
from resp.replies import Error

PATIENCE_SECONDS = 60.0
"""For either cluster during the full copy. Afterwards there is no limit."""
CATCH_UP_SECONDS = 10.0
"""After Ctrl-C, the source may make no progress for so long."""
WATCH_SECONDS = 1.0
"""`--resume-only` reads the target's role at this interval."""
_OF_MAKOREDIS = re.compile(rb"LOADING|NOPERM.*'mako\|").match
"""A Redis says first that it does not know the command."""


def is_meant(source: Address, target: Address) -> bool:
    """Whether the source is a makoredis. If it does not say, whether the target is a standby already.

    Raises: Failed if a Redis is to be copied to a target that is read-only.
    """
    is_redis = False
    with suppress(Refused), closing(Wire(source, REPLY_SECONDS)) as wire:
        (reply,) = wire.ask_all([(b"MAKO", b"STATUS", b"LOCAL")])
        if not isinstance(reply, Error) or _OF_MAKOREDIS(reply.text):
            return True
        is_redis = reply.text.startswith(b"ERR unknown command")
    role = _role_of(target)
    if role is not None and role.mark is not None and (is_redis or role.mark.successor):
        remedy = "to replace its data, run `makoctl promote-standby --force`, FLUSHALL and FUNCTION FLUSH there"
        raise Failed(f"{target.place} is a read-only copy of {role.mark.source}; {remedy}")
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

    def __init__(
        self, source: Address, target: Address, folder: Path, log_bytes: int, *, copies_users: bool = False
    ) -> None:
        self._source = source
        self._log_bytes = log_bytes
        self._folder = folder
        self._standby = standby = Standby(target, PATIENCE_SECONDS)
        mark = standby.role.mark
        self._consumer = consumer_of(standby.role.ids[0]) if mark is None else mark.consumer
        self._users = Users(source, standby, lambda wire: self._feed.check_member(wire), follows=copies_users)
        self._feed = self._new_feed()
        self._progress = Progress(sys.stderr, 0)
        self._is_following = False
        """While true, SIGINT asks for an orderly end; at any other time it interrupts."""

    def _new_feed(self) -> Feed:
        return open_feed(self._source, self._consumer, self._log_bytes, PATIENCE_SECONDS, keeps_user=False)

    def run(self, *, replaces: bool, verifies: bool, only_resumes: bool = False) -> str:
        """Returns what was done, when it was told to stop."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
                signal.signal(number, self._on_signal)
        try:
            if only_resumes:
                self._await_role()
            with closing(self._begin(replaces=replaces)) as writer:
                with self._users.kept_current():
                    self._follow(writer)
                verified = self._catch_up(writer, verifies=verifies)
                self._users.copy()
        except (Stopped, KeyboardInterrupt) as stop:
            mark = self._standby.role.mark
            if (mark is None or mark.is_copying) and not only_resumes:
                raise Failed("interrupted before the copy was complete; run the command again") from None
            text = "the standby is not promoted, and the same command resumes"
            if isinstance(stop, KeyboardInterrupt):
                raise Failed(f"interrupted; {text}") from None
            return f"stopped; {text}"
        except Lost as lost:
            remedy = "--replace deletes the standby's data and copies the source again"
            raise Failed(f"{lost.reason}; {remedy}, and `makoctl promote-standby` keeps that data") from None
        except Fenced:
            self._retire_if_promoted()
            raise
        finally:
            self._progress.end()
        source, target = self._source.place, self._standby.seed.place
        copied = f"every write that was acknowledged before Ctrl-C was copied, up to {moment_text(self._feed.ts)}"
        lines = [f"{writer.writes:,} writes of {source} replicated; {copied}{verified}"]
        print("\n".join([*lines, *user_lines(self._users.differences)]), flush=True)
        remedy = f"`makoctl switchover --from {source}` at {target} promotes it, and the same command resumes"
        raise Failed(f"the standby is not promoted, because {source} takes writes; {remedy}")

    def close(self) -> None:
        self._feed.close()
        self._users.close()

    def _retire_if_promoted(self) -> None:
        role = _role_of(self._standby.seed)
        if role is not None and role.mark is None:
            self._feed.retire()

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if number != signal.SIGINT:
            raise Stopped
        if not self._is_following:
            raise KeyboardInterrupt
        self._is_following = False

    # -- the start

    def _await_role(self) -> None:
        """Waits until the target is a standby with a complete copy, and no switchover is under way."""
        standby, is_told = self._standby, False
        while True:
            mark = standby.role.mark
            if mark is not None and not (mark.is_copying or mark.is_switching or self._is_source_our_standby()):
                self._consumer = mark.consumer
                self._feed = self._new_feed()
                return
            if not is_told:
                print(f"waiting until {standby.seed.place} is a standby that can resume", flush=True)
            is_told = True
            time.sleep(WATCH_SECONDS)
            standby.refresh()

    def _is_source_our_standby(self) -> bool:
        status = _standby_status(self._source)
        if status is None:
            return False
        return self._standby.has_history(status["source_history"], history_of(status.get("position") or ""))

    def _begin(self, *, replaces: bool) -> Writer:
        mark, name = self._standby.role.mark, self._source.place
        if self._is_source_our_standby():
            remedy = "promote it first" if mark is None else "repeat `makoctl switchover`, which is not finished"
            raise Failed(f"{name} is a standby of {self._standby.seed.place}; {remedy}")
        if mark is not None and mark.is_switching and not replaces:
            remedy = "repeat it, or cancel it with `makoctl promote-standby`"
            raise Failed(f"{self._standby.seed.place} is the source of an unfinished switchover; {remedy}")
        self._users.check()
        if mark is not None:
            self._standby.set_mark(mark)
        position, places = "", list[str]()
        if mark is not None and not (mark.is_copying or mark.is_switching):
            writer = self._new_writer()
            position, places = writer.position, writer.places
            try:
                self._feed.patience_seconds = inf
                resume(self._feed, self._source, writer)
                if replaces:  # only reading the log shows whether it is still of use
                    apply_up_to(self._feed, writer, self._feed.present_ts())
            except Refused as refusal:
                if str(refusal).startswith(OTHER_HISTORY):  # no node of the copied cluster responds
                    writer.close()
                    self._check_descent(mark, position, [*places, name])
                raise
            except Lost as lost:
                writer.close()
                if not replaces:
                    if isinstance(lost, OtherCluster):  # --replace is not advised if it would be refused
                        self._check_descent(mark, position, places)
                    raise
                report("warning", f"{lost.reason}; copying the source again")
            else:
                self._announce(f"resumed at {moment_text(self._feed.ts)}; replicating the writes of {name}")
                return writer
        if mark is not None and not mark.is_copying:
            self._check_descent(mark, position, places)
        count = self._copy(replaces=replaces or mark is not None)
        writer = self._new_writer()
        self._announce(f"copied the keys of {name} ({count:,}); replicating its writes")
        return writer

    def _check_descent(self, mark: Mark, position: str, places: list[str]) -> None:
        """Refuses a new cluster at the source's address, because the standby may have the only copy of the old one.

        The feed begins anew, and stays bound to the cluster that was checked.
        """
        self._feed.close()
        self._feed = self._new_feed()
        history = self._feed.check_cluster()
        if belongs_to(history_of(position) or mark.history, self._feed.cluster_ids):
            return
        if taken := next(filter(self._leads_to, dict.fromkeys([mark.source, *places])), None):
            raise Failed(
                f"{taken} belongs to another cluster ({history}), and the standby may have the only copy of the old "
                "one; `makoctl promote-standby` keeps that data, and only then does --replace delete it"
            )

    def _leads_to(self, place: str) -> bool:
        """Returns whether a node of the feed's cluster responds at an address, which may have several spellings."""
        if place == self._source.place:
            return True
        with suppress(Refused, ValueError), closing(Wire(self._source.at(place), REPLY_SECONDS)) as wire:
            self._feed.check_member(wire)
            return True
        return False

    def _announce(self, text: str) -> None:
        self._standby.forget_source()
        self._users.update()
        self._users.refuse_exposure()
        source, standby = self._source, self._standby.seed
        if source.logs_in and (source.user, source.password) != (standby.user, standby.password):
            login = f"REDISCLI_AUTH and --source-user {source.user}"
            report("info", f"`makoctl promote-standby` needs the source's login too; put {login} into your runbook")
        self._is_following, self._feed.patience_seconds = True, inf
        print(f"{text} until Ctrl-C", flush=True)

    def _new_writer(self) -> Writer:
        writer = Writer(self._standby, inf)
        writer.take_over()
        return writer

    def _copy(self, *, replaces: bool) -> int:
        standby, feed, name = self._standby, self._feed, self._source.place
        history = feed.check_cluster()
        of_source = _standby_status(self._source)
        if standby.has_history(history):
            raise Failed(f"{name} and {standby.seed.place} are the same cluster")
        if of_source is not None and of_source["is_copying"]:
            raise Failed(f"{name} is a standby without a complete copy")
        remedy = "--replace deletes them and makes it a standby"
        if of_source is not None and standby.role.mark is None:
            # The standby may know its source by the id of a node that is down or removed, so nothing rules this out.
            swapped = f"if that is this cluster, exchange the two addresses, or run `makoctl promote-standby` at {name}"
            other = "otherwise run FLUSHALL and FUNCTION FLUSH on the target"
            replaces, remedy = False, f"{name} is a standby of {of_source['source']}: {swapped}; {other}"
        mark = Mark(b"", name, history, self._consumer, standby.role.databases - 1, True)
        try:
            return copying.copy(feed, standby, mark, self._users, refusal="" if replaces else remedy)
        except BaseException:
            if standby.role.mark is None or standby.role.mark.is_copying:
                feed.retire()
            raise

    # -- the changes

    def _follow(self, writer: Writer) -> None:
        members_due = 0.0
        while self._is_following:
            if monotonic() >= members_due:
                members_due = monotonic() + MEMBERS_SECONDS
                self._standby.cluster.find_members()
                writer.places = places_of(self._feed)
            changes = self._feed.poll()
            self._users.note_source_default(self._feed.default_user)
            self._users.refuse_exposure()
            writer.apply(changes)
            self._progress.show(0, f"{writer.writes:,} writes, complete up to {moment_text(self._feed.ts)}")

    def _catch_up(self, writer: Writer, *, verifies: bool) -> str:
        """Applies all that the source has acknowledged by now. Returns what was verified."""
        report("info", "catching up; Ctrl-C again stops at once")
        check_no_takeover(self._feed.members())
        self._feed.patience_seconds = CATCH_UP_SECONDS
        try:
            if not verifies:
                apply_up_to(self._feed, writer, self._feed.present_ts())
                return ""
            with closing(Feed(self._source, Subscription(), CATCH_UP_SECONDS, report)) as second:
                second.fall_back_on(self._feed)
                second.start(None)
                with second.snapshot() as snapshot:
                    apply_up_to(self._feed, writer, second.ts)
                    count = copying.compare(snapshot, self._standby, self._folder / "keys.rdb")
                second.retire()
            return f"; {count:,} keys verified"
        except Unreachable as error:
            remedy = "if the source is lost, run `makoctl promote-standby`"
            raise Failed(f"{self._source.place}: {error}; the standby is not promoted; {remedy}") from None
