"""A request at the scheduler, and a group commit of several."""

from collections.abc import Collection
from typing import TYPE_CHECKING, Any, Final

from makoredis.data.slot_table import SlotTable
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.window import Entry
from makoredis.server.execute.operations import Asked
from makoredis.server.lookup.keys import Name, Wanted
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.txn.coordinator.attempt import Verdict
from makoredis.txn.messages import WatchedKey

if TYPE_CHECKING:
    from makoredis.server.crossshard.rounds import Rounds

NAMES_MAX: Final = 2000
"""Keys of a group's members; the next request begins another group."""
BYTES_MAX: Final = 1024 * 1024
"""The same for their arguments."""
SETBACKS_MAX: Final = 4
"""After so many groups that came to nothing, or runs that lacked keys, a request goes on by itself."""

Line = tuple[Name, frozenset[int], int]
"""A key, the shards that its requests need, and how many of them run at a time (`contention`)."""


class Needs:
    """What a request in the mode *fetch and execute* needs beyond the keys that it names. Its runs find that out."""

    def __init__(self) -> None:
        self.seed = 0
        """Of chance, for commands on all keys: what they pick in one run has been fetched in the next."""
        self.walks: set[int] | None = None
        """Of commands on all keys: the databases of which all keys' names are needed; None: no such commands."""
        self.ranges: dict[Wanted, None] = {}
        """The ordered ranges that every shard has to send; only with `walks`."""
        self.asked: dict[bytes, Asked] = {}
        """The looks that every shard has to answer; only with `walks`."""
        self.unanswered_runs = 0
        self.missing: Missing | None = None
        """What its last run has lacked."""
        self.set_version = 0
        """The shards of its next run were chosen from the shard set of this version."""
        self.runs = 0
        self.whole_runs = 0
        """This many runs have locked whole shards, and still lacked keys."""
        self.seconds = 0.0
        """Its runs have taken this long since it last found more keys."""
        self.is_escalated = False
        """Whether it locks all shards whole, and may touch any key (`escalation`)."""
        self.is_killed = False
        """Whether it is a script that SCRIPT KILL has ended before it wrote anything: its result stays what it is."""
        self.refusal: str | None = None
        """The error for writes, when a shard's leader has said that it takes none. Then the request only reads."""
        self.may_borrow = True
        """Whether large values may be those of this node's replicas (`delta_fetch`)."""


class Member(Entry):
    """One request, from its arrival at the scheduler to its verdict."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.request: Request = session.request.copy()
        """The session may give up and go on, while a transaction that has this request is still under way."""
        self.names = session.request.names()
        """With those that a run has lacked."""
        self.size = session.request.size()
        self.authority = session.request.authority
        self.divided: dict[int, list[Name]] = {}
        """The keys that are locked one by one, by shard."""
        self.table: SlotTable | None = None
        """By which they were divided."""
        self.places: list[int] = []
        """To execute at the shards: the shard of each command (`at_shards`)."""
        self.needs: Needs | None = None
        """None: it executes at the shards."""
        self.may_join = False
        """Whether it may share a group commit."""
        self.is_roaming = False
        """Whether its client has lately used all shards, or many."""
        self.blocked: list[Name] = []
        """The keys for whose locks its group has waited too long."""
        self.setbacks = 0
        """How many of its groups came to nothing."""
        self.since_us = 0
        """When it began to wait, on the coordinator's clock."""
        self.is_overdue = False
        """Whether its deadline has passed while it was in a group. Then it joins no further one."""
        self.verdict = Verdict.DONE
        self.ts = 0

    def is_live(self) -> bool:
        """Whether its client still waits for it."""
        return self.session.request.state is State.SCHEDULED and self.session.request.sequence == self.request.sequence

    def shards(self) -> Collection[int]:
        return self.divided if self.is_live() else ()

    def own_needs(self) -> Needs:
        """`needs`, where it is known to fetch."""
        assert self.needs is not None
        return self.needs

    def blocked_shards(self) -> list[int]:
        blocked = set(self.blocked)
        return [shard for shard, names in self.divided.items() if not blocked.isdisjoint(names)] if blocked else []

    def can_share(self) -> bool:
        """Whether the shards need to know nothing of it but its keys and watches, and nobody who has changed them."""
        needs, request = self.needs, self.request
        if needs is not None and (needs.walks is not None or needs.refusal is not None or needs.runs > SETBACKS_MAX):
            return False
        if len(self.session.unfenced) > 0:  # a group may grow into any shard
            return False
        return not (request.caller.no_touch or request.before) and self.session.tracking is None


class Group(Entry):
    """The requests of one transaction, which are all in one mode. It is its own ticket at the coordinator."""

    def __init__(self, first: Member, *, is_shared: bool = True) -> None:
        self.is_fetched = first.needs is not None
        self.is_read_only = not first.request.is_write
        self.is_shared = is_shared
        """False: it is one request's own, and the coordinator retries it."""
        self.runs_unlocked = False
        """Whether its one request runs after the transaction (`Fetching.runs_unlocked`)."""
        self.is_mixed = False
        """Whether some members need nodes that others do not."""
        self.members: list[Member] = []
        self.owners: dict[Name, int] = {}
        """The shard of each key."""
        self.table = first.table
        """That of all members; None if they differ."""
        self.name_count = 0
        self.size = 0
        self.lines: list[Line] = []
        """Those that a request of its own keeps busy."""
        self.growths = 0
        """How many groups have passed their locks on to this one."""
        self.leaders_version = 0
        """`Leaders.version` had this value when the group began."""
        self.rounds: Rounds | None = None
        """Those of which it is part."""
        self.may_repeat = False
        """Whether it was given up for a reason that the next attempt will not have."""

    def shards(self) -> Collection[int]:
        """Only a request's own group waits in the queue."""
        return self.members[0].shards()

    def has_room(self, member: Member) -> bool:
        """Requests that were placed before and after a key moved are kept apart: only one shard would lock it."""
        if self.table is None or member.table is not self.table:
            for shard, names in member.divided.items():
                if any(self.owners.get(name, shard) != shard for name in names):
                    return False
        return self.name_count + len(member.names) <= NAMES_MAX and self.size + member.size <= BYTES_MAX

    def add(self, member: Member) -> None:
        self.members.append(member)
        self.name_count += len(member.names)
        self.size += member.size
        if member.table is not self.table:
            self.table = None
        divided: dict[int, list[Any]] = member.divided  # so compiled code leaves each tuple as it is
        for shard, names in divided.items():
            for name in names:
                self.owners[name] = shard

    def divided(self) -> dict[int, list[Name]]:
        """Its keys by shard, each once."""
        if not self.is_shared:
            return self.members[0].divided
        divided: dict[int, list[Name]] = {}
        owners: dict[Any, int] = self.owners
        for name, shard in owners.items():
            names = divided.get(shard)
            if names is None:
                divided[shard] = [name]
            else:
                names.append(name)
        return divided

    def watches(self) -> dict[int, list[WatchedKey]]:
        """Returns the watched keys of all members, by shard."""
        watches: dict[int, list[WatchedKey]] = {}
        for member in self.members:
            for watch in member.request.watches:
                watches.setdefault(self.owners[watch.db, watch.key], []).append(watch)
        return watches

    def after_ts(self) -> int:
        """The highest timestamp that any of the clients has seen."""
        return max([member.session.seen_ts for member in self.members])

    def dissolve(self) -> None:
        """Another group of these requests would fail in the same way: each has to run alone."""
        for member in self.members:
            member.may_join = False
