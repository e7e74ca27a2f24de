"""Commands of one client on their way through the shards."""

from collections.abc import Callable
from dataclasses import dataclass, field

from makoredis.server.crossshard.parts import Missing
from makoredis.server.jobs.operations import Ran, Run
from makoredis.server.jobs.ranges import Wanted
from makoredis.server.net.session import Session
from makoredis.server.request.constants import INTERNAL_ERROR
from makoredis.server.request.keys import Name
from makoredis.txn.commit.messages import WatchedKey
from resp.encode import encode
from resp.replies import Error

PIPELINE_NAMES_MAX = 2000
"""With more keys, some of them not named by its commands, its steps had better be run one by one."""


@dataclass(slots=True, eq=False)
class Job:
    """Commands of one client that take effect together."""

    session: Session
    run: Run
    names: list[Name]
    finish: Callable[[Ran | None], None]
    """Gets what the commands answered; None: a watched key was written."""
    is_open: bool = False
    """Whether they may touch keys that they don't name."""
    watches: dict[Name, int] = field(default_factory=dict)
    walks: set[int] | None = None
    """Of commands on all keys: the databases of which all keys' names are needed; None: there are no such commands."""
    ranges: dict[Wanted, None] = field(default_factory=dict)
    """The ordered ranges that every shard has to send; only with `walks`."""
    seed: int = 0
    """Of chance, for commands on all keys: what they pick in one run has been fetched in the next."""
    runs: int = 0
    is_escalated: bool = False
    """Whether it locks all shards whole, and may touch any key (`escalation`)."""
    ran: Ran | None = None
    seconds: float = 0.0
    """How long the last run took."""
    is_killed: bool = False
    """Whether it is a script that SCRIPT KILL has ended, before it wrote anything: `ran` stays what it is."""
    missing: Missing = field(default_factory=Missing)
    refusal: str | None = None
    """The error for what writes, when a shard's leader has said that its disk is full. Then the job only reads: what it
    would log for nothing takes space, too."""
    may_borrow: bool = True
    """Whether large values may be those of this node's replicas (`delta_fetch`)."""
    has_met_locks: bool = False
    """Whether it had better wait for its locks than try them."""
    run_apart: Callable[[], None] | None = None
    """Of a pipeline, whose steps have a reply each: starts them over one by one."""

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
