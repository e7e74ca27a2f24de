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

AUTHORITY: Final = 10
"""A request carries the version of the users and definitions that its node has, and leaders log a floor for it."""

PEER_PROOF: Final = 10
"""Nodes prove their secret to each other, and no longer send it."""

STOP_REPORTS: Final = 10
"""A node reports to its peers how far its stop is."""

ORDERED_TRIES: Final = 10
"""A leader wakes several blocked clients of a key at once, and runs their tries in order."""

DICTIONARIES: Final = 10
"""Values at rest are compressed in memory, and checkpoints keep the dictionaries for that."""

COPY_MARKS: Final = 10
"""Restores and imports are recorded in their target, a record may hide the keys, and a standby notes its recoveries."""

SENTINEL_SETTINGS: Final = 10
"""The master's name and the Sentinel port's login are shared parameters."""

REDIS_8_VALUES: Final = 10
"""Shared parameters may name the newer classes of notifications, which are then logged, and the `-lrm` policies."""

RENEWALS: Final = 10
"""A coordinator renews a large attempt by a short message, and asks for no patience. Keepalives may be `LOCAL`."""

ARRIVAL_TIMES: Final = 10
"""A node tells a leader how long a blocked client has waited, so that the client keeps its place after a fault."""

SHARED_WATCHES: Final = 10
"""Blocks behind WATCH share a group commit, and the votes name the watches that have failed."""

LONG_STRINGS: Final = 10
"""A long reply may be a string that takes steps to prepare."""

LEVEL_MAX: Final = 11
"""CONTRIBUTING.md says how to add a level."""


def refusal_text(feature: str, level: int, active: int) -> str:
    """Returns the error for a command or option whose level is not active."""
    return (
        f"ERR {feature} needs feature level {level}, and this cluster is at level {active}; upgrade all nodes, then "
        "run `makoctl finalize`"
    )
