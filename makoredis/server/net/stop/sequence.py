"""The stages of a stop. Signals, SHUTDOWN, a removal and the library all begin it with `Stop.begin`.

    not ready, leaderships move ─▶ save ─▶ requests finish, replies are delivered ─▶ linger ─▶ exit

The node serves its clients until it closes them, and the other nodes' clients until its last moment. At the deadline,
every stage that is left ends at once.
"""

from collections.abc import Callable
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from makoredis.cluster.net.messages import StopState
from makoredis.server.net.reactor import Reactor
from makoredis.server.net.stop.departure import Departure
from makoredis.server.net.stop.lingering import Lingering
from makoredis.server.net.stop.transfers import Transfers
from makoredis.server.request.pause import Pause
from makoredis.server.request.waiting import Waiting
from makoredis.server.turn.polls import Polls

STOP_SECONDS = 10.0
STOP_ELECTIONS = 10
"""The deadline is the later of these two. The time that a save takes does not count."""
NOTICE_SECONDS = 0.3
"""Load balancers get this long to see that the node is not ready, before its first client has to reconnect."""


class Stage(Enum):
    SERVING = auto()
    ANNOUNCING = auto()
    SAVING = auto()
    """Clients are paused and stay connected, because a failure of the save cancels the stop."""
    CLOSING = auto()
    LINGERING = auto()


class Save(NamedTuple):
    """A save that has to succeed, or the node goes on serving."""

    is_due: Callable[[], bool]
    run: Callable[[], bool]
    """Returns whether the stop may go on."""


class Stop:
    """Runs one node's stop on its ticks."""

    def __init__(
        self, reactor: Reactor, pause: Pause, waiting: Waiting, polls: Polls, on_end: Callable[[], None]
    ) -> None:
        self._reactor = reactor
        self._pause = pause
        self._waiting = waiting
        self._polls = polls
        self._node = reactor.node
        self.on_end = on_end
        self.stop_siblings: Callable[[], None] = lambda: None
        """A worker sets this to have its supervisor stop the other workers at the same time."""
        self.stage = Stage.SERVING
        self._began = self._deadline = inf
        self._save: Save | None = None
        self._has_ended = False
        self._transfers: Transfers
        self._departure: Departure
        self._lingering: Lingering

    @property
    def has_begun(self) -> bool:
        return self.stage is not Stage.SERVING

    def begin(self, save: Save | None = None, *, at_once: bool = False) -> None:
        """Begins the stop, unless that has been done. It may be called between turns.

        Args:
            at_once: moves the deadline to the present, also that of a stop that is under way.
        """
        node = self._node
        self._save = save or self._save
        if not self.has_begun:
            election_seconds = node.settings.election_ticks * node.settings.tick_seconds
            self._began = node.now()
            self._deadline = self._began + max(STOP_SECONDS, STOP_ELECTIONS * election_seconds)
            self._transfers = Transfers(node, election_seconds)
            self._departure = Departure(self._reactor, self._waiting.requests, election_seconds)
            self._lingering = Lingering(self._waiting.router, election_seconds)
            self._enter(Stage.ANNOUNCING)
            self._polls.add(self._advance)
        if at_once:
            self._deadline = -inf
        self._reactor.clients.defer(self._start)

    def _start(self) -> None:
        self._node.wake()
        self._advance()

    def _enter(self, stage: Stage) -> None:
        self.stage = stage
        self._node.balancer.is_stopping = self.has_begun
        self._report(StopState.FINISHING if self.has_begun else StopState.NONE)

    def _report(self, state: StopState) -> None:
        self._node.connectivity.stop = state

    def _advance(self) -> bool:
        """Takes the steps that are due. Returns whether the node has stopped, or serves again."""
        if self._has_ended or not self.has_begun:
            return True
        node = self._node
        is_late, is_transferring = node.now() >= self._deadline, self._transfers.advance()
        self._lingering.watch()
        peers = [peer for peer in node.shards.peers() if node.is_connected(peer)]
        is_outage = not all(map(node.connectivity.can_lead, peers))  # they may be stopping, and take the majority along
        has_refuge = bool(peers) and not is_outage
        if self.stage is Stage.ANNOUNCING:
            if has_refuge and not is_late and (is_transferring or node.now() < self._began + NOTICE_SECONDS):
                return False
            self._end_announcing()
        if self.stage is Stage.SAVING:
            if not is_late and self._departure.has_requests():
                return False
            self._run_save()
        if self.stage is Stage.CLOSING:
            is_urgent = is_outage or self._pause.is_for_stop
            self._departure.advance(has_refuge=has_refuge, is_urgent=is_urgent, is_late=is_late)
            if self._departure.has_answered():
                self._report(StopState.FINISHED)
            if is_late or self._departure.is_over():
                self.stage = Stage.LINGERING
        if self.stage is Stage.LINGERING and (is_late or (not is_transferring and self._lingering.is_over())):
            self._transfers.log()
            self._has_ended = True
            self.on_end()
        return self._has_ended or not self.has_begun

    def _end_announcing(self) -> None:
        if self._save is None or not self._save.is_due():
            self._enter(Stage.CLOSING)
            return
        self._enter(Stage.SAVING)
        self._pause.start_for_stop()
        for waiter in self._waiting.waiters():
            waiter.recall()

    def _run_save(self) -> None:
        assert self._save is not None
        began = self._node.now()
        if self._save.run():
            self._deadline += self._node.now() - began
            self._enter(Stage.CLOSING)
        else:
            self._save = None
            self._pause.cancel_stop()
            self._enter(Stage.SERVING)
