"""The request of one of this node's clients: its attempts, and the table of its states (architecture.md)."""

from collections.abc import Callable
from enum import IntEnum
from random import Random
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import Fatal
from makoredis.cluster.net.batch_messages import Result
from makoredis.fastpath.quorum import Tally
from makoredis.server.lookup.reach import EXEC
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.caller import Caller
from makoredis.server.sessions.request import BATCH, NO_STOP, PARKED, REFUSAL, Request
from makoredis.server.sessions.steps import NO_WATCHES
from makoredis.txn.messages import Part

if TYPE_CHECKING:
    from makoredis.server.sessions.session import Session

SEED_BITS: Final = 48

Asides = dict[int, list[tuple[Route, list[bytes]]]]


class State(IntEnum):
    """Where a client's request is."""

    IDLE = 0
    """There is none, or this node has it between two steps."""
    QUEUED = 1
    """It leaves with this turn's batch for its shard."""
    UNSENT = 2
    """It waits for a leader that can be reached."""
    SENT = 3
    """A leader has it, on this node or another."""
    PARKED = 4
    """It waits for keys at its leader."""
    SCHEDULED = 5
    """The scheduler of transactions over several shards has it, or it waits for values from the disk."""
    ENDED = 6
    """It has its result, and is finished before the turn ends."""


def _transitions() -> dict[str, list[State | None]]:
    idle, queued, unsent, sent, parked, scheduled, ended = list(State)
    return {
        #            IDLE       QUEUED  UNSENT  SENT    PARKED  SCHEDULED  ENDED
        "queue":    [queued,    queued, queued, queued, queued, None,      None],
        "send":     [None,      sent,   None,   None,   None,   None,      None],
        "stall":    [idle,      unsent, unsent, unsent, unsent, scheduled, ended],
        "schedule": [scheduled, None,   None,   None,   None,   scheduled, None],
        "park":     [None,      parked, parked, parked, parked, None,      parked],
        "end":      [ended,     ended,  ended,  ended,  ended,  ended,     ended],
        "finish":   [idle,      idle,   idle,   idle,   idle,   idle,      idle],
    }  # fmt: skip


TRANSITIONS: Final = _transitions()
"""By event and state, the next state. None cannot occur, and stops the node."""
_QUEUE: Final = TRANSITIONS["queue"]
_SEND: Final = TRANSITIONS["send"]
_PARK: Final = TRANSITIONS["park"]
_FINISH: Final = TRANSITIONS["finish"]


class Errand:
    """What follows a request that is an operation, in place of commands or behind them."""

    def __init__(self, then: Callable[[Any], None], again: Callable[[], None], *, follows_commit: bool = False) -> None:
        """
        Args:
            then: gets the leader's `Reply`, or the coordinator's `Finished`.
            again: starts over, when keys are in other shards than was thought.
            follows_commit: whether the client's command has taken effect in part.
        """
        self.then = then
        self.again = again
        self.follows_commit = follows_commit


class ClientRequest(Request):
    """The one request that a session has in flight. It is reused, so nothing is allocated for a request.

    Invariants: its session waits while the state is not IDLE. Only the result of the latest attempt counts.
    """

    def __init__(self, id: int, caller: Caller, session: "Session | None" = None) -> None:
        super().__init__(id, 0, 2, caller)
        self.session = session
        """None once the session is closed, so that no reference cycle keeps it."""
        self.state = State.IDLE
        self.authority = 0
        """Its commands were last checked under this version (`txn.authority`)."""
        self.shard = 0
        self.leader = self.term = 0
        """The leadership that has the present attempt."""

    def clear(self) -> None:
        super().clear()
        self.least = BATCH
        """The path that earlier choices have shown it to need (`request.paths`). No leader sees it."""
        self.then: Callable[[], None] | None = None
        """Takes the result in place of the client: that of a blocking command, or of the EXEC of a queued block."""
        self.errand: Errand | None = None
        self.origin: tuple[Route, list[bytes]] | None = None
        """A request that consists of operations works for this command."""
        self.result_ts = 0
        """The request's WATCH commands ran at this timestamp. It is 0 if that is not known, and then EXEC fails."""
        self.redirections = 0
        """How often in a row its keys were in another shard."""
        self.tally: Tally[tuple[Result, int]] | None = None
        """On the fast path: the votes for its first attempt."""
        self.observe: Callable[[float], None] | None = None
        """Gets the seconds that the request has taken, for the choice of the fast path."""
        self.asides: Asides | None = None
        """By position, the commands before it that were set aside (`request.cutter`). No leader sees them."""
        self.script_calls: list[tuple[list[bytes], bytes]] | None = None
        """For MONITOR: what its scripts have called, each with the script's command, until that is shown."""
        self.is_interleaved = False
        """Whether the request is a block whose commands on the connection have to run between those on keys."""
        self.is_shown = False
        """Whether MONITOR has been shown its commands."""
        self.is_noted = False
        """Whether the tracking table has been told what it reads."""

    # -- transitions

    def _step(self, row: list[State | None]) -> None:
        at: int = self.state
        state = row[at]
        if state is None:
            event = next(name for name, each in TRANSITIONS.items() if each is row)
            raise Fatal(f"the request of client {self.id} cannot {event} while it is {self.state.name}")
        self.state, self.batch = state, None

    def admit(self, authority: int) -> None:
        """Notes the version under which the node checks its commands."""
        self.authority = authority

    def work_for(self, route: Route, argv: list[bytes]) -> None:
        """Notes the command that has begun the request, for a later check of its rights."""
        self.origin = route, argv

    def begin(self) -> None:
        """Gives it the next number, under which no attempt has been made."""
        self.sequence += 1
        self.attempt, self.batch = 0, None

    def take_path(self, path: int, least: int) -> None:
        """Notes a new choice, of which the fast path's pools have no record."""
        self.path, self.least, self.is_recorded = path, least, False

    def draw_seed(self, rng: Random) -> None:
        """Gives its scripts their random numbers, unless they have some: a retry is the same request."""
        if not self.seed:
            self.seed = 1 + rng.getrandbits(SEED_BITS)

    def queue(self, shard: int) -> None:
        self.shard = shard
        self._step(_QUEUE)

    def send(self, leader: int, term: int) -> None:
        self.leader, self.term, self.attempt = leader, term, self.attempt + 1
        self._step(_SEND)

    def stall(self) -> None:
        self._step(TRANSITIONS["stall"])

    def schedule(self) -> None:
        self._step(TRANSITIONS["schedule"])

    def end(self) -> None:
        self._step(TRANSITIONS["end"])

    def finish(self, ts: int) -> None:
        """Takes it back with its result, which is as of a timestamp; 0: of none."""
        self._step(_PARK if self.stop == PARKED else _FINISH)
        if self.seed:  # the commands that are handed back keep their seeds
            self.seed += self.count
        if ts and self.count:  # a result that the deduplication table has kept comes with a later timestamp
            self.result_ts = 0 if self.attempt > 1 and self.is_write else ts

    def take_back(self) -> Errand | None:
        """Takes it back without a result of its commands. Returns what was to follow its operation."""
        self._step(_FINISH)
        errand, self.errand, self.part = self.errand, None, None
        return errand

    def close(self) -> None:
        """Takes it back for good, because its session has ended."""
        self.take_back()
        self.then = self.session = self.before = None

    # -- what the stages note

    def has_never_left(self) -> bool:
        """Returns whether it waits for its first attempt, so that nothing of it can have run."""
        is_here = self.state is State.QUEUED or self.state is State.UNSENT
        return is_here and self.attempt == 0 and self.errand is None

    def set_errand(self, part: Part | None, errand: Errand) -> None:
        self.part, self.errand = part, errand

    def continue_with(self, then: Callable[[], None]) -> None:
        self.then = then

    def hand_over(self) -> bool:
        """Calls `then`, once. Returns False if there is none, so that the result is the client's."""
        then, self.then = self.then, None
        if then is not None:
            then()
        return then is not None

    def note_redirection(self) -> None:
        self.stop, self.redirections = NO_STOP, self.redirections + 1

    def record(self) -> None:
        """Notes that its first attempt goes to the fast path's pools."""
        self.is_recorded, self.tally = True, Tally()

    def time(self, observe: Callable[[float], None]) -> None:
        self.observe = observe

    def set_aside(self, asides: Asides, count: int) -> None:
        """Keeps the asides of its first `count` commands. Later ones belong to the next request."""
        self.asides = {at: each for at, each in asides.items() if at < count}

    def note_script_call(self, script: list[bytes], line: bytes) -> None:
        if self.script_calls is None:
            self.script_calls = []
        self.script_calls.append((script, line))

    def interleave(self, before: Callable[[int, int], None], is_interleaved: bool) -> None:
        """Gives a block its commands on the connection (`Request.before`). An interleaved one runs under its locks."""
        self.before, self.is_interleaved, self.is_write = before, is_interleaved, self.is_write or is_interleaved

    def take_shown(self, route: Route, argv: list[bytes]) -> None:
        """Makes it a request of one command, which MONITOR has been shown."""
        self.set_commands([route], [argv])
        self.is_shown = True

    def owes_reads(self) -> bool:
        """Returns whether the tracking table has to be told what it reads: once, and never if `then` does that."""
        is_owed = self.then is None and not self.is_noted
        self.is_noted = self.is_noted or is_owed
        return is_owed

    def fail(self, error: bytes) -> None:
        """Also drops its operation, and what was to follow that."""
        self.part = self.errand = None
        super().fail(error)

    def is_refused(self) -> bool:
        """Returns whether its command was refused on the way, and does not count as called."""
        return self.path == REFUSAL

    def shorten(self, count: int) -> list[list[bytes]]:
        """Removes the commands from a position on. Returns them, with their asides, in the order of their arrival."""
        commands, switches, rest = self.commands, self.switches, list[list[bytes]]()
        for at in range(count, len(commands)):
            if self.asides is not None:
                rest += [argv for _, argv in self.asides.pop(at, [])]
            rest.append(commands[at])
        self.switches = None if switches is None else {at: each for at, each in switches.items() if at <= count}
        if not any(route.kind == EXEC for route in self.routes[:count]):
            self.watches = NO_WATCHES
        self.set_commands(self.routes[:count], commands[:count])
        return rest
