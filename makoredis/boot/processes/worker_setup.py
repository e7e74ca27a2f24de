"""Changes a cluster until it has one machine's workers as members, and no others of that machine.

Each step is derived from the cluster's state and the workers' directories, so a supervisor that was interrupted
continues at its next start. The planner moves the replicas. Only where the workers are the whole cluster are shards
added for them: elsewhere their number is the operator's decision.
"""

import shutil
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from makoredis.base import console
from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.boot.join.joining import NEEDS_FACTOR, ask_roster, ask_to_add, request_of
from makoredis.boot.join.repair import ask_facts
from makoredis.boot.setup.member import Member, read_member, record_join
from makoredis.client import slot_plan
from makoredis.client.wire import Refused, Wire
from makoredis.cluster.topology.joining import Roster
from makoredis.placement.model import Labels
from makoredis.server.config.config import Config
from makoredis.storage.directory import WORKER_PREFIX, is_replacing

WORKERS_MAX = 64


class Supervisor(Protocol):
    """Runs the workers' processes. They are numbered from 1."""

    count: int
    labels: Labels

    def directory(self, number: int) -> Path: ...

    def peer_address(self, number: int) -> tuple[str, int]: ...

    def nodes(self) -> dict[int, NodeId]: ...

    def start(self, number: int) -> None: ...

    def stop(self, number: int) -> None: ...


class WorkerSetup:
    """For one start of a supervisor."""

    def __init__(self, config: Config, workers: Supervisor) -> None:
        self._config = config
        self._workers = workers
        self._request = request_of(config, workers.labels)
        self._is_new = False
        """Whether a worker has joined in this start."""
        self.has_all_workers = len(workers.nodes().keys() & range(1, workers.count + 1)) == workers.count
        """Whether all that are to stay are running."""

    def step(self, wire: Wire) -> str:
        """Does what is next, through the first worker; all running ones are ready.

        Returns: what it is waiting for; empty when nothing is left to do.
        Raises: Refused, Fatal, OSError.
        """
        workers = self._workers
        nodes, roster = workers.nodes(), ask_roster(wire)
        if nodes[1] not in roster.addresses:
            return f"waiting until node {nodes[1]} is a member"
        for number, node in nodes.items():
            if node not in roster.addresses and is_replacing(workers.directory(number)):
                return f"waiting until worker {number} is a member again"
            if node not in roster.addresses:
                self._discard(number, roster)
                return f"worker {number} has left the cluster"
        missing = [number for number in range(1, workers.count + 1) if number not in nodes]
        self.has_all_workers = not missing
        if missing and not roster.replication_factor and len(roster.addresses) > 1:
            raise Fatal(NEEDS_FACTOR)
        if missing:
            # The first worker gets its machine label first, or a shard could get a second replica beside it.
            ask_to_add(wire, self._config, self._request, nodes[1], roster.addresses[nodes[1]])
            self._add(wire, missing[0], roster)
            return f"worker {missing[0]} has joined as node {roster.next_node}"
        if absent := self._without_directory(roster, nodes.values()):
            wire.ask(b"MAKO", b"REMOVE", b"%d" % absent[0], b"NOWAIT")
            return f"removing node {absent[0]}, a worker that has no directory"
        if surplus := [number for number in nodes if number > workers.count]:
            if nodes[surplus[-1]] not in roster.leaving:
                wire.ask(b"MAKO", b"REMOVE", b"%d" % nodes[surplus[-1]], b"NOWAIT")
            return f"moving the shards of worker {surplus[-1]} to the others"
        return (
            self._divide(wire) if roster.addresses.keys() - roster.leaving <= {*nodes.values()} else self._advise(wire)
        )

    def _without_directory(self, roster: Roster, running: Collection[NodeId]) -> list[int]:
        """Members that a supervisor has added as further workers, but has not lived to start."""
        workers = self._workers
        addresses = {workers.peer_address(number) for number in range(workers.count + 1, WORKERS_MAX + 1)}
        own = [node for node, machine in roster.machines.items() if machine == workers.labels.machine]
        return [
            node for node in own if roster.addresses.get(node) in addresses and node not in (*running, *roster.leaving)
        ]

    def _add(self, wire: Wire, number: int, roster: Roster) -> None:
        directory, (host, port) = self._workers.directory(number), self._workers.peer_address(number)
        add = partial(ask_to_add, wire, self._config, self._request, roster.next_node, (host, port))
        record_join(directory, Member(roster.next_node, host, port, roster.cluster_id), add)
        self._is_new = True
        self._workers.start(number)

    def _discard(self, number: int, roster: Roster) -> None:
        """Deletes a removed worker's directory. The cluster has moved its replicas before it has removed it."""
        directory = self._workers.directory(number)
        member = read_member(directory)
        if member is None or member.cluster_id != roster.cluster_id or member.node >= roster.next_node:
            raise Fatal(f"{directory}: was never a worker of the node in {directory.parent}; move it away")
        self._workers.stop(number)
        for each in directory.parent.glob(f"{WORKER_PREFIX}*.removed"):
            shutil.rmtree(each)
        shutil.rmtree(directory.rename(directory.with_name(f"{directory.name}.removed")))

    def _divide(self, wire: Wire) -> str:
        """Gives a standalone server as many shards with slots as it has workers."""
        count, status = self._workers.count, _status(wire)
        known = status["shard_set"]
        if known["adding"] or len(known["shards"]) < count:
            if not known["adding"]:
                wire.ask(b"MAKO", b"ADDSHARD", b"%d" % known["next"])
            return "adding shards"
        slots = ask_facts(wire, b"MAKO", b"SLOTS")
        runs = slot_plan.runs(slots)
        if len({shard for *_, shard in runs}) < count or (self._is_new and slots["moves"]):
            shards = [shard for shard in known["shards"] if shard != known["removing"]]
            for move in [] if slots["moves"] else slot_plan.plan(runs, shards):
                wire.ask(b"MAKO", b"MOVE", b"SLOTS", b"%d" % move.first, b"%d" % move.last, b"TO", b"%d" % move.target)
            return "dividing the slots among the shards"
        is_divided = len({shard["leader"] for shard in status["shards"]} - {None}) >= count
        return "" if is_divided or not self._is_new else "moving shards to the new workers"

    def _advise(self, wire: Wire) -> str:
        shards = len(_status(wire)["shard_set"]["shards"])
        if shards < self._workers.count:
            advice = "some stay idle until `makoctl add-shard` and `makoctl rebalance` have added more"
            console.log("warning", f"the cluster has fewer shards ({shards}) than this machine has workers; {advice}")
        return ""


def _status(wire: Wire) -> Any:
    """Returns the status. Raises: Refused while a worker with an emptied directory lacks the cluster's metadata."""
    status = ask_facts(wire, b"MAKO", b"STATUS")
    if status["shard_set"] is None:
        raise Refused("the first worker does not know the shards yet")
    return status
