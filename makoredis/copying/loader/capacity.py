"""The target's nodes, and whether each has the memory and the disk space for its share of a load."""

from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from makoredis.base.ids import SLOT_COUNT
from makoredis.base.record import record
from makoredis.client.cluster import retried
from makoredis.client.progress import size_text
from makoredis.client.wire import Refused, Wire, plain
from makoredis.copying.loader.sizes import Sizes
from makoredis.copying.loader.target import PATIENCE_SECONDS, Target, as_dict
from makoredis.data.resting.keys import reserve_bytes
from makoredis.server.memory.policy import STARTUP_BYTES, value_bytes_max

INFO_SECONDS = 3.0
HEADROOM = 1.1
"""Where a node would evict or refuse keys, so many times the estimate has to fit below `maxmemory`."""
WORKING_BYTES = 2 << 20
"""A node that takes many writes counts about so much more, for buffers and tables of its own."""
COPIES = 3
"""Of a value while it is written: the request, the effect and the log entry."""
OVERCOMMIT = 1.25
"""Elsewhere the estimate may be so many times `maxmemory`, so that a full node takes back its own backup."""
LOG_BYTES_MAX = 1 << 30
"""So much of a load may be on disk twice, in the log and in a checkpoint."""

Slots = list[range]


@record
class Node:
    name: str
    slots: Slots
    """Those that it has replicas of."""
    info: dict[str, str]
    """If it cannot be reached from here, that of the connected node."""

    def number(self, field: str) -> int:
        return int(self.info.get(field, 0))


def info_of(wire: Wire, target: Target) -> dict[str, str]:
    """A node's INFO and its `proto-max-bulk-len`, as far as the user may see them. A denial would be audited."""
    found: dict[str, str] = {}
    with suppress(Refused):
        lines = plain(wire.ask(b"INFO", b"memory", b"persistence")).splitlines()
        found.update(line.split(":", 1) for line in lines if ":" in line)
        if target.facts["may_get_parameters"]:
            found.update(as_dict(plain(wire.ask(b"CONFIG", b"GET", b"proto-max-bulk-len"))))
    return found


def _status_of(target: Target) -> dict[str, Any]:
    """Returns MAKO STATUS, or nothing if the user may not ask. Raises: Refused while the node lacks the placement."""
    status = as_dict(target.look(b"MAKO", b"STATUS") or [])
    if not all(shard["replicas"] for shard in map(as_dict, status.get("shards", ())) if shard["slots"]):
        raise Refused(f"TRYAGAIN {target.address.place} has just joined, and does not know the shards' replicas yet")
    return status


class Capacity:
    """The nodes as they are when it is created."""

    def __init__(self, target: Target) -> None:
        """Raises: Refused."""
        self._target = target
        status = retried(partial(_status_of, target), PATIENCE_SECONDS, lambda error: error.code == "TRYAGAIN")
        shards = [as_dict(each) for each in status.get("shards", ())]
        self.shards = [[range(a, b + 1) for a, b in zip(each["slots"][::2], each["slots"][1::2])] for each in shards]
        """The slots of each."""
        replicas = [[as_dict(replica) for replica in shard["replicas"]] for shard in shards]
        holders = [{each["node"] for each in group if each["role"] != "witness"} for group in replicas]
        self.followers = min((max(len(each) - 1, 0) for each in holders), default=None)
        """This is the count of the shard that has the fewest; None if the user may not ask."""
        own = info_of(target.wire(), target)
        self.is_known = bool(own)
        """False if the user may not run INFO, so that no shortage is found."""
        self._hint = "" if status else " (it is taken to hold all shards, because MAKO STATUS was refused)"
        self._nodes: list[Node] = []
        for node in map(as_dict, status.get("nodes", ())):
            slots = [run for runs, ids in zip(self.shards, holders) if node["id"] in ids for run in runs]
            if slots and len(status["nodes"]) > 1:
                self._nodes.append(Node(f"node {node['id']}", slots, self._info_of(node) or own))
        self._nodes = self._nodes or [Node(target.address.place, [range(SLOT_COUNT)], own)]

    def _info_of(self, node: dict[str, Any]) -> dict[str, str]:
        address = self._target.address
        place = (node.get("client_tls_address") if address.tls else None) or node["client_address"]
        if place is None or node["live"] == 0:
            return {}
        with suppress(Refused), closing(Wire(address.at(place), INFO_SECONDS)) as wire:
            return info_of(wire, self._target)
        return {}

    def has(self, parameters: dict[str, str]) -> bool:
        """Whether all nodes have these fields of INFO already."""
        return all(parameters.items() <= node.info.items() for node in self._nodes)

    def least(self, field: str) -> int:
        return min(node.number(field) for node in self._nodes)

    def cold_limit(self) -> int:
        """The least `maxmemory` of the nodes that have cold values; 0 if there is none."""
        limits = [node.number("maxmemory") for node in self._nodes if node.info.get("cold_values", "no") != "no"]
        return min(filter(None, limits), default=0)

    def shortage(self, sizes: Sizes, parameters: dict[str, str], *, flushes: bool, may_evict: bool = False) -> str:
        """Why keys do not fit, with the remedy; empty if they do.

        Args:
            parameters: fields of INFO to assume in place of the nodes' own.
            may_evict: whether keys that about fill a cache count as fitting.
        """
        memory_bytes, total = sizes.memory_bytes(), sum(sizes.slot_bytes)
        for node in self._nodes:
            if share := sum(sum(sizes.slot_bytes[run.start : run.stop]) for run in node.slots):
                assumed = replace(node, info=node.info | parameters)
                added = (sizes.key_bytes if assumed.info.get("cold_values") == "yes" else memory_bytes) * share // total
                if assumed.info.get("cold_values") == "no" and "unpacked_keys_max" in node.info:
                    reserve = reserve_bytes(node.number("unpacked_keys_max"))
                    added -= max(0, sizes.saved_bytes * share // total - reserve)
                lack = self._memory_shortage(assumed, added, sizes, flushes=flushes, may_evict=may_evict)
                if lack := lack or self._disk_shortage(node, share):
                    return f"{node.name}{self._hint} {lack}"
        return ""

    def _memory_shortage(self, node: Node, added: int, sizes: Sizes, *, flushes: bool, may_evict: bool) -> str:
        used = node.number("used_memory") - node.number("mem_not_counted_for_evict")
        kept = STARTUP_BYTES if flushes else used
        limit, policy = node.number("maxmemory"), node.info.get("maxmemory_policy", "")
        needs = f"would need about {size_text(kept + added)} of memory"
        if 0 < node.number("total_system_memory") < kept + added:
            return f"{needs}, and its machine has {size_text(node.number('total_system_memory'))}; add nodes or shards"
        if limit and node.info.get("cold_values") == "yes" and sizes.unpaged_bytes_max > value_bytes_max(limit):
            return (
                f"has a maxmemory of {size_text(limit)}, and one value takes {size_text(sizes.unpaged_bytes_max)}; "
                f"raise maxmemory to {int(sizes.unpaged_bytes_max * HEADROOM * 4 / 3) // (1 << 20) + 1}mb"
            )
        safe = int(kept + added * HEADROOM + min(added, WORKING_BYTES) + COPIES * min(added, sizes.largest_bytes))
        if not limit or safe <= limit:
            return ""
        wanted = f"raise maxmemory to {int(safe * HEADROOM) // (1 << 20) + 1}mb"
        lack = f"{needs}, and its maxmemory is {size_text(limit)}"
        if kept + added > OVERCOMMIT * max(limit, used if flushes else 0):
            return f"{lack}; {wanted}"
        evicts_any = policy.startswith("allkeys")
        if may_evict and evicts_any:
            return ""
        if not may_evict and (evicts_any or (policy.startswith("volatile") and (sizes.has_deadlines or not flushes))):
            return f"{lack}, so it could evict keys; {wanted}, or set maxmemory-policy to noeviction meanwhile"
        return ""

    def _disk_shortage(self, node: Node, size: int) -> str:
        """Flushed keys give their space back too late to count."""
        needed = size + min(size, LOG_BYTES_MAX) + self._target.facts["disk_free_bytes_min"]
        free = node.number("disk_free_bytes")
        if not node.number("aof_enabled") or "disk_free_bytes" not in node.info or needed <= free:
            return ""
        reserve = "including disk_free_bytes_min"
        return f"needs about {size_text(needed)} of free disk space, {reserve}, and has {size_text(free)}; free some"
