"""The table of feature levels (docs/adr/0058).

A program supports every level up to `LEVEL_MAX`, and always reads all their messages and stored forms. It sends and
writes only those of the cluster's active level (`cluster.identity.levels`), so that the previous release can run
beside it.
"""

from typing import Final

FIRST_LEVEL: Final = 1
"""A directory has this level until it records another one."""
BLOCKS: Final = 6
"""A directory below this level has no blocks of small keys."""

LEVEL_MIN: Final = 10
"""The previous release's level. A running node uses all that it has, so no lower level needs a name."""

LOGGED_FILES: Final = 11
"""The log has all users and shared parameters, and no node follows its own files."""

REPLY_LIMITS: Final = 11
"""A request tells its leaders how long its replies may be."""

SCRIPT_REPORTS: Final = 11
"""A node that a script keeps busy tells its peers which one."""

PREPARED_SOURCES: Final = 11
"""Before a backup, the other nodes that it reads from also drop what they have kept of deleted values."""

WAY_BACK: Final = 11
"""A standby's mark can name the Redis that has taken over."""

LOG_STARTS: Final = 11
"""A leader's hello says where its logs start."""

VALUE_FILES: Final = 11
"""Long values of the log and of checkpoints are stored in files of their own."""

LEVEL_MAX: Final = 11
"""CONTRIBUTING.md says how to add a level."""


def refusal_text(feature: str, level: int, active: int) -> str:
    """Returns the error for a command or option whose level is not active."""
    return (
        f"ERR {feature} needs feature level {level}, and this cluster is at level {active}; upgrade all nodes, then "
        "run `makoctl finalize`"
    )
