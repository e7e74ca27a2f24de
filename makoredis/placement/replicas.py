"""One round of decisions on replicas: cancel what cannot finish, repair, spread, and even out the bytes.

* A group gets one move at a time, and only while a majority of both its old and its new voters is up.
* A replica is dropped without a replacement only if the group has one on every machine that stays, or more than the
  factor, or if its node is leaving and either down or being repaired. The last undamaged one never is.
* Repairs come first, those of groups with the fewest live copies before the others.
* A move for spread lowers a group's `Cost`. A move for balance keeps it, and lowers the sum of the nodes' squared
  loads by a margin. So the moves come to an end, and sizes that vary by less than the margin cause none.
"""

from collections import Counter
from collections.abc import Collection

from makoredis.placement.copies import is_last_undamaged
from makoredis.placement.spread import METADATA, Cost, Domains, voter_count
from makoredis.placement.steps import Cluster, Move, Promote, Step

SHARD_BYTES_MIN = 1 << 20
"""Added to each shard's size, so that small shards are evened out by their number."""
MARGIN_OF_MEAN = 0.05
MARGIN_OF_SHARD = 0.25
"""After a move for balance, its target holds less than its source did before, by the greater of these two shares."""


class Round:
    """The moves of one plan. Each is taken into account by the next."""

    def __init__(self, cluster: Cluster, domains: Domains, moves_max: int, incoming_max: int) -> None:
        """
        Args:
            moves_max: in the cluster at a time, those in progress included.
            incoming_max: the same for each target node.
        """
        placement = cluster.placement
        self.cluster = cluster
        self.domains = domains
        self.steps: list[Step] = []
        self._moves_max = moves_max
        self._incoming_max = incoming_max
        self._leaving = {*placement.leaving}
        self._wanted = {shard: cluster.wanted(shard) for shard in (METADATA, *cluster.shards)}
        self._free = {shard: None for shard in self._wanted if cluster.is_settled(shard)}
        """The groups that may get a move, in order."""
        staying = [node for node in placement.labels if node not in self._leaving]
        self._observers = {node for node in staying if placement.labels[node].is_observer}
        self._unlabelled_count = len(cluster.unlabelled - self._leaving)
        self._machine_count = domains.machine_count({*staying} - self._observers)
        self._able = [node for node in staying if node not in cluster.down and node not in cluster.full]
        self._promoted: set[int] = set()
        """They have every shard's data, so moves to them copy nothing and are not limited."""
        self._weights = dict.fromkeys(cluster.shards, SHARD_BYTES_MIN) | {METADATA: 0}
        self._loads = dict.fromkeys(placement.labels, 0)
        self._incoming: Counter[int] = Counter()
        for shard, nodes in self._wanted.items():
            if (group := cluster.groups.get(shard)) is not None:
                self._weights[shard] += group.size_bytes
                self._incoming.update({*nodes} - group.voters - cluster.down)
            for node in nodes:
                self._loads[node] += self._weights[shard]
        self._is_repair_waiting = False

    def promote(self, node: int) -> None:
        self._observers.discard(node)
        self._promoted.add(node)
        self._machine_count = self.domains.machine_count(self._loads.keys() - self._leaving - self._observers)
        self.steps.append(Promote(node))

    def cancel(self) -> None:
        """Rolls back the moves whose target will not receive its replica, or that would now cost a group its quorum."""
        unable = self.cluster.dead | self.cluster.full | self._leaving
        for shard, nodes in self._wanted.items():
            group = self.cluster.groups.get(shard)
            if group is None or group.is_joint or shard in self._free:
                continue
            if not group.voters.issubset(self._loads):  # the report names a former member
                continue
            targets, sources = {*nodes} - group.voters, group.voters - {*nodes}
            if (sources & self.cluster.outgoing) - self.cluster.dead:  # a rollback would drop these voters
                self._redirect(shard, targets & unable)
            elif targets & unable or not self._has_quorum(shard, nodes):
                self._incoming.subtract(targets - self.cluster.down)
                self._order(Move(shard, tuple(sorted(sources)), tuple(sorted(targets)), "move cancelled"))

    def repair(self) -> None:
        """Replaces dead and leaving replicas, and brings each group to its number of voters."""
        is_balancing = self.cluster.placement.is_balancing
        lost = self._leaving | self.cluster.dead if is_balancing else self._leaving
        for _, shard in sorted((len(self._live(self._wanted[shard])), shard) for shard in self._free):
            nodes = self._wanted[shard]
            bad = sorted(lost.intersection(nodes), key=self._live_last)
            good = [node for node in nodes if node not in bad]
            machines = self._machine_count + self._unlabelled_count
            count = min(voter_count(shard, self.cluster.placement.replication_factor), machines)
            if not bad and not is_balancing:
                continue
            if len(good) < count or not good:
                move = self._replacement(shard, good, bad)
            elif bad:
                move = self._drop(shard, good, bad[0])
            else:
                move = self._surplus(shard) if len(nodes) > count else None
            if move is None or not self._keeps_quorum(move):
                continue
            if move.added or not is_last_undamaged(self.cluster, nodes, move.removed[0]):
                self._is_repair_waiting |= not self._begin(move)

    def spread(self) -> None:
        """Moves replicas to failure domains that their group does not use yet."""
        targets = self._targets()
        ideals: dict[int, Cost] = {}
        for shard in self._healthy():
            nodes = self._wanted[shard]
            if len(nodes) not in ideals:
                ideals[len(nodes)] = self.domains.cost(self.domains.choose(len(nodes), targets, self._loads))
            current = self.domains.cost(nodes)
            if current <= ideals[len(nodes)]:
                continue
            swaps = [
                (cost, self._loads[target] - self._loads[source], source, target)
                for source in nodes
                for cost, target in self._swaps(shard, source, targets)
                if cost < current
            ]
            if swaps:
                cost, _, source, target = min(swaps)
                reason = "spread" if cost[:-1] < current[:-1] else "preferred leader"
                self._begin(Move(shard, (target,), (source,), reason))

    def balance(self) -> None:
        """Moves replicas from the fullest nodes to the emptiest."""
        targets = self._targets()
        held: dict[int, list[int]] = {}
        for shard in self._healthy():
            for node in self._wanted[shard] if shard != METADATA else ():
                held.setdefault(node, []).append(shard)
        margin = MARGIN_OF_MEAN * sum(self._loads[node] for node in targets) / max(len(targets), 1)
        while held and targets and (self._promoted or self._incoming.total() < self._moves_max):
            _, source = max((self._loads[node], node) for node in held)
            move = self._relief(source, held[source], targets, margin)
            if move is None or not self._begin(move):
                del held[source]

    # -- choices

    def _redirect(self, shard: int, unable: Collection[int]) -> None:
        """Gives a move other targets. Without one it waits, unless an operator removes the target."""
        voters, nodes = self.cluster.groups[shard].voters, self._wanted[shard]
        for old in sorted(unable):
            nodes = [node for node in nodes if node != old]
            additions = self.domains.additions(nodes, [node for node in self._targets() if node not in nodes])
            ranked = sorted((node not in voters, cost, self._loads[node], node) for cost, node in additions)
            added = tuple(node for *_, node in ranked[:1])
            if added or old in self._leaving:
                self._incoming.subtract({old} - self.cluster.down)
                self._incoming.update({*added} - voters)
                self._order(Move(shard, added, (old,), f"node {old} cannot take the replica"))
                nodes += added
            else:
                nodes.append(old)

    def _replacement(self, shard: int, good: list[int], bad: list[int]) -> Move | None:
        has_dead = not self.cluster.dead.isdisjoint(bad)
        candidates = self._able if has_dead else self._targets()
        warm = self._observers | self._promoted
        additions = self.domains.additions(good, candidates)
        if not additions:
            useless = self.cluster.down.union(self.cluster.placement.repairs)
            gone = [node for node in bad if node in self._leaving and node in useless]
            return Move(shard, (), (gone[0],), self._fate(gone[0])) if gone else None
        *_, target = min((cost, node not in warm, self._loads[node], node) for cost, node in additions)
        beside = [node for node in bad if self.domains.machine_count((node, target)) == 1]
        source = (beside or bad)[:1]
        return Move(shard, (target,), tuple(source), self._fate(source[0]) if source else "too few replicas")

    def _drop(self, shard: int, good: list[int], source: int) -> Move | None:
        """Drops a replica unless its node is the only one of the group that is fit to lead."""
        doubtful = self.cluster.down.union(self.cluster.full, self.cluster.placement.repairs)
        if source not in doubtful and doubtful.issuperset(good):
            return None
        return Move(shard, (), (source,), self._fate(source))

    def _surplus(self, shard: int) -> Move:
        """Drops a replica that is down, or else one that is damaged, or else one that is full."""
        nodes, unfit = self._wanted[shard], (self.cluster.down, self.cluster.damaged, self.cluster.full)
        *_, source = min(
            ([node not in each for each in unfit], self.domains.cost({*nodes} - {node}), -self._loads[node], node)
            for node in nodes
        )
        return Move(shard, (), (source,), "too many replicas")

    def _relief(self, source: int, shards: list[int], targets: list[int], margin: float) -> Move | None:
        """The move off a node that evens the loads out most."""
        loads = self._loads
        options = []
        for shard in shards:
            weight = self._weights[shard]
            load_max = loads[source] - weight - max(margin, MARGIN_OF_SHARD * weight)
            lighter = [node for node in targets if loads[node] < load_max] if shard in self._free else []
            if lighter:
                current = self.domains.cost(self._wanted[shard])
                is_led = self.cluster.placement.leaders.get(shard) == source
                options += [
                    (weight * (loads[target] + weight - loads[source]), is_led, shard, target)
                    for cost, target in self._swaps(shard, source, lighter)
                    if cost <= current
                ]
        if not options:
            return None
        *_, shard, target = min(options)
        return Move(shard, (target,), (source,), "balance")

    def _swaps(self, shard: int, source: int, targets: list[int]) -> list[tuple[Cost, int]]:
        """The targets that could take a replica's place. One that an operator has made the leader stays."""
        if self.cluster.pinned.get(shard) == source:
            return []
        others = [node for node in self._wanted[shard] if node != source]
        return self.domains.additions(others, [node for node in targets if node != source])

    # -- bookkeeping

    def _targets(self) -> list[int]:
        return [node for node in self._able if node not in self._observers]

    def _healthy(self) -> list[int]:
        """The groups that may be moved without need: none while a repair waits, or a size is unknown."""
        if self._is_repair_waiting or not self._wanted.keys() <= self.cluster.groups.keys():
            return []
        unwell = self.cluster.down | self._leaving
        return [shard for shard in self._free if unwell.isdisjoint(self._wanted[shard])]

    def _live(self, nodes: Collection[int]) -> list[int]:
        return [node for node in nodes if node not in self.cluster.down]

    def _live_last(self, node: int) -> tuple[bool, int]:
        return node not in self.cluster.down, node

    def _fate(self, node: int) -> str:
        return f"node {node} is {'leaving' if node in self._leaving else 'dead'}"

    def _keeps_quorum(self, move: Move) -> bool:
        old = self._wanted[move.shard]
        return all(self._has_quorum(move.shard, nodes) for nodes in (old, {*old, *move.added} - {*move.removed}))

    def _has_quorum(self, shard: int, nodes: Collection[int]) -> bool:
        voters = self.cluster.groups[shard].witnesses.union(nodes)
        return 2 * len(self._live(voters)) > len(voters) and bool(self._live(nodes))

    def _begin(self, move: Move) -> bool:
        """Orders a move if the limits leave room for it."""
        for target in move.added:
            if target in self._observers:
                self.promote(target)
            if target not in self._promoted:
                if self._incoming.total() >= self._moves_max or self._incoming[target] >= self._incoming_max:
                    return False
                self._incoming[target] += 1
        self._order(move)
        return True

    def _order(self, move: Move) -> None:
        self.steps.append(move)
        self._free.pop(move.shard, None)
        for node in move.added:
            self._loads[node] += self._weights[move.shard]
        for node in move.removed:
            self._loads[node] -= self._weights[move.shard]
