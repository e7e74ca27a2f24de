"""The table of excuses: all that the oracle accepts in place of a right result, and the cause that each needs.

A server that refuses everything is never wrong, so a refusal without its cause fails the run. The summary of a search
counts the uses of each excuse. A frequent one shows where the oracle is blind.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Any, NamedTuple

from tests.swarm.replies import Error


class Request(NamedTuple):
    sent: float
    connection: Any
    """Without it, no excuse applies that concerns one client or one node."""


Cause = Callable[[Any, Request], bool]
"""A cause takes the run and the request."""
HARMLESS = ("backup", "export", "sync", "full-backup", "snapshot", "many-checkpoints", "look", "verify", "config-set")
HARMLESS += ("restart-tool", "standby-faults", "tour")
"""These events excuse nothing."""
KILLS = ("kill", "power-cut", "lost-tail", "lost-entries", "stranger", "empty-disk")
MILD = (*KILLS, "pause", "partition", "isolate", "slow-link", "narrow-link", "broken-link", "skew", "transfer")
MILD += ("reshard", "add-shard", "busy-key")
"""In the simulation, a request outlasts these events unless its own node is killed."""
LONG_SECONDS, STALE_SECONDS = 25, 6
"""These are below the defaults of `request-timeout-ms` and `max_staleness_ms`."""
IMPATIENT = ("request-timeout-ms", "search", "libraries")
"""With these rows a request may be given up. A flush that drops indexes or functions may give up its second commit."""
LARGE = ("long-values", "large-collections")
REFUSING = ("maxmemory", "old-release", "min-replicas-to-write")
SEVERAL_SHARDS = ("shards", "add-shard", "workers")


def rows(*names: str) -> Cause:
    return lambda run, _: run.plan.has(*names)


def during(*names: str) -> Cause:
    """Returns the cause that one of these events has met the request. Without names, any harmful event counts."""
    return lambda run, request: run.excuses.has_met(names, request.sent - run.driver.aftermath_seconds)


def either(*causes: Cause) -> Cause:
    return lambda run, request: any(cause(run, request) for cause in causes)


def both(*causes: Cause) -> Cause:
    return lambda run, request: all(cause(run, request) for cause in causes)


def _touched(run: Any, request: Request) -> bool:
    """In the simulation, only a fault that has touched the request's node or some shard counts."""
    return run.driver.has_had_outage(request.connection and request.connection.node, request.sent)


def _failover(run: Any, request: Request) -> bool:
    return run.driver.has_elected_since(request.sent - (1 if "nodes" in run.plan else 0.1))


def _short_timeout(run: Any, request: Request) -> bool:
    return "request-timeout-ms" in run.plan and run.driver.now() - request.sent >= 0.25


def _may_give_up(run: Any, request: Request) -> bool:
    return (
        not run.excuses.is_patient()
        or run.driver.now() - request.sent > LONG_SECONDS
        or (request.connection is not None and request.connection.is_shut_down)
    )


def _was_starting(run: Any, request: Request) -> bool:
    return request.connection is not None and run.driver.was_starting_since(request.connection.node, request.sent)


def _may_lag(run: Any, request: Request) -> bool:
    """A node that has started cannot know how old its replicas are until it has caught up once."""
    is_late = request.connection is not None and run.driver.now() - run.excuses.first_harm_at > STALE_SECONDS
    return _was_starting(run, request) or (is_late and run.driver.has_lagged(request.connection.node, request.sent))


def _eviction(run: Any, request: Request) -> bool:
    return run.model.policy != "noeviction"


def _new_history(run: Any, request: Request) -> bool:
    return run.has_new_history


_OUTAGE = either(both(during(), _touched), _failover)
_GIVEN_UP = both(either(_OUTAGE, _short_timeout), _may_give_up)
_MAY_RETRY = either(_may_give_up, rows(*LARGE, "empty-disk"))
_OWN_KEYS = ("once", "crowd-resends", "subscribers", "leases", "census")
_LOST_LOG = rows(
    *["full-disk", "remove-shard", "empty-disk", "damaged-disk", "repair", "death", "remove", "replace", "salvage"],
    *["unattended-death", "move-replica", "readmit", "blackout"],
)
REFUSALS: dict[str, Cause] = {
    "CLUSTERDOWN": _GIVEN_UP,
    "TRYAGAIN": both(_OUTAGE, _MAY_RETRY),
    "LOADING": both(during(), _touched),
    "STALE": both(_OUTAGE, _may_lag),
    "needs feature level": rows("old-release"),
    "OOM": rows("maxmemory"),
    "MISCONF": during("full-disk"),
    "closed, because the disk is full;": during("full-disk"),  # a cold value cannot be read
    "NOREPLICAS": rows("min-replicas-to-write"),
    "BUSY": during("pause", "pause-in-turn", "starve", "slow-disk", "hung-disk"),
}
"""These errors mean that nothing has happened."""
EXCUSES: dict[str, Cause] = REFUSALS | {
    # Requests
    "UNKNOWN": _GIVEN_UP,
    "lost connection": either(_OUTAGE, _short_timeout),
    "closed connection": either(_GIVEN_UP, both(during(*KILLS), _was_starting)),
    "unseen refusal": either(_GIVEN_UP, both(_OUTAGE, _MAY_RETRY), rows(*REFUSING)),
    "many lost replies": rows("deep-pipelines"),
    "pop that timed out unserved": _OUTAGE,
    "WATCH after a failover": _failover,
    "WATCH after a migration": both(
        rows("reshard", "busy-key", "add-shard", "remove-shard", "first_shards"), rows(*SEVERAL_SHARDS)
    ),
    "WATCH after forgotten writes": either(
        rows("write_times.WRITES_MAX"), both(rows("maxmemory"), rows(*SEVERAL_SHARDS))
    ),
    "WATCH beside a write that a crash undid": during(*KILLS),
    "replies too long to store": rows("once"),
    "lost script refused in part": rows("maxmemory", "full-disk"),
    "job lost with its worker": rows("queues"),
    # Replies that the model cannot predict
    "reply under eviction": _eviction,
    "SCAN in a race": both(rows("races"), rows(*SEVERAL_SHARDS)),
    "DBSIZE with other keys": rows(
        *_OWN_KEYS, "listeners", "expiry", "standby", "changes", "redis-replica", "dump-file"
    ),
    "snapshot from before a restart": _was_starting,
    "search in a changing index": lambda run, _: run.clients.are_indexes_stale,
    "time under wrong clocks": lambda run, _: run.has_wrong_clocks,
    # Data and copies
    "evicted key": _eviction,
    "lost reply under eviction": _eviction,
    "eviction with less room": rows("config-set", "edit-file", "search", "full-disk", *_OWN_KEYS),
    "copy against real time": both(rows("skew", "clock-step"), rows(*SEVERAL_SHARDS)),
    "write lost in a disaster": rows("recover", "alone", "blackout"),
    "transaction split by a recovery": both(_new_history, rows(*SEVERAL_SHARDS)),
    # Tools and health
    "refused load": rows("maxmemory"),
    "consumer without its log": either(_LOST_LOG, _new_history),
    "gap in an archive": _LOST_LOG,
    "moment in a clock step": rows("clock-step"),
    "unhealthy for memory": rows("maxmemory"),
    "unhealthy lone survivor": _new_history,
}


class Excuses:
    """Grants and counts the excuses of one run."""

    def __init__(self, run: Any) -> None:
        self.run, self.used = run, Counter[str]()
        self._running, self._ended = Counter[str](), dict[str, float]()
        self.first_harm_at = inf

    @contextmanager
    def playing(self, event: str) -> Iterator[None]:
        self._running[event] += 1
        self.first_harm_at = min(self.first_harm_at, inf if event in HARMLESS else self.run.driver.now())
        yield
        self._running[event] -= 1
        self._ended[event] = self.run.driver.now()

    def running(self) -> set[str]:
        return {*+self._running}

    def has_met(self, events: tuple[str, ...], since: float) -> bool:
        """Returns whether one of some events, or else any harmful one, has been under way since a time."""
        names = events or [name for name in self._running if name not in HARMLESS]
        return any(self._running[name] or self._ended.get(name, -inf) > since for name in names)

    def is_patient(self) -> bool:
        """Returns whether no setting, and no event so far, lets a node give up a request early."""
        is_mild = all(name in HARMLESS or name in MILD for name in self._running)
        return is_mild and self.run.plan.driver == "sim" and not self.run.plan.has(*IMPATIENT)

    def applies(self, name: str, sent: float = -inf, connection: Any = None) -> bool:
        return EXCUSES[name](self.run, Request(sent, connection))

    def grant(self, name: str, sent: float = -inf, connection: Any = None) -> bool:
        """Returns whether an excuse applies, and counts it then. So it comes last in a condition."""
        is_granted = self.applies(name, sent, connection)
        self.used[name] += is_granted
        return is_granted

    def require(self, name: str, sent: float, detail: object, connection: Any = None) -> None:
        assert self.grant(name, sent, connection), f"{name} has no cause: at {self.run.driver.now():.3f}: {detail}"

    def is_refusal(self, reply: object, sent: float, connection: Any = None) -> bool:
        """Returns whether a reply is one of the `REFUSALS`. One without its cause fails the run."""
        for code in REFUSALS if isinstance(reply, Error) else ():
            if f" {code} " in f" {reply.text}":
                self.require(code, sent, f"{reply.text} at {connection}", connection)
                return True
        return False

    def of_watch(self, sent: float) -> str | None:
        """Returns the excuse that a WATCH has now for failing although nobody has written its keys."""
        return next((each for each in EXCUSES if each.startswith("WATCH after") and self.applies(each, sent)), None)
