"""The table of feature levels (docs/adr/0058).

A program supports every level up to `LEVEL_MAX`, and always reads all their messages and stored forms. It sends and
writes only those of the cluster's active level (`cluster.identity.levels`), so that older programs can run beside it.
"""

import os
from typing import Final

FIRST_LEVEL: Final = 1
"""The oldest program that can be upgraded without a stop has this one."""

ARCHIVE: Final = 2
"""Continuous backup."""
RETRIES: Final = 2
"""Idempotency keys, conditions and rollback in MULTI."""

LEVEL_MAX: Final = int(os.environ.get("MAKOREDIS_UNFINISHED_LEVEL", FIRST_LEVEL))
"""The forms of level 2 may still change, so only tests turn it on."""
