"""The events in which a simulated group loses its majority for good, among other faults, and an operator recovers.

Each transaction writes two new keys. In the end it is whole, absent or listed. If it was acknowledged, its keys exist
on the shards that have kept their majority. Only if its node has stopped since may they be listed as rolled back.
Other transactions build on each other in a few lists, which every replica has to replay to the same result.
"""

from contextlib import closing, suppress
from dataclasses import dataclass
from random import Random
from typing import Any

from makoredis.cluster.topology.members import placement_of
from tests.sim.cluster.recovering import continue_alone
from tests.swarm.actions import add
from tests.swarm.connection import Connection, Unavailable
from tests.swarm.contents import Contents
from tests.swarm.events import Events, When
from tests.swarm.remains import await_no_remains

RECOVERY = Events()


@dataclass(eq=False)
class Write:
    keys: list[str]
    node: Any
    server: Any
    """This is the life of its node in which it was sent."""
    is_acknowledged: bool = False

    def has_node_stopped(self) -> bool:
        return not self.node.is_up or self.node.process.server is not self.server


class Pairs:
    """The workload of one recovery."""

    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng, self.family, self.began = run, rng, run.clients.new_family(), run.driver.now()
        self.writes, self.reports = list[Write](), list[dict[str, Any]]()
        self.stopped = list[Write]()
        """The nodes of these writes have stopped before the end of the recovery."""

    def work(self) -> None:
        self.run.load.employ(lambda: self._write, 6, self.rng, 0.5)

    def _write(self, is_last: bool) -> None:
        if is_last:
            return
        rng, node, number = self.rng, self.run.any_node(self.rng), len(self.writes)
        one, other = (f"{self.family}:list{name}" for name in rng.sample("abcd", 2))
        both = ["MULTI", f"RPUSH {one} {number}", f"RPUSH {other} {number}", "EXEC"]
        self.run.driver.sleep(rng.uniform(0, 0.02))
        with closing(Connection(node)) as connection, suppress(Unavailable):
            if rng.random() < 0.4:
                connection.ask(*rng.choice((both, [f"LSET {one} -1 {number}"], [f"LPOP {one} 2"])))
            elif node.is_up:
                write = Write([f"{self.family}:{name}{len(self.writes)}" for name in "ab"], node, node.process.server)
                self.writes.append(write)
                write.is_acknowledged = connection.ask("MSET {} 1 {} 1".format(*write.keys)) == b"OK"

    def settle(self, contents: Contents) -> None:
        stored = {key.decode() for _, key in contents.families[self.family]}
        slots = self.run.voters()[0].process.node.shards.slots
        for write in self.writes:
            self._check(write, stored.intersection(write.keys), {slots.shard_of(key.encode()) for key in write.keys})
        self.run.history.adopt(contents, [self.family], self.began)

    def _check(self, write: Write, kept: set[str], shards: set[int]) -> None:
        keys, report = write.keys, self.reports[-1]
        is_forced = any(each["id"] in shards for report in self.reports for each in report["shards"])
        lines = [each for each in report["partial_transactions"] if not {*each["keys"]}.isdisjoint(keys)]
        if len(kept) < 2 and self.run.model.may_evict((b"string", b"", None)):
            return
        if len(kept) == 1:
            is_listed = any(kept <= {*each["keys"]} for each in lines) or report["unlisted_until_us"]
            assert is_forced and is_listed, f"a transaction is partial and not listed: {keys}: {report}"
        for each in lines:
            # A partial group commit may have members that need none of its missing shards.
            expected = 2 if shards.isdisjoint(each["missing"]) else 1
            assert len(kept) == expected, f"a transaction is listed wrongly: {keys}, of which {kept} is kept: {each}"
        if write.is_acknowledged and len(kept) < 2 and not is_forced:
            is_listed = write in self.stopped and not kept and {*keys} <= {*report.get("rolled_back_keys", ())}
            assert is_listed, f"a write is lost on shards with a majority: {keys}: {report}"
        self.run.succeeded["partial transactions"] += len(kept) == 1


@RECOVERY.row(0.06, When.REST)
def lost_majority(run: Any, rng: Random) -> bool:
    return _lose_majority(run, rng, restarts=False)


@RECOVERY.row(0.06, When.REST)
def restarted_survivors(run: Any, rng: Random) -> bool:
    """The survivors restart at once, so only their disks tell how far the lost nodes had come."""
    return _lose_majority(run, rng, restarts=True)


def _lose_majority(run: Any, rng: Random, *, restarts: bool) -> bool:
    if len(run.voters()) < 3:
        return False
    await_no_remains(run)  # a slot migration that is partial needs an operator
    run.driver.sleep(run.driver.lag_seconds)
    replicas = placement_of(run.voters()[0].process.node.shards.cluster()).replicas
    voters = {node.id: node for node in run.voters()}
    group = [voters[at] for at in rng.choice([*replicas.values()] or [[*voters]]) if at in voters]
    if len(group) < 3:
        return False
    lost, pairs = rng.sample(group, len(group) // 2 + 1), Pairs(run, rng)
    with run.loaded(10, [pairs]):
        run.load.stir(rng)
        run.disturb(rng)
        run.driver.sleep(rng.choice((0.05, 0.3, 1)) * rng.random())
        _slow_some_links(run, rng, lost)
        run.has_new_history = True
        run.tell(f"nodes {[node.id for node in lost]} die")
        for node in lost:
            node.retire()
        for node in run.nodes() if restarts else ():
            node.kill()
        run.load.end()
        run.await_calm()
        _recover(run, rng, lost, pairs, may_be_alone=restarts)
        pairs.stopped = [each for each in pairs.writes if each.has_node_stopped()]
    run.insist(lambda: _has_all_voters(run), "each group has living voters, and as many as it can")
    while len(run.voters()) < (run.plan["replication_factor"] or 0):
        add(run, rng)
    return True


def _has_all_voters(run: Any) -> bool:
    run.await_calm()
    living, size = {node.id for node in run.nodes()}, len(run.voters())
    cores = [core for node in run.voters() if node.is_up for core in node.process.node.cores().values()]
    run.last_refusal = found = {core.state.configuration.voters for core in cores}
    least = min(size, run.plan["replication_factor"] or size)
    return bool(found) and all(len(voters) >= least and {*voters} <= living for voters in found)


def _slow_some_links(run: Any, rng: Random, lost: list[Any]) -> None:
    """The survivors lag behind some of the nodes that are about to die, so they have only a part of some commits."""
    for sender in rng.sample(lost, rng.choice((0, 1, 1, 1, 2))):
        for to in (each for each in run.nodes() if each not in lost):
            run.driver.set_link(sender, to, rng.choice((0.02, 0.3, 0.3)))
    for _ in range(2):
        run.load.stir(rng)


def _recover(run: Any, rng: Random, lost: list[Any], pairs: Pairs, *, may_be_alone: bool) -> None:
    survivor = rng.choice(run.voters())
    if may_be_alone and len(run.driver.nodes) == 1 and rng.random() < 0.7:
        shards = [{"id": shard} for shard in survivor.process.node.shards.slots.shards]
        survivor.kill()
        continue_alone(survivor.process)
        survivor.start()
        pairs.reports.append({"shards": shards, "partial_transactions": [], "unlisted_until_us": True})
        run.succeeded["alone"] += 1
        return

    def is_recovered() -> bool:
        tool = run.ctl(rng, "recover", "--lost", ",".join(str(node.id) for node in lost), "--yes", seconds=30)
        assert "no survivor has a copy" not in tool.errors(), f"a recovery is refused despite a copy: {tool.errors()}"
        pairs.reports += [report] if "shards" in (report := tool.json()) else []
        return tool.status == 0

    run.driver.sleep(rng.choice((0.15, 0.15, 1.5, 4)))
    run.insist(is_recovered, "the cluster recovers")
