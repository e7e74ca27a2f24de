"""The table of forced branches, after FoundationDB's `BUGGIFY`: a row makes a rare but legal outcome frequent.

The rows replace functions of the sources, so the product pays nothing for them. In the compiled build, those that
replace a compiled function have no effect.
"""

from collections.abc import Callable
from contextlib import ExitStack
from pkgutil import resolve_name
from random import Random
from types import FunctionType
from typing import Any, NamedTuple
from unittest.mock import patch


class Forced(NamedTuple):
    mark: str
    """The row leads to this rare branch."""
    target: str
    chance: float
    """This share of the calls goes to the substitute."""
    substitute: Callable[..., Any]
    """It takes the real function and its arguments."""
    calls_max: int = 1000


def _damage(install: Any, receiver: Any, metadata: Any) -> None:
    with open(receiver._spool.name, "r+b") as file:
        file.truncate(file.seek(0, 2) // 2)
    install(receiver, metadata)


def _forget(receive: Any, state: Any, sender: int, chunk: Any) -> None:
    if chunk.offset:
        state.receiving = None
    receive(state, sender, chunk)


def _shorten(slice_behind: Any, log: Any, previous: int, bytes_max: int) -> Any:
    return slice_behind(log, previous, 1)


def _tie(on_due: Any, ordering: Any, transaction: Any) -> None:
    transaction.place.is_tied = True
    on_due(ordering, transaction)


def _expire_results(tick: Any, sender: Any, now_us: int) -> None:
    tick(sender, now_us + 10**9)


def _refuse_loan(begin: Any, home: Any, *arguments: Any) -> bool:
    with patch.object(type(home.state), "may_commit", return_value=False):
        return begin(home, *arguments)


FORCED = {
    "forced-full-log": Forced(
        "raft: a follower with a full log ignores entries", "consensus.follower:_has_room", 0.03, lambda *_: False
    ),
    "forced-short-promise": Forced(
        "paxos: a candidate fetches a log in pieces", "consensus.log:Log.slice_behind", 1, _shorten
    ),
    "forced-damaged-snapshot": Forced(
        "snapshot: a damaged one is rejected", "cluster.checkpoints.snapshots:SnapshotReceiver.install", 0.4, _damage
    ),
    "forced-forgotten-snapshot": Forced(
        "snapshot: the receiver starts over", "consensus.snapshot:receive", 0.1, _forget, 20
    ),
    "forced-tie": Forced(
        "order: a decided transaction cannot run", "txn.shard.commit.ordering:Ordering._on_due", 0.01, _tie, 3
    ),
    "forced-logged-results": Forced(
        "order: long results are logged for a silent coordinator",
        "txn.shard.commit.results:ResultSender.tick",
        0.5,
        _expire_results,
    ),
    "forced-refused-loan": Forced(
        "loan: a lender has asked before the run", "txn.shard.commit.home:Home.begin", 0.1, _refuse_loan
    ),
}


def force(stack: ExitStack, row: Forced, rng: Random) -> None:
    """Puts a row in place until the stack is closed."""
    module, _, path = row.target.partition(":")
    owner_name, _, name = path.rpartition(".")
    owner, left = resolve_name(f"makoredis.{module}:{owner_name}"), row.calls_max
    real = getattr(owner, name)

    def call(*arguments: Any) -> Any:
        nonlocal left
        if left and rng.random() < row.chance:
            left -= 1
            return row.substitute(real, *arguments)
        return real(*arguments)

    if isinstance(real, FunctionType):
        stack.enter_context(patch.object(owner, name, call))
