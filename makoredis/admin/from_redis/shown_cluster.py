"""Warns when a copy's target answers CLUSTER INFO otherwise than its source (docs/adr/0256).

The tools read INFO, because a single makoredis remembers that it has answered CLUSTER INFO.
"""

import sys
from contextlib import suppress

from makoredis.admin.common.progress import write_quietly
from makoredis.admin.common.wire import Address, Refused
from makoredis.admin.from_redis.replica_feed import info_of

_CONSEQUENCE = "clients that choose their key names by CLUSTER INFO, such as JuiceFS, will miss their data"


def compare_servers(source: Address, target: Address) -> None:
    """Says nothing if either server refuses INFO."""
    with suppress(Refused):
        if (is_cluster := _is_cluster(source)) is not None:
            compare(source.place, target, is_cluster=is_cluster)


def compare(source: str, target: Address, *, is_cluster: bool) -> None:
    """Compares the target with a source whose kind is known."""
    with suppress(Refused):
        if _is_cluster(target) in (None, is_cluster):
            return
        kinds = "a single server", "a cluster"
        remedy = "use a cluster with `shows-cluster yes`" if is_cluster else "run CONFIG SET shows-cluster except-info"
        difference = f"{source} looks like {kinds[is_cluster]}, and {target.place} like {kinds[not is_cluster]}"
        write_quietly(sys.stderr, f"makoredis: warning: {difference}; {_CONSEQUENCE}; for those, {remedy}\n")


def _is_cluster(address: Address) -> bool | None:
    """Returns None for a server that does not say, as while it loads. Raises: Refused."""
    info = info_of(address)
    if "cluster_enabled" not in info:
        return None
    return info["cluster_enabled"] == "1" and info.get("shows_cluster", "yes") == "yes"
