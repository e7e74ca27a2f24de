"""Draws the settings and the lowered limits of a world in which bounds are judged."""

from contextlib import ExitStack
from random import Random
from typing import Any

from makoredis.consensus.core import ElectionRule
from makoredis.placement.model import Labels
from tests.sim.cluster.world import MS, World
from tests.swarm.limits import LIMITS, set_limit

LAYOUTS: dict[str, dict[str, Any]] = {
    "three nodes": {"size": 3},
    "a witness": {"size": 3, "witnesses": (3,)},
    "an observer": {"size": 4, "labels": {4: Labels(is_observer=True)}},
    "four nodes": {"size": 4, "replication_factor": 3},
    "five nodes": {"size": 5, "replication_factor": 3},
    "five voters": {"size": 5},
}
OPTIONS: dict[str, tuple[Any, ...]] = {
    "election_rule": (ElectionRule.PAXOS,),
    "fast_path": ("always", "adaptive"),
    "lease_reads": (False,),
    "is_synchronous": (True,),
    "quiesce_seconds": (1.0,),
    "log_bytes_keep": (4096,),
    "log_bytes_per_checkpoint": (10_000,),
}
"""A seed takes each of these fields of `NodeSettings` with the chance `OPTION_CHANCE`."""
OPTION_CHANCE, LIMIT_CHANCE, QUEUE_CHANCE = 0.25, 0.12, 0.6
QUEUES: dict[str, tuple[float, ...]] = {
    "window.IN_FLIGHT_MAX": (1, 2, 4),
    "replica.WINDOW_ENTRIES_MAX": (1, 2),
    "replica.UNWRITTEN_ENTRIES_MAX": (4, 16),
    "pool.RECORDS_MAX": (1, 4),
    "order.PASSES_MAX": (0, 2),
    "contention.READING_MAX": (1,),
    "contention.EXPOSED_KEYS_MAX": (1,),
    "backlog.TURN_COMMANDS_MAX": (2,),
    "homes.WINDOW_KEYS": (16,),
}
"""These limits of windows and queues are often so low that a few clients fill them."""


def draw_settings(rng: Random, layouts: tuple[str, ...] = (*LAYOUTS,)) -> dict[str, Any]:
    """Returns arguments of `World`."""
    options = {name: rng.choice(values) for name, values in OPTIONS.items() if rng.random() < OPTION_CHANCE}
    return LAYOUTS[rng.choice(layouts)] | options | {"spreads_leaders": True}


def draw_limits(rng: Random) -> dict[str, float]:
    limits = {name: rng.choice(values) for name, values in LIMITS.items() if rng.random() < LIMIT_CHANCE}
    return limits | {name: rng.choice(values) for name, values in QUEUES.items() if rng.random() < QUEUE_CHANCE}


def lowered(limits: dict[str, float]) -> ExitStack:
    """Returns a context in which these limits hold."""
    stack = ExitStack()
    for name, value in limits.items():
        set_limit(stack, name, value)
    return stack


def servers(world: World) -> list[Any]:
    """Returns the running nodes that take clients."""
    return [each for each in world.up() if not each.settings.is_witness]


def begin(seed: int, shards: int, settings: dict[str, Any], message_ms: int) -> World:
    """Returns a world whose leaders have stopped moving."""
    world, leaders = World(seed, shards=shards, **settings), None
    world.message_us = message_ms * MS
    while leaders != (leaders := [world.leader(each + 1) for each in range(shards)]):
        world.run(600)
        world.until(world.is_led)
    return world
