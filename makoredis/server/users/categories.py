"""ACL categories of a command: those its row names, and those that follow from its flags, as in Redis."""

from makoredis.commands.table import CommandRow

_NAMES = """
keyspace read write set sortedset list hash string bitmap hyperloglog geo stream pubsub admin fast slow blocking
dangerous connection transaction scripting
"""
_MODULE_NAMES = """
json bloom cuckoo cms topk tdigest timeseries vectorset search array
"""
LISTED_CATEGORIES = tuple(_NAMES.split())
"""What ACL CAT lists: those of Redis 7."""
ALL_CATEGORIES = (*LISTED_CATEGORIES, *_MODULE_NAMES.split())
"""With those of the modules that Redis 8 contains, and that of its arrays."""


def categories_of(row: CommandRow) -> frozenset[str]:
    """The categories, without their `@`."""
    found = set(row.row["acl_categories"])
    if "search" in found:  # that module names all of them, and few
        return frozenset(found)
    flags = row.flags
    found |= flags & {"write", "admin", "pubsub", "blocking"}
    if "readonly" in flags and "scripting" not in found:
        found.add("read")
    if "admin" in flags:
        found.add("dangerous")
    found.add("fast" if "fast" in flags else "slow")
    return frozenset(found)
