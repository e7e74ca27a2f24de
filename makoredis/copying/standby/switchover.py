"""`makoctl switchover`: a standby and its source exchange their roles (docs/adr/0140).

1. The standby catches up while the source still takes writes. That proves that both sides work.
2. The source gets a mark. When that is answered, its leaders refuse writes.
3. The standby applies the rest.
4. Both have the same data, so the present end of the standby's feed becomes the source's position.
5. The standby is promoted.

The two marks are all the state, and each is changed by compare-and-set. So a repeat finishes an interrupted run.
The standby's token names the run that has set it. A run takes it back from `follow`, but never from another run: of two
at once, the one that has taken it last wins.
"""

import secrets
import shlex
import time
from contextlib import ExitStack, closing, suppress

from makoredis.base.levels import LEVEL_MIN
from makoredis.base.record import changed, record
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import RETRY_SECONDS
from makoredis.client.wire import Address, Failed, Outcome, Refused
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.feed.feed import Feed, Lost
from makoredis.copying.loader.takeover_records import check_no_takeover
from makoredis.copying.standby import promotion
from makoredis.copying.standby.catching_up import apply_up_to, commands_up_to, history_of, open_feed, places_of, resume
from makoredis.copying.standby.connection import Fenced, Standby
from makoredis.copying.standby.overview import user_lines
from makoredis.copying.standby.users import Users
from makoredis.copying.standby.writer import Writer
from makoredis.server.transfer.standby import Mark, consumer_of

CLOSE_SECONDS = 1.0
ROUNDS_MAX = 5
"""The source is fenced once a round of catching up is that short, or after that many rounds."""
_ANY_LOG_BYTES = 1 << 60
"""The standby's hold must not lapse because its `follow` had a higher bound than this command."""
_RUN_PREFIX = b"switchover-"


@record
class Options:
    copies_users: bool
    log_bytes: int
    """The bound of the log that the promoted cluster keeps for the other one."""
    patience_seconds: float
    follow_options: tuple[str, ...] = ()
    """The options that the advised `follow` needs beside the two addresses."""


class Switchover:
    """One run of the command. Its methods raise Failed and Refused."""

    def __init__(self, source: Address, standby: Address, options: Options) -> None:
        if not standby.port:
            raise Failed("name the standby by --host and --port: the source stores that address")
        self._options = options
        self._old = Standby(source, options.patience_seconds)
        self._own_prefix = _RUN_PREFIX + secrets.token_hex(4).encode()
        self._new = Standby(standby, options.patience_seconds, self._own_prefix)
        self._first_mark = self._new.role.mark
        self._source, self._target = source.place, standby.place
        self._state = "no role has changed"
        """What an operator has to know after a failure."""
        self._follow_advice = ""
        self._has_promoted = False

    def run(self) -> Outcome:
        deadline = monotonic() + self._options.patience_seconds
        try:
            while True:
                try:
                    return self._attempt()
                except Fenced:  # by a restarted `follow`, or by another run
                    time.sleep(RETRY_SECONDS)
                    # The source is read first: its token is then older than any that follows a promotion.
                    self._old.refresh()
                    self._new.refresh()
                    self._yield_to_rival()
                    if monotonic() > deadline:
                        raise
                except Failed, Refused:  # another run may have caused it, by fencing the source
                    if monotonic() < deadline:
                        self._new.refresh()
                        if self._new.role.mark is None:
                            self._old.refresh()
                        self._yield_to_rival()
                    raise
        except (Failed, Refused) as error:
            raise Failed(f"{str(getattr(error, 'reason', error)).rstrip('.')}; {self._advice()}") from None
        except KeyboardInterrupt:
            raise KeyboardInterrupt(f"interrupted; {self._advice()}") from None

    def _yield_to_rival(self) -> None:
        """Raises Failed if another run has taken the standby's token, or has finished, since this one began."""
        first, mark, of_source = self._first_mark, self._new.role.mark, self._old.role.mark
        if first is None or self._has_promoted:
            return
        if mark is None and of_source is not None and not of_source.is_switching:
            self._state = f"{self._target} takes writes, and {self._source} is its standby"
        elif mark is not None and mark.token != first.token and self._is_of_rival(mark.token):
            self._state = "let it finish, and run the same command again only if it fails"
        else:
            return
        self._follow_advice = ""
        raise Failed("another switchover has taken over")

    def _is_of_rival(self, token: bytes) -> bool:
        return token.startswith(_RUN_PREFIX) and not token.startswith(self._own_prefix)

    def _advice(self) -> str:
        return self._state + self._follow_advice

    def _attempt(self) -> Outcome:
        old, new, patience = self._old, self._new, self._options.patience_seconds
        self._check_roles()
        if new.role.mark is None:
            return self._finish_again()
        if old.role.mark is None:
            check_no_takeover(old.cluster.members)
            promotion.rehearse_position(old)
        with ExitStack() as stack:
            feed = stack.enter_context(closing(self._open_feed()))
            users = Users(old.seed, new, feed.check_member, follows=self._options.copies_users)
            stack.enter_context(closing(users)).check()
            users.check_protection()
            back = open_feed(new.seed, consumer_of(old.role.ids[0]), self._options.log_bytes, patience, keeps_user=True)
            stack.enter_context(closing(back)).add_members(new.cluster.members)
            history = back.check_cluster()
            self._rehearse_feed()

            self._follow_advice = "; `makoredis follow` has to be started again"
            new.set_mark(new.mark)
            writer = stack.enter_context(closing(Writer(new, patience)))
            writer.take_over()
            resume(feed, old.seed, writer)
            users.copy()
            users.update()
            self._come_close(feed, writer)

            began = monotonic()
            self._fence(history)
            self._hand_over(feed, writer, back)
            self._state = f"{self._source} refuses writes; run the same command again to finish"
            old.set_mark(changed(old.mark, is_switching=False))
            users.copy()
            consumer, ts = new.mark.consumer, promotion.promote(new)
            seconds, self._has_promoted = monotonic() - began, True
            self._clean_up(feed, consumer)
        text = f"{self._target} takes writes, after a pause of {seconds:.1f} s; it has all of {self._source}'s"
        return self._outcome(text, moment_text(ts), users.differences)

    def _check_roles(self) -> None:
        old, new, source, target = self._old, self._new, self._source, self._target
        if set(old.role.ids) & set(new.role.ids):
            raise Failed(f"{source} and {target} are the same cluster")
        if old.role.level < LEVEL_MIN and len(old.role.members) > 1:  # a cut-off node could write behind the mark
            raise Failed(f"{source} is at feature level {old.role.level}; use the makoctl of its release, or finalize")
        if old.role.mark is not None:
            if not new.has_history(old.mark.history):
                raise Failed(f"{source} is a standby of {old.mark.source}; promote it first")
            self._state = f"{source} refuses writes"
        if new.role.mark is None:
            if old.role.mark is None or old.mark.is_copying:
                raise Failed(f"{target} is not a standby")
            if old.mark.is_switching:
                raise Failed(f"{target} was promoted by another command, so {source} needs `follow --replace`")
        elif new.mark.is_switching:
            raise Failed(f"{target} is the source of an unfinished switchover; repeat that one")
        elif new.mark.is_copying or not (position := promotion.stored_position(new, new.mark.database)):
            raise Failed(f"{target} has no complete copy of {new.mark.source}")
        elif not old.has_history(new.mark.history, history_of(position)):
            raise Failed(f"{target} is a standby of {new.mark.source}, which is another cluster than {source}")

    def _open_feed(self) -> Feed:
        consumer, patience = self._new.mark.consumer, self._options.patience_seconds
        return open_feed(self._old.seed, consumer, _ANY_LOG_BYTES, patience, keeps_user=True)

    def _rehearse_feed(self) -> None:
        """Proves that this user can resume the feed, before a running `follow` is displaced."""
        with closing(self._open_feed()) as feed, suppress(ValueError):  # `resume` reports an invalid position
            feed.start(promotion.stored_position(self._new, self._new.mark.database))

    def _come_close(self, feed: Feed, writer: Writer) -> None:
        for _ in range(ROUNDS_MAX):
            ts, began = feed.present_ts(), monotonic()
            apply_up_to(feed, writer, ts)
            if monotonic() - began < CLOSE_SECONDS:
                return

    def _fence(self, history: str) -> None:
        old = self._old
        cancel = f"`makoctl promote-standby` at {self._source} cancels"
        self._state = f"{self._source} may refuse writes; run the same command again to finish, or {cancel}"
        consumer, database = consumer_of(old.role.ids[0]), old.role.databases - 1
        old.set_mark(Mark(b"", self._target, history, consumer, database, is_copying=False, is_switching=True))

    def _hand_over(self, feed: Feed, writer: Writer, back: Feed) -> None:
        """Applies the source's last writes, and stores where it resumes. Requests in flight may still add some."""
        with closing(Writer(self._old, self._options.patience_seconds)) as own:
            own.take_over()
            apply_up_to(feed, writer, feed.present_ts())
            while True:
                writes = writer.writes
                back.start(None)
                own.places = places_of(back)
                own.commit([], back.position)
                writer.places = places_of(feed)
                apply_up_to(feed, writer, feed.present_ts())
                if writer.writes == writes:
                    return

    def _clean_up(self, feed: Feed, consumer: str) -> None:
        """Ends the hold. No client has had a reply to a write that is found now, but the two clusters differ."""
        self._state = f"{self._target} takes writes, and has every acknowledged one"
        old, token, ts = self._old, self._old.mark.token, feed.present_ts()
        old.refresh()
        if old.role.mark is None:
            raise Failed(f"{self._source} was promoted too, by another command")
        # With another token, `follow` has begun to write there.
        has_late_write = old.mark.token == token and self._has_late_write(feed, ts)
        feed.close()
        if consumer != consumer_of(old.mark.history):  # the standby was a standalone node when it got that name
            feed.retire()
        old.refresh()  # `follow` may have ended the hold before the feed's last renewal
        old.forget_source()
        if has_late_write:
            old.set_mark(old.mark)
            with closing(Writer(old, self._options.patience_seconds)) as own:
                own.give_up("it has executed a write that was in flight")

    def _has_late_write(self, feed: Feed, ts: int) -> bool:
        """Reads the rest of the source's log, which may be gone: a `follow` that sees the promotion ends the hold."""
        try:
            return any(commands_up_to(feed, ts))
        except Lost:
            return False

    def _finish_again(self) -> Outcome:
        """An earlier run has promoted the standby, and may have ended before it cleaned up."""
        old, new = self._old, self._new
        promotion.delete_position(new, new.role.databases - 1)
        old.forget_source()
        return self._outcome(f"{self._target} takes writes already", None, "")

    def _outcome(self, text: str, moment: str | None, differences: str) -> Outcome:
        old = self._old.seed
        follow = f"makoredis follow {self._target} --host {old.host} --port {old.port}"
        follow = " ".join([follow, *map(shlex.quote, self._options.follow_options)])
        lines = [text, f"{self._source} is its standby, and needs no new copy: keep `{follow}` running"]
        if old.password or self._new.seed.password:
            lines[-1] += f", with {self._target}'s password in REDISCLI_AUTH and {self._source}'s in MAKOREDIS_PASSWORD"
        return {
            "source": self._target,
            "standby": self._source,
            "complete_up_to": moment,
            "user_differences": differences or None,
            "text": "\n".join([*lines, *user_lines(differences)]),
        }
