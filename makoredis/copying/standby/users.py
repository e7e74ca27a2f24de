"""Compares a standby's users with its source's, and with `--users` makes them equal.

Both metadata leaders are polled for them (MAKO STATUS USERS), with password hashes only for a login that may run ACL
LIST. A login other than `default` at the standby is never changed, because the tool would lock itself out.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from threading import Event, Lock, Thread

from makoredis.client.cluster import ClusterClient, retried
from makoredis.client.wire import Address, Failed, Refused, Wire, shown
from makoredis.commands.table import TABLE
from makoredis.copying.archive.archive import report
from makoredis.copying.archive.nodes import REPLY_SECONDS
from makoredis.copying.loader import settings
from makoredis.copying.loader.target import Target
from makoredis.copying.protection import Listing, is_exposed, listing_of, open_copy
from makoredis.copying.standby.connection import Fenced, Standby
from makoredis.server.settings.model import USER, Entries, is_open
from makoredis.server.users.user import DEFAULT, user_from

POLL_SECONDS = 1.0
REFUSED_SECONDS = 10.0
"""The pause after a refusal, which only an operator can end."""
NAMES_MAX = 5
"""A list of users in a message names no more."""
_NEEDED = ("ACL|SETUSER", "ACL|DELUSER", "ACL|LIST", "MAKO|STANDBY")


class Users:
    """The users of a source and of its standby. Methods raise Failed and Refused."""

    def __init__(self, source: Address, standby: Standby, check: Callable[[Wire], object], *, follows: bool) -> None:
        """`check` refuses a connection to a server that has merely taken over an address of the source."""
        self.differences = ""
        """The result of the last comparison; empty if there are none."""
        self._standby = standby
        self._follows = follows
        self._sides = ClusterClient(source, REPLY_SECONDS, check), ClusterClient(standby.seed, REPLY_SECONDS)
        self._failure = ""
        self._exposure: Failed | None = None
        """The error for a standby that the last comparison has found less protected than its source."""
        self._logged_default: list[bytes] | None = None
        self._standby_default = [b"off"]
        self._comparing = Lock()

    def close(self) -> None:
        for side in self._sides:
            side.close()

    def check(self) -> None:
        """Proves that users can follow, if they are to. It changes nothing."""
        if not self._follows:
            return
        theirs, ours = retried(self._listings, self._standby.patience_seconds)
        user, seed = user_from(ours.login, ours.rules[ours.login]), self._standby.seed
        if ours.login == DEFAULT and not (new := user_from(DEFAULT, theirs.rules[DEFAULT])).is_open():
            user = new
            if not new.accepts(os.fsencode(seed.password)):
                remedy = "log in there with that password, or as another user"
                raise Failed(f"--users gives {seed.place} the password of the source's default user; {remedy}")
        if lacking := [name for name in _NEEDED if user.check(TABLE[name], name.encode().split(b"|"))]:
            raise Failed(f"--users needs +{' +'.join(lacking).lower()} for {shown(ours.login)} at {seed.place}")

    def check_protection(self) -> None:
        """Proves that the standby is protected as its source is, or will be by `copy`. It changes nothing."""
        theirs, ours = retried(self._listings, self._standby.patience_seconds)
        if not (self._follows and _takes_default(theirs, ours)):
            self._judge(theirs.rules[DEFAULT], ours.rules[DEFAULT])
            self.refuse_exposure()

    def refuse_exposure(self) -> None:
        """Raises Failed if a client without a password could do more at the standby, when it was last compared."""
        if self._exposure is not None:
            raise self._exposure

    def note_source_default(self, rules: list[bytes] | None) -> None:
        """Takes the default user from the source's log. An open standby is compared before it gets the later writes."""
        before, self._logged_default = self._logged_default, rules
        if rules is not None and rules != before and is_open(self._standby_default):
            with self._comparing:
                self._judge(rules, self._standby_default)  # this verdict stays if the comparison fails
                self.update()

    def _judge(self, theirs: list[bytes], ours: list[bytes]) -> None:
        source, standby, self._standby_default = user_from(DEFAULT, theirs), user_from(DEFAULT, ours), ours
        error = open_copy(self._standby.seed, offers_users=not source.is_open())
        self._exposure = error if is_exposed(source, standby) else None

    def update(self) -> None:
        """Copies the users if they follow, and compares them. A failure is reported once, and changes no result."""
        try:
            differences = self._compare()
        except Fenced:
            return  # the writer finds that out too
        except (Failed, Refused) as error:
            is_told = isinstance(error, Refused) or str(error) == self._failure  # the feed reports missing nodes
            if not is_told:
                self._failure = str(error)
                report("warning", f"users are not {'copied' if self._follows else 'compared'}: {error}")
            return
        if differences != self.differences and differences:
            report("warning", f"the standby's users differ: {differences}" + "; see --users" * (not self._follows))
        self.differences, self._failure = differences, ""
        with suppress(Failed, Refused):
            self._standby.note_users(differences)

    def copy(self) -> None:
        """Makes the users equal now, if they follow."""
        if self._follows:
            retried(self._compare, self._standby.patience_seconds)

    @contextmanager
    def kept_current(self) -> Iterator[None]:
        """Runs `update` in a thread, so that a node that hangs does not delay the data."""
        is_over = Event()

        def poll() -> None:
            while not is_over.wait(REFUSED_SECONDS if self._failure else POLL_SECONDS):
                with self._comparing:
                    self.update()

        thread = Thread(target=poll, name="users", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
        thread.join()

    def _listings(self) -> tuple[Listing, Listing]:
        theirs, ours = map(listing_of, self._sides)
        if self._follows and not (theirs.has_hashes and ours.has_hashes):
            raise Failed(f"--users needs +acl|list at the {'standby' if theirs.has_hashes else 'source'}")
        return theirs, ours

    def _compare(self) -> str:
        theirs, ours = self._listings()
        if self._follows and (names := _differing(theirs, ours)):
            if not _takes_default(theirs, ours):
                names = [name for name in names if name != DEFAULT]
            entries: Entries = {USER + name: theirs.rules.get(name) for name in names}
            if entries:
                with closing(Target(self._standby.address, REPLY_SECONDS, loads=False)) as target:
                    settings.apply(settings.commands_of(entries, target), target)
                ours = listing_of(self._sides[1])
        self._judge(theirs.rules[DEFAULT], ours.rules[DEFAULT])
        return _described(_differing(theirs, ours), theirs, ours)


def _takes_default(theirs: Listing, ours: Listing) -> bool:
    """Returns whether `--users` copies the default user. The standby keeps its password, and the tool its rights."""
    return not is_open(theirs.rules[DEFAULT]) or (ours.login != DEFAULT and is_open(ours.rules[DEFAULT]))


def _differing(theirs: Listing, ours: Listing) -> list[bytes]:
    def compared(listing: Listing, name: bytes) -> list[bytes] | None:
        rules = listing.rules.get(name)
        if rules is None or (theirs.has_hashes and ours.has_hashes):
            return rules
        return [rule for rule in rules if rule[:1] != b"#"] + [b"#"] * any(rule[:1] == b"#" for rule in rules)

    names = (theirs.rules.keys() | ours.rules.keys()) - ({ours.login} - {DEFAULT})
    return sorted(name for name in names if compared(theirs, name) != compared(ours, name))


def _described(names: list[bytes], theirs: Listing, ours: Listing) -> str:
    parts: list[str] = []
    both = ours.rules.keys() & theirs.rules.keys()
    for text, group in (
        ("it lacks", [name for name in names if name not in ours.rules]),
        ("only it has", [name for name in names if name not in theirs.rules]),
        ("it has other rules or passwords for", [name for name in names if name in both]),
    ):
        more = f" and {len(group) - NAMES_MAX:,} more" * (len(group) > NAMES_MAX)
        parts += [f"{text} {', '.join(map(shown, group[:NAMES_MAX]))}{more}"] * bool(group)
    return "; ".join(parts)
