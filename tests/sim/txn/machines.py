"""What a world is built of."""

from collections.abc import Callable
from dataclasses import dataclass, field

from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.follower import Snapshot
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.recovery import recover
from makoredis.txn.watermark.tracker import Knowledge


@dataclass(slots=True)
class Group:
    """One shard's log as its majority has it."""

    shard: int
    term: int = 0
    leader: int | None = None
    log: list[bytes] = field(default_factory=list)
    chosen: int = 0
    cut_since_us: int | None = None
    last_chosen_us: int = 0


@dataclass(slots=True)
class Machines:
    """The classes under test; a mutation replaces one by a broken subclass."""

    knowledge: type[Knowledge] = Knowledge
    participant: type[Participant] = Participant
    coordinator: type[Coordinator] = Coordinator
    snapshot: type[Snapshot] = Snapshot
    recover: Callable[..., Participant] = recover
    is_checkpoint_early: bool = False
    """Whether rows are written that may still be void."""
