"""A cluster whose placement the test changes itself, with the balancer off."""

from contextlib import suppress
from typing import Any

from makoredis.base.errors import Retryable
from makoredis.base.record import changed
from makoredis.cluster.topology.members import placement_of, wanted_group, with_placement
from makoredis.storage.layout import key_shard
from tests.sim.cluster.resizing import ACCOUNTS, BALANCE, COUNTERS, ResizingWorld, check
from tests.sim.cluster.world import in_turn


class MovingWorld(ResizingWorld):
    """Five nodes with two shards and three replicas of each, unless `settings` say otherwise."""

    def __init__(self, seed: int = 1, size: int = 5, **settings: Any) -> None:
        super().__init__(seed, size=size, **{"replication_factor": 3, "labels": in_turn(size)} | settings)
        self.change(is_balancing=False)

    def cluster(self) -> Any:
        self.wait(lambda: any(each.group(0).is_settled() for each in self.up()))
        leaders = [each for each in self.up() if each.group(0).is_settled()]
        return max(leaders, key=lambda each: each.group(0).term).node.shards.cluster()

    def placement(self) -> Any:
        return placement_of(self.cluster())

    def wait(self, is_so: Any, milliseconds: int = 20_000) -> None:
        """As `until`, while the clients go on."""
        for _ in range(milliseconds // 10):
            if is_so():
                return
            self.go_on(10)
        check(is_so(), "it has not happened in time")

    def propose(self, **fields: Any) -> None:
        """Has the metadata leader try once to change fields of the placement; a dict is merged."""

        def change(node: Any) -> None:
            current = node.metadata.core.status().configuration
            with suppress(Retryable):
                node.membership.change(with_placement(current, _merged(placement_of(current), fields)))

        for process in self.up():
            if process.group(0).is_leader:
                process.deliver(lambda process=process: change(process.node))

    def change(self, **fields: Any) -> None:
        """The same until it is committed."""

        def is_committed() -> bool:
            placement = self.placement()
            self.propose(**fields)
            return placement == _merged(placement, fields)

        self.wait(is_committed)

    def is_placed(self) -> bool:
        """Whether every group has its wanted members, and no running node has another replica or rows of one."""
        cluster = self.cluster()
        groups = {shard: wanted_group(cluster, shard) for shard in self.up()[0].node.shards.all_groups()}
        for process in self.up():
            wanted = {shard for shard, group in groups.items() if process.id in group.members()}
            if {*process.node.shards.groups} != wanted or process.node.resizer.is_busy():
                return False
            for shard in wanted:
                if changed(process.group(shard).core.status().configuration, notes=b"") != groups[shard]:
                    return False
            check({key_shard(key) for key in process.rows.by_key if key[:1] != b"h"} <= wanted, "rows are left")
        return True

    def move(self, shard: int, voters: list[int]) -> None:
        self.change(replicas={shard: sorted(voters)})
        self.wait(self.is_placed)

    def voters(self, shard: int) -> list[int]:
        return self.placement().replicas[shard]

    def finish(self) -> None:
        """Every move ends, every client is answered, and every node shows what was acknowledged."""
        self.is_over = True
        self.go_on(500)
        self.wait(lambda: self.is_placed() and not any(each.awaited for each in self.actors), 60_000)
        self.counts["deleted"] += sum("placed on other" in line for each in self.up() for line in each.lines)
        self.counts["removed"] += len(self.known(self.up()[0]).tombstones)
        for process in self.up():
            values = [int(value) for value in self.ask(process, [b"MGET", *COUNTERS, *ACCOUNTS])]
            for key, value in zip(COUNTERS, values):
                check(self.acknowledged[key] <= value <= self.attempted[key], f"{key!r} ends as {value}")
            check(sum(values[len(COUNTERS) :]) == BALANCE * len(ACCOUNTS), f"the accounts end as {values}")
        self.wait(self._are_replicas_equal)

    def _are_replicas_equal(self) -> bool:
        for shard in self.known(self.up()[0]).shards:
            databases = [each.node.shards.snapshot.local[shard].space.databases[0] for each in self.holders(shard)]
            if len({tuple(each.get(key) for key in ACCOUNTS + COUNTERS) for each in databases}) > 1:
                return False
        return True


def _merged(placement: Any, fields: dict[str, Any]) -> Any:
    dicts = {name: getattr(placement, name) | value for name, value in fields.items() if isinstance(value, dict)}
    return changed(placement, **fields | dicts)
