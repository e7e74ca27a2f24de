"""Commands of one client on their way through the shards."""

from collections.abc import Callable, Hashable

from makoredis.base.record import changed
from makoredis.commands.search.questions import QUESTIONS
from makoredis.server.crossshard.parts import Missing
from makoredis.server.jobs.operations import Ran, Run
from makoredis.server.jobs.ranges import Wanted, ranges_of
from makoredis.server.net.session import Session
from makoredis.server.request.constants import INTERNAL_ERROR
from makoredis.server.request.keys import Name, names_of, wants_names
from makoredis.server.request.reach import Reach
from makoredis.server.routes import Route
from makoredis.txn.commit.messages import WatchedKey
from resp.encode import encode
from resp.replies import Error

PIPELINE_NAMES_MAX = 2000
"""With more keys, some of them not named by its commands, its steps had better be run one by one."""


class Job:
    """Commands of one client that take effect together."""

    def __init__(self, session: Session, finish: Callable[[Ran | None], None]) -> None:
        self.session = session
        self.run = Run(session.protocol, [], True, no_touch=session.no_touch)
        self.names: list[Name] = []
        self.size = 0
        """Bytes of all arguments."""
        self.finish = finish
        """Gets what the commands answered; None: a watched key was written."""
        self.is_open = False
        """Whether they may touch keys that they don't name."""
        self.watches: dict[Name, int] = {}
        self.walks: set[int] | None = None
        """Of commands on all keys: the databases of which all keys' names are needed; None: no such commands."""
        self.ranges: dict[Wanted, None] = {}
        """The ordered ranges that every shard has to send; only with `walks`."""
        self.seed = 0
        """Of chance, for commands on all keys: what they pick in one run has been fetched in the next."""
        self.runs = 0
        self.is_escalated = False
        """Whether it locks all shards whole, and may touch any key (`escalation`)."""
        self.ran: Ran | None = None
        self.seconds = 0.0
        """How long the last run took."""
        self.is_killed = False
        """Whether it is a script that SCRIPT KILL has ended, before it wrote anything: `ran` stays what it is."""
        self.missing = Missing()
        """What its runs have lacked."""
        self.refusal: str | None = None
        """The error for what writes, when a shard's leader has said that its disk is full. Then the job only reads:
        what it would log for nothing takes space, too."""
        self.may_borrow = True
        """Whether large values may be those of this node's replicas (`delta_fetch`)."""
        self.has_met_locks = False
        """Whether it had better wait for its locks than try them."""
        self.run_apart: Callable[[], None] | None = None
        """Of a pipeline, whose steps have a reply each: starts them over one by one."""
        self.ticket: Hashable = None
        """Its name at the coordinator. This and the following are set each time it goes there (`Combining.begin`)."""
        self.divided: dict[int, list[Name]] = {}
        self.may_join = False
        """Whether it may be in a bundle."""
        self.setbacks = 0
        """How many of its bundles came to nothing."""
        self.since_us = 0
        """When it first had to run alone, which is when its time limit began; 0: it has not had to."""

    def add(self, route: Route, argv: list[bytes], database: int, databases: int) -> None:
        """Appends a command that runs in `database`, of so many `databases`."""
        reach = route.reach
        self.run.commands.append((database, argv))
        self.size += sum(map(len, argv))
        if reach is Reach.ELSEWHERE:  # PING and ECHO in a pipeline
            return
        self.names += names_of(route, argv, database, databases)
        self.is_open = self.is_open or reach is Reach.OPEN or reach is Reach.DEFINITIONS
        if self.run.is_read_only and (reach is Reach.DEFINITIONS or "readonly" not in route.row.flags):
            self.run = changed(self.run, is_read_only=False)
        if reach is Reach.EVERYTHING:
            self.walks = self.walks or set()
            self.ranges.update(dict.fromkeys(ranges_of(route.row, argv, database)))
            if wants_names(route):
                self.walks.add(0 if route.name in QUESTIONS else database)

    def locked_names(self) -> list[Name]:
        """The keys that are locked and fetched one by one."""
        return [*self.watches] if self.is_escalated else [*self.names, *self.watches]

    def watched(self, names: list[Name]) -> list[WatchedKey]:
        """Those of some keys that must not have been written."""
        return [WatchedKey(*name, self.watches[name]) for name in names if name in self.watches]

    def fail(self, error: Error = INTERNAL_ERROR) -> None:
        """Has all commands answer an error: one of them, or what fetches their values, has run into a fault of ours, or
        nothing of them may take place."""
        self.ran = Ran([encode(error, self.run.protocol)] * len(self.run.commands))
