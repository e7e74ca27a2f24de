"""The table of feature levels (docs/adr/0058).

A program supports every level up to `LEVEL_MAX`, and always reads all their messages and stored forms. It sends and
writes only those of the cluster's active level (`cluster.identity.levels`), so that older programs can run beside it.
"""

from typing import Final

FIRST_LEVEL: Final = 1
"""The oldest program that can be upgraded without a stop has this one."""

ARCHIVE: Final = 2
"""Continuous backup."""
RETRIES: Final = 2
"""Idempotency keys, conditions and rollback in MULTI."""
WAKE_HINTS: Final = 2
"""A blocked client is told which key it is woken for."""

LEVEL_MAX: Final = 2
"""CONTRIBUTING.md says how to add a level."""
