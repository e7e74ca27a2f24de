"""`makoredis follow HOST:PORT`: takes over a running Redis while its clients go on.

All keys are imported, then every write is repeated as the Redis sends it to its replicas, until the clients have moved.
The exit status is 0 only if the Redis has confirmed how far it had written, all of that was applied, and no client
has written since. Only Ctrl-C finishes a takeover; a hang-up or SIGTERM leaves it unfinished.
With `--cut-over` or `--master-name`, the tool itself stops the writes (`cutover`); otherwise the operator does.
A source that is a makoredis is followed by `makoredis.copying.standby`.
"""

import signal
import sys
import time
from contextlib import closing, suppress
from math import inf
from pathlib import Path
from types import FrameType

from makoredis.base.uptime import monotonic
from makoredis.client.info import info_of
from makoredis.client.progress import Progress, write_quietly
from makoredis.client.wire import READ_BYTES, Address, Failed, Refused, Wire, Words, plain
from makoredis.copying.cutover import parameters
from makoredis.copying.cutover.sentinels import HELLO_CHANNEL, Sentinels, refuse_if_watched, watched
from makoredis.copying.cutover.steps import Cutover
from makoredis.copying.cutover.to_makoredis import NewCluster, OldRedis
from makoredis.copying.cutover.users import user_commands
from makoredis.copying.from_redis.replay import HistoryWriter, history_parser
from makoredis.copying.from_redis.replica_feed import ReplicaFeed, ReplicaLink
from makoredis.copying.from_redis.scope import only_keys
from makoredis.copying.from_redis.takeover import Claim
from makoredis.copying.from_redis.verify import verify
from makoredis.copying.loader import settings
from makoredis.copying.loader.load import ending_with
from makoredis.copying.loader.target import Fenced

QUIET_SECONDS = 1.0
"""After Ctrl-C, the source is watched for at least this time, and must take no write."""
LAG_SECONDS_MAX = 0.2
"""A cut-over pauses the source only after a catch-up that took no longer than this."""
LAG_SECONDS_REPORTED = 2.0
"""The operator is told of a lag above this that grows."""
HELD_KEYS_MAX = 2000
"""A cut-over releases deadlines ahead of its pause, until no more are left, or a round no longer halves them."""
HORIZON_SECONDS, HORIZON_READINGS = 20, 10
"""A round of early releases leaves the cut-over so many seconds, and itself the time for so many readings."""
CLOCK_SLACK_MS = 1000
"""A deletion counts as an expiry this long before the deadline, because a replayed relative deadline is late."""


class Follower:
    """From one Redis to one server."""

    def __init__(self, source: Address, target: Address, folder: Path, restart_seconds: float) -> None:
        """
        Args:
            folder: for the file of all keys, and for writes that wait.
            restart_seconds: how long to wait for a target that restarts.
        """
        self._name = source.place
        self._source = source
        self._keys = folder / "keys.rdb"
        self._feed = ReplicaFeed(source, folder)
        self._replay = HistoryWriter(target, self._name)
        self._claim = Claim(self._replay.target, source, restart_seconds, lambda: self._feed.is_linked)
        self._replay.claim = self._claim
        self._parser = history_parser()
        self._progress = Progress(sys.stderr, 0)
        self._is_following = False
        """While true, a signal asks for an orderly end; at any other time it interrupts."""
        self._signal = 0
        """This is the signal that has ended the following."""
        self._sentinels: Sentinels | None = None
        self._cutover: Cutover | None = None
        self._old: OldRedis
        self._new: NewCluster
        self._copies_users = self._keeps_others = False
        self._notes: set[str] = set()

    def plan(self, sentinels: Sentinels | None, *, cuts_over: bool, copies_users: bool) -> None:
        """Chooses how the takeover ends, and proves that it can. It changes nothing. Raises: Failed, Refused."""
        self._sentinels, self._copies_users = sentinels, copies_users
        if sentinels is None:
            refuse_if_watched(self._source)
        if cuts_over:
            self._old = OldRedis(self._source, sentinels)
            self._new = NewCluster(self._replay.target, self._source, sentinels)
            self._cutover = Cutover(self._old, self._new, sentinels)
            self._cutover.check()
            self._target_ms()
        if copies_users:
            user_commands(self._source, self._replay.target, sentinels)
        elif self._cutover is not None:
            self._new.check_logins(self._cutover.destination)

    def run(self, *, replaces: bool, verifies: bool, keeps_others: bool = False) -> str:
        """Returns what was done, when it was told to stop. Raises: Failed, Refused, OSError."""
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self._on_signal)
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
            signal.signal(signal.SIGHUP, self._on_signal)
        try:
            text = self._take_over(replaces=replaces, verifies=verifies, keeps_others=keeps_others)
            self._replay.finish()
            self._claim.end(is_whole=True)
        except Fenced:
            self._undo_cutover()
            raise
        except BaseException:
            if not self._claim.is_begun:
                raise
            consequence = self._undo_cutover() + self._give_up()
            with ending_with(consequence):
                raise
        else:
            return text if self._cutover is None else f"{text}; {self._cutover.finish()}"
        finally:
            if self._cutover is not None:
                self._cutover.close()
            self._progress.end()
            self._claim.close()
            self._replay.target.close()

    def _undo_cutover(self) -> str:
        return "" if self._cutover is None else f"{self._cutover.undo()}; "

    def _give_up(self) -> str:
        """Lets the copied keys expire, and records the failure. Returns what the operator has to know."""
        self._is_following = False
        state = "the copy may be incomplete, and its keys would never expire"
        with suppress(Failed, Refused, KeyboardInterrupt):
            self._replay.finish()
            state = "the copy may be incomplete"
            self._claim.end(is_whole=False)
        return f"{state}: {self._claim.advice()}"

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # the shell and the kernel each send one
        if not self._is_following:
            raise KeyboardInterrupt
        self._is_following, self._signal = False, number

    def _take_over(self, *, replaces: bool, verifies: bool, keeps_others: bool) -> str:
        self._claim.prepare(replaces=replaces, keeps_others=keeps_others)
        self._keeps_others = keeps_others
        self._parameter_commands()
        self._feed.start(self._keys, self._progress)
        self._claim.note_history(self._feed.history)
        contents = self._replay.load(self._keys, before_keys=self._copy_settings, replaces=replaces)
        self._keys.unlink()
        # A replica passes its master's stream on as it is, so no SELECT comes first.
        self._replay.select(max(0, int(contents.facts.aux.get(b"repl-stream-db", b"0"))))
        self._is_following = True
        until = "Ctrl-C" if self._cutover is None else "Ctrl-C, which cuts over"
        write_quietly(sys.stdout, f"copied the keys of {self._name}; replicating its writes until {until}\n")
        while self._is_following:
            self._apply_some(READ_BYTES)
        if self._signal != signal.SIGINT:
            raise self._incomplete(f"stopped by {signal.Signals(self._signal).name}; only Ctrl-C finishes a takeover")
        self._catch_up()
        self._watch_writers()
        quiet_at = monotonic() + QUIET_SECONDS
        self._claim.check(at_once=True)
        if self._replay.has_dropped_items:
            cause = "a cuckoo filter had no room for an item; the target's cf-max-expansions may be too low"
            if "serve_replicas" in info_of(self._source):  # it sends only the items that it has added
                raise Failed(cause)
            write_quietly(sys.stderr, f"makoredis: verifying the copy, because {cause}\n")
            verifies = True
        if self._claim.may_share_keys and not verifies and "serve_replicas" not in info_of(self._source):
            write_quietly(sys.stderr, "makoredis: verifying the copy, because another source may have the same keys\n")
            verifies = True
        verified = self._verify() if verifies else ""
        if contents.left_out:
            raise Failed(f"{contents.left_out:,} indexes or dictionaries of {self._name} were left out (see above)")
        self._copy_settings()
        if self._cutover is None:
            self._check_quiet(quiet_at)
            self._check_copy()
            self._claim.warn_if_hidden()
        else:
            self._cut_over(self._cutover)
        kept = f"; {count:,} other keys were kept" if (count := len(only_keys(self._claim.kept))) else ""
        writes = self._replay.writes
        return f"{writes:,} writes of {self._name} replicated; every acknowledged write was copied{verified}{kept}"

    def _check_copy(self) -> None:
        self._claim.check_whole()
        self._replay.libraries.check(self._replay.target)
        if self._claim.may_share_indexes:
            self._replay.indexes.check(self._replay.target)

    def _parameter_commands(self) -> list[Words]:
        commands, notes = parameters.for_takeover(
            self._source, self._replay.target, has_others=self._keeps_others, cuts_over=self._cutover is not None
        )
        for note in sorted({*notes} - self._notes):
            write_quietly(sys.stderr, f"makoredis: warning: {note}\n")
        self._notes |= {*notes}
        return commands

    def _copy_settings(self) -> None:
        target = self._replay.target
        settings.apply(self._parameter_commands(), target)
        if self._copies_users:
            settings.apply(user_commands(self._source, target, self._sentinels), target)
            target.close()  # its login may have changed
        if self._cutover is not None:
            self._new.check_logins(self._cutover.destination)

    def _cut_over(self, cutover: Cutover) -> None:
        """Does all that takes long before the pause. Returns with a source that refuses writes, and a whole copy."""
        held, had_dropped_items = self._replay.held, self._replay.has_dropped_items
        self._close_in()
        before = 2 * len(held)
        while HELD_KEYS_MAX < len(held) <= before // 2:
            before = len(held)
            reading = held.reading_seconds(self._replay.target, self._apply_received)
            seconds = HORIZON_SECONDS + round(HORIZON_READINGS * reading)
            held.release_behind(self._replay.target, self._target_ms() + 1000 * seconds, self._apply_received)
        cutover.check()
        self._new.check_logins(cutover.destination)
        self._claim.check_visible()
        self._check_copy()
        self._close_in()
        cutover.pause()
        self._catch_up()
        self._watch_writers()
        if self._target_ms() >= held.horizon_ms:
            raise Failed("the target has slowed down during the cut-over, so keys may have expired there too early")
        if self._replay.has_dropped_items != had_dropped_items:
            raise Failed("a cuckoo filter had no room for an item; the target's cf-max-expansions may be too low")
        self._check_copy()
        held.release(self._replay.target, cutover.renew)
        cutover.demote()
        info = self._old.last_info
        if info["master_replid"] == self._feed.history:
            self._apply_up_to(int(info["master_repl_offset"]))
        if self._replay.has_writers or info["master_replid"] != self._feed.history:
            raise Failed(f"{self._name} took writes during the cut-over, because its pause had ended")

    def _watch_writers(self) -> None:
        stated_us = info_of(self._source).get("server_time_usec")  # Redis has it since 6.2
        ahead_ms = CLOCK_SLACK_MS + int(stated_us or time.time_ns() // 1000) // 1000 - round(1000 * monotonic())
        self._replay.watch_writers(lambda: ahead_ms + round(1000 * monotonic()))

    def _close_in(self) -> None:
        """Catches up again and again, until little is written meanwhile."""
        seconds = inf
        while seconds >= LAG_SECONDS_MAX:
            began, before = monotonic(), seconds
            self._catch_up()
            if (seconds := monotonic() - began) > max(before, LAG_SECONDS_REPORTED):
                cause = f"{self._name} takes writes faster than the target, which is {seconds:.0f} s behind"
                write_quietly(sys.stderr, f"makoredis: the cut-over waits for a lower load, because {cause}\n")

    def _apply_received(self) -> None:
        self._apply_up_to(self._feed.received)

    def _target_ms(self) -> int:
        """Returns the time by the clock that expires the target's keys."""
        return 1000 * (int(plain(self._replay.target.ask(b"TIME"))[0]) + 1)

    def _apply_some(self, bytes_max: int) -> None:
        feed = self._feed
        end = feed.end  # read first: what came before the end is still to be applied
        data = feed.take(bytes_max)
        requests = self._parser.parse(data)
        if self._sentinels is None and any(
            each[1:2] == [HELLO_CHANNEL] and each[0].upper() == b"PUBLISH" for each in requests
        ):
            raise watched(self._source)
        self._replay.apply(requests)
        feed.applied += len(data)
        self._progress.show(0, f"{self._replay.writes:,} writes, {feed.received - feed.applied:,} bytes behind")
        if self._parser.broken:
            raise Failed(f"{self._name} sent data that is not a command")
        if end and not data:
            raise self._incomplete(end)

    def _apply_up_to(self, offset: int) -> None:
        while self._feed.applied < offset:
            self._apply_some(min(READ_BYTES, offset - self._feed.applied))

    def _incomplete(self, reason: str) -> Failed:
        return Failed(f"{reason}; its first {self._replay.writes:,} writes were copied, later ones may be missing")

    def _catch_up(self) -> None:
        """Applies everything that the Redis has written by now."""
        try:
            info = info_of(self._source)
            if "serve_replicas" in info:  # it has an offset for each replica
                with closing(Wire(self._source)) as wire:
                    offset = wire.ask(b"REPLCONF", b"present-offset", self._feed.history.encode())
                info["master_repl_offset"] = str(offset)
        except Refused as error:
            self._apply_up_to(self._feed.received)
            raise self._incomplete(f"{self._name} did not report its replication offset ({error})") from None
        # An offset means nothing in another history. The feed either continues in that one or ends.
        while (history := info.get("master_replid", self._feed.history)) != self._feed.history:
            self._apply_some(READ_BYTES)
            if self._feed.history != history:
                info = info_of(self._source)
        self._apply_up_to(int(info["master_repl_offset"]))
        if info.get("master_link_status") == "down":
            raise self._incomplete(f"{self._name} is a replica that has lost its master")

    def _check_quiet(self, until: float) -> None:
        """Raises Failed if a client of the source writes before a moment of the monotonic clock."""
        time.sleep(max(0.0, until - monotonic()))
        self._catch_up()
        if self._replay.has_writers:
            remedy = "stop them before Ctrl-C, for example with `CLIENT PAUSE 600000 WRITE` there"
            raise Failed(f"{self._name} still takes writes, so the takeover is not finished; {remedy}")

    def _verify(self) -> str:
        """Fetches a second snapshot, applies the writes up to exactly its offset, and compares."""
        offset = -1
        if "serve_replicas" in info_of(self._source):
            raise Failed("every write was copied, but --verify needs a node as the source, not `serve-replicas`")
        while offset < self._feed.applied:  # the Redis may share a snapshot that it began earlier for another replica
            with closing(ReplicaLink(self._source)) as link:
                _, offset = link.fetch_snapshot(self._keys, self._progress)
        self._apply_up_to(offset)
        is_exact = self._replay.held.are_exact
        self._claim.check_whole()  # it names the cause of a difference
        wire, has_others = self._replay.target.wire(), not self._claim.is_exclusive
        count = verify(wire, self._keys, has_exact_deadlines=is_exact, allows_other_keys=has_others)
        self._claim.check_no_other_keys(self._keys)
        return f"; {count:,} keys verified"
