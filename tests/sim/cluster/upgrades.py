"""Lets simulated nodes change between an old and a new program."""

from dataclasses import replace

from makoredis.base.levels import LEVEL_MAX, LEVEL_MIN
from tests.sim.cluster.node import Process

OLD, NEW = LEVEL_MIN, LEVEL_MAX
"""The highest levels of the two programs."""


def use(process: Process, level_max: int) -> None:
    """Restarts a node with a program."""
    if process.is_up:
        process.crash()
    process.settings = replace(process.settings, level_max=level_max)
    process.start()
