"""Moves the clients of an old master to a new one, from Redis to makoredis or back (docs/adr/0220).

    hold the Sentinels ─▶ pause ─▶ (last writes) ─▶ demote ─▶ (commit) ─▶ promote ─▶ switch ─▶ disconnect clients

Invariants:
* the pause is a lease, so the old master goes on by itself if the tool hangs or its machine dies;
* if the tool is killed, its `Guard` runs `undo` or `finish`;
* until `finish`, `undo` gives the old master back to its clients. Afterwards nothing does;
* no client is sent to the new master before the old one refuses writes for good.
"""

import signal
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Protocol

from makoredis.base.uptime import monotonic
from makoredis.client.wire import Address, Failed, Refused, Wire, Words, error_text
from makoredis.copying.cutover.destination import reachable
from makoredis.copying.cutover.guard import Guard, Stage
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, Sentinels
from resp.replies import Error, Reply

LEASE_MS = 10_000
"""The old master's writes pause for this long after the tool's last sign of progress."""
NO_PAUSE: Words = (b"CLIENT", b"PAUSE", b"0", b"WRITE")
"""This proves the right to pause."""
UNPAUSE: Words = (b"CLIENT", b"UNPAUSE")
DISCONNECT: list[Words] = [(b"CLIENT", b"KILL", b"TYPE", kind) for kind in (b"normal", b"pubsub")]


class OldMaster(Protocol):
    """This is the side that takes writes at first. Methods raise Failed and Refused."""

    @property
    def address(self) -> Address:
        """Returns the login at a server that responds."""

    def check(self) -> None:
        """Proves that it can be paused and demoted, and that its Sentinels name it. It changes nothing."""

    def check_sentinels(self) -> None:
        """Proves that its Sentinels still name it."""

    def demote(self) -> None:
        """Has it refuse writes."""

    def reinstate(self) -> None:
        """Undoes `demote`, whether or not that has taken effect. Raises: Failed with the remedy."""

    def retire(self) -> str:
        """Makes the demotion outlast a restart. Returns what the operator has to know if it cannot."""

    def readers(self) -> list[Address]:
        """Returns its other servers, whose clients have to move too."""


class NewMaster(Protocol):
    """This is the side that takes over. Methods raise Failed and Refused."""

    def check(self) -> Address:
        """Proves that it can take over. Returns the address for the clients. It changes nothing."""

    def withdraw(self) -> None:
        """Undoes what was prepared. Raises: Failed with the remedy."""

    def promote(self) -> None:
        """Has it take writes. Raises: NotPromoted, or Failed if the outcome is unknown."""

    def settle(self) -> str:
        """Does what can wait until the clients have moved. Returns what the operator has to know."""


class NotPromoted(Failed):
    """The new master is known to take no writes, so the old one may go on."""


class Cutover:
    """One cut-over: `check`, `pause`, `demote`, then `finish` or `undo`. Methods raise Failed and Refused."""

    def __init__(self, old: OldMaster, new: NewMaster, sentinels: Sentinels | None) -> None:
        self.destination: Address
        """The clients are sent here. `check` sets it."""
        self._old = old
        self._new = new
        self._sentinels = sentinels
        self._began = self._renewed = 0.0
        self._stage = Stage.BEGUN
        self._guard: Guard | None = None

    def check(self) -> None:
        """Proves that every step is allowed, and that the Sentinels reach the new master. It changes nothing."""
        self._old.check()
        self.destination = self._new.check()
        if self._sentinels is not None:
            self._sentinels.check_hold()
            self.destination = reachable(self.destination, self._old.address, self._sentinels)

    def begin(self) -> None:
        """Starts the guard, unless it runs already."""
        if self._guard is None:
            if self._sentinels is not None:
                self._sentinels.plan_hold()
            self._guard = Guard(self._end_for_tool)

    def _end_for_tool(self, stage: Stage) -> str:
        """Runs in the guard, which has the state from `begin`."""
        self._stage, self._guard = stage, None
        try:
            return self.finish() if stage is Stage.COMMITTED else self.undo()
        except Failed as error:
            return str(error)

    def _reach(self, stage: Stage) -> None:
        self._stage = stage
        if self._guard is not None:
            self._guard.reach(stage)

    def close(self) -> None:
        """Dismisses the guard, after `finish` or `undo`."""
        if self._guard is not None:
            self._guard.dismiss()

    def pause(self) -> None:
        """Stops failovers, and then writes."""
        self.begin()
        self._reach(Stage.PAUSED)
        if self._sentinels is not None:
            self._sentinels.hold()
        self._began = monotonic()
        self.renew()

    def renew(self) -> None:
        """Extends the pause, if that is due."""
        if not self._renewed or monotonic() > self._renewed + LEASE_MS / 4000:
            self._renewed = monotonic()
            ask(self._old.address, [(b"CLIENT", b"PAUSE", b"%d" % LEASE_MS, b"WRITE")])

    def demote(self) -> None:
        """Has the old master refuse writes. The rest takes a moment and must not end halfway, so it ignores signals."""
        for number in _SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        self._old.check_sentinels()
        self._reach(Stage.DEMOTED)
        self._old.demote()

    def undo(self) -> str:
        """Lets the old deployment go on. Returns what the operator has to know."""
        remedies: list[str] = []
        with _uninterrupted():
            with _noting(remedies):
                self._new.withdraw()
            if self._stage >= Stage.DEMOTED:
                with _noting(remedies):
                    self._old.reinstate()
            if self._stage >= Stage.PAUSED:
                with suppress(Refused):  # the lease ends by itself
                    ask(self._old.address, [UNPAUSE])
                remedies += self._sentinels.let_go() if self._sentinels is not None else []
        goes_on = "the old deployment goes on"
        return f"to let the old deployment go on, {', and '.join(remedies)}" if remedies else goes_on

    def finish(self) -> str:
        """Sends the clients away. Returns what was done. Raises: Failed with what is left for the operator."""
        self._reach(Stage.COMMITTED)
        sentinels, remedies, old = self._sentinels, list[str](), self._old.address
        notes = [self._old.retire()]
        try:
            self._new.promote()
        except NotPromoted as error:
            raise Failed(f"{error}; {self.undo()}") from None
        except Failed as error:
            raise Failed("; ".join([str(error), *(sentinels.let_go() if sentinels else ())])) from None
        if sentinels is not None:
            remedies += sentinels.switch(self.destination)
        for reader in self._old.readers():
            with suppress(Refused):  # one that is down has no clients
                ask(reader, DISCONNECT)
        try:
            ask(old, [*DISCONNECT, UNPAUSE])
        except Refused as error:
            remedies.append(f"{error}; stop {old.place}")
        done = f"{old.place} now refuses writes"
        if self._began:
            done = f"writes paused for {monotonic() - self._began:.2f} s, and {old.place} now refuses them"
        with _noting(remedies):
            notes.append(self._new.settle())
        if sentinels is not None:
            remedies += [*sentinels.let_go(), *sentinels.unconvinced()]
            done += f"; the master {sentinels.name!r} is {self.destination.place}"
        if remedies:
            raise Failed(f"{self.destination.place} has every write and has taken over, but: {'; '.join(remedies)}")
        return "; ".join(filter(None, [done, *notes]))


_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@contextmanager
def _uninterrupted() -> Iterator[None]:
    handlers = {number: signal.signal(number, signal.SIG_IGN) for number in _SIGNALS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


@contextmanager
def _noting(remedies: list[str]) -> Iterator[None]:
    try:
        yield
    except Failed as error:
        remedies.append(str(error))


def ask(address: Address, commands: Sequence[Words]) -> list[Reply]:
    """Uses a new connection, because an interrupt may have left replies on the last one. Raises: Refused."""
    with closing(Wire(address, REPLY_SECONDS)) as wire:
        replies = wire.ask_all(commands)
    for reply in replies:
        if isinstance(reply, Error):
            raise Refused(error_text(reply))
    return replies
