"""What a run of the simulation is like."""

from dataclasses import dataclass

from makoredis.txn.follower import PATIENCE_SECONDS


@dataclass(slots=True)
class Options:
    """The swarm options of a run, drawn from its seed."""

    shards: int
    nodes: int = 3
    loss: float = 0.0
    misses_commits: bool = False
    """Whether the last participant never gets a commit with effects from its coordinator."""
    duplication: float = 0.0
    delay_us: int = 1000
    skew_us: int = 0
    crash_every_us: int = 0
    cut_every_us: int = 0
    deafen_every_us: int = 0
    """How often one node stops hearing another."""
    jump_every_us: int = 0
    """How often a clock jumps, within `skew_us`."""
    slow_us: int = 0
    resolve_after_us: int = 300_000
    """When participants ask each other for want of a decision; if soon, while the coordinator is still at it."""
    is_synchronous: bool = False  # locks are held until what they are for is durable
    patience_seconds: float = PATIENCE_SECONDS  # after which replicas go on without the snapshot
    chosen_us: int = 4000
    checkpoints: float = 0.0
    """How likely a node begins one of a shard at a tick."""
    gathers: float = 0.5
    """How likely a write for a leader on its client's node waits for others, to be run with them."""
    gather_us: int = 10_000
    """How long at most."""
    hang_up: float = 0.0
    """How likely a client that was answered goes on as another one, in a new session."""
    others: int = 0
    """How many clients of registers there are, and of the ring."""
    commit_delay_us: int = 0
    """How much longer a decision may take to a leader."""
    widens: bool = False
    """Whether a vector may name shards that do not take part."""
    refusals: float = 0.0
    """How likely a leader makes an independent transaction lock and vote."""
    long_bytes: int = 1 << 20
    """From which length on results are not logged."""
    run_us: int = 1_500_000
    calm_us: int = 3_000_000
    """How long everything may take to be resolved after the faults."""
