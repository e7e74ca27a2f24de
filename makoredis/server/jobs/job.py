"""A request that fits no batch, with the state of its attempts."""

from collections.abc import Callable, Hashable

from makoredis.cluster.net.batch_messages import Result
from makoredis.commands.search.questions import QUESTIONS
from makoredis.data.effects import Effect
from makoredis.server.batching.request import Request
from makoredis.server.crossshard.parts import Missing
from makoredis.server.jobs.operations import Notice
from makoredis.server.lookup.keys import Name, Wanted, names_of, ranges_of, wants_names
from makoredis.server.lookup.reach import OTHER_DATABASES, Reach
from makoredis.server.request.constants import INTERNAL_ERROR
from makoredis.server.sessions.session import Session
from makoredis.txn.commit.messages import WatchedKey
from resp.encode import encode
from resp.replies import Error

PIPELINE_NAMES_MAX = 2000
"""With more keys, some of them not named by its commands, its steps had better be run one by one."""


class Job:
    """One request, from its first attempt to its result."""

    def __init__(self, session: Session, request: Request, databases: int, finish: Callable[[Result], None]) -> None:
        """
        Args:
            databases: how many there are.
        """
        self.session = session
        self.request = request
        self.finish = finish
        self.names = request.names
        """The request's own list; it grows by the keys that a run has lacked."""
        self.size = request.size()
        self.is_open = False
        """Whether the commands may touch keys that they don't name."""
        self.is_pipeline = False
        """Whether its steps may be started over one by one."""
        self.walks: set[int] | None = None
        """Of commands on all keys: the databases of which all keys' names are needed; None: no such commands."""
        self.ranges: dict[Wanted, None] = {}
        """The ordered ranges that every shard has to send; only with `walks`."""
        self.seed = 0
        """Of chance, for commands on all keys: what they pick in one run has been fetched in the next."""
        self.runs = 0
        self.is_escalated = False
        """Whether it locks all shards whole, and may touch any key (`escalation`)."""
        self.result = Result(b"", 0, [])
        self.notices: list[Notice] = []
        """Those that no transaction has logged, because the commands changed nothing."""
        self.definitions: list[Effect] = []
        """Changes of libraries and index definitions, still to be made in the metadata group."""
        self.seconds = 0.0
        """How long the last run took."""
        self.is_killed = False
        """Whether it is a script that SCRIPT KILL has ended, before it wrote anything: `result` stays what it is."""
        self.missing = Missing()
        """What its runs have lacked."""
        self.refusal: str | None = None
        """The error for what writes, when a shard's leader has said that its disk is full. Then the job only reads:
        what it would log for nothing takes space, too."""
        self.may_borrow = True
        """Whether large values may be those of this node's replicas (`delta_fetch`)."""
        self.has_met_locks = False
        """Whether it had better wait for its locks than try them."""
        self.ticket: Hashable = None
        """Its name at the coordinator. This and the following are set each time it goes there (`Combining.begin`)."""
        self.divided: dict[int, list[Name]] = {}
        self.may_join = False
        """Whether it may be in a bundle."""
        self.setbacks = 0
        """How many of its bundles came to nothing."""
        self.since_us = 0
        """When it first had to run alone, which is when its time limit began; 0: it has not had to."""
        self._survey(databases)

    def _survey(self, databases: int) -> None:
        """Finds what the commands need beyond the keys that they name."""
        request = self.request
        database = request.database
        for at, route in enumerate(request.routes):
            if request.switches is not None and at in request.switches:
                database = request.switches[at][0]
            self.is_open = self.is_open or route.reach is Reach.OPEN or route.reach is Reach.DEFINITIONS
            if route.name in OTHER_DATABASES:
                self.names += names_of(route, request.commands[at], database, databases)
            elif route.reach is Reach.EVERYTHING:
                self.walks = self.walks or set()
                self.ranges.update(dict.fromkeys(ranges_of(route.row, request.commands[at], database)))
                if wants_names(route):
                    self.walks.add(0 if route.name in QUESTIONS else database)

    def locked_names(self) -> list[Name]:
        """The keys that are locked and fetched one by one."""
        return [(watch.db, watch.key) for watch in self.request.watches] if self.is_escalated else self.names

    def watched(self, names: list[Name]) -> list[WatchedKey]:
        """Those of some keys that must not have been written."""
        among = set(names) if self.request.watches else ()
        return [watch for watch in self.request.watches if (watch.db, watch.key) in among]

    def fail(self, error: Error = INTERNAL_ERROR) -> None:
        """Has all steps answer an error: what runs them, or fetches their values, has run into a fault of ours, or
        nothing of them may take place."""
        self.result = self.request.failed(encode(error, self.request.protocol))
        self.notices, self.definitions = [], []
