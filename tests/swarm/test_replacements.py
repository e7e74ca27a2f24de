"""These stories replace nodes by new ones that are down, so that the change waits while other things happen."""

from unittest.mock import patch

import pytest

from makoredis.base.record import changed
from tests.swarm.connection import ask
from tests.swarm.test_findings import tell


def _replace_by_absent_nodes(run, first, old):
    new = [run.driver.add_node() for _ in old]
    for node in new:
        node.kill()
    words = [*(node.id for node in old), *(f"{node.id}={node.peer_address}" for node in new)]
    assert run.ctl(run.rng, "replace", "--no-wait", *words, node=first).status == 0
    return new


def _remove(run, node):
    run.insist(lambda: not run.ctl(run.rng, "remove", "--no-wait", node.id).status, "it is removed")


def _await_voters(run, first, nodes):
    def is_done():
        configurations = [core.state.configuration for core in first.process.node.cores().values()]
        return all({*each.voters} == each.members() == {node.id for node in nodes} for each in configurations)

    assert run.wait(is_done, 60), [core.state.configuration for core in first.process.node.cores().values()]


def test_a_shard_that_is_added_during_a_replacement_begins_with_all_its_voters():
    def story(run, first, second, old):
        (new,) = _replace_by_absent_nodes(run, first, [old])
        run.insist(lambda: run.ctl(run.rng, "add-shard", node=first).status == 0, "the shard is added")
        assert first.process.group(2).core.state.configuration.voters == (first.id, second.id, new.id)

    tell("lists,nodes=3,replication_factor=3", story)


@pytest.mark.sample(3)
@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("end", ["start", "cancel", "remove"])
def test_a_replacement_keeps_the_old_voters_while_the_new_nodes_are_down(count, end):
    def story(run, first, *others):
        assert run.ctl(run.rng, "set", "dead_after_ms", 6000).status == 0
        old, staying = others[:count], [first, *others[count:]]
        new = _replace_by_absent_nodes(run, first, old)
        old[0].kill()
        run.driver.sleep(2.5)
        old[0].start()
        run.driver.sleep(6)
        assert all(len(core.state.configuration.voters) == 3 for core in first.process.node.cores().values())
        for node in old if end == "cancel" else ():
            assert run.ctl(run.rng, "add", "--no-wait", node.id, node.peer_address, node=first).status == 0
        absent = {"start": [], "cancel": new, "remove": new[:1]}[end]
        run.driver.leaving.update(node.id for node in old if end == "remove")
        for node in absent:
            _remove(run, node)
        for node in new[len(absent) :]:
            node.start()
        _await_voters(run, first, [*staying, *(old if end == "cancel" else new[len(absent) :])])

    tell("lists,nodes=3,replication_factor=3" + ",kill" * (end == "remove"), story)


@pytest.mark.parametrize("count", [1, 2])
def test_other_nodes_take_the_replicas_of_a_replacement_that_stays_down(count):
    def story(run, *nodes):
        assert run.ctl(run.rng, "set", "dead_after_ms", 2000).status == 0
        old = [node for node in nodes[1:] if node.process.has_group(1)][:count]
        _replace_by_absent_nodes(run, nodes[0], old)
        members = nodes[0].process.group(0).core.state
        assert run.wait(lambda: members.configuration.members().isdisjoint(node.id for node in old), 60)

    tell("lists,nodes=5,replication_factor=3", story)


def test_two_nodes_are_replaced_by_one_and_no_group_shrinks():
    def story(run, *nodes):
        old, new = [node for node in nodes[1:] if node.process.has_group(1)][:2], run.driver.add_node()
        words = [*(node.id for node in old), f"{new.id}={new.peer_address}"]
        assert run.ctl(run.rng, "replace", *words, node=nodes[0], seconds=30).status == 0
        assert len(new.process.group(1).core.state.configuration.voters) == 3

    tell("lists,nodes=5,replication_factor=3", story)


RARELY = [
    "set replication_factor 5",
    "set replication_factor 0, set replication_factor 3",
    "set replication_factor 0, unset replication_factor",
    "add-shard, set replication_factor 3",
    "remove-shard 2",
    "rebalance",
    "balancer off",
    "drain 1",
    "set preferred_leader 2",
    "transfer 2 --shard all",
]
MEANWHILE = ["set replication_factor 3", "add-shard", *(pytest.param(x, marks=pytest.mark.release) for x in RARELY)]


@pytest.mark.sample(2)
@pytest.mark.parametrize("end", [pytest.param("start", marks=pytest.mark.release), "cancel"])
@pytest.mark.parametrize("factor", [0, 3])
@pytest.mark.parametrize("commands", MEANWHILE)
def test_no_command_during_a_waiting_replacement_costs_a_voter_or_prevents_its_end(commands, factor, end):
    def story(run, first, *old):
        ask(first, "MSET a 1 b 2 c 3")
        new = _replace_by_absent_nodes(run, first, old)
        run.driver.sleep(2)
        for command in commands.split(", "):
            run.ctl(run.rng, *command.split(), node=first, seconds=2)
            run.driver.sleep(1)
        run.driver.sleep(3)
        assert {len(core.state.configuration.voters) for core in first.process.node.cores().values()} == {3}
        for node in old if end == "cancel" else ():
            assert run.ctl(run.rng, "add", "--no-wait", node.id, node.peer_address, node=first).status == 0
        for node in new:
            if end == "start":
                node.start()
            else:
                _remove(run, node)
        _await_voters(run, first, [first, *(new if end == "start" else old)])
        assert ask(first, "MGET a b c") == [b"1", b"2", b"3"]

    tell("lists,nodes=3,shards=2" + ",replication_factor=3" * bool(factor), story)


def test_a_first_replication_factor_waits_for_the_end_of_a_replacement():
    def story(run, first, second, old):
        (new,) = _replace_by_absent_nodes(run, first, [old])
        refused = run.ctl(run.rng, "set", "replication_factor", 1, node=first, seconds=2)
        assert refused.status and "TRYAGAIN another membership change" in refused.errors()
        new.start()
        assert run.ctl(run.rng, "set", "replication_factor", 1, node=first, seconds=30).status == 0
        assert run.wait(lambda: sum(node.process.has_group(1) for node in (first, second, new)) == 1, 60)

    tell("lists,nodes=3", story)


def test_a_first_replication_factor_in_the_files_waits_for_it_too():
    def story(run, first, second, old):
        node = first.process.node

        def planned_factor():
            configuration = node.metadata.core.state.configuration
            report = changed(node.connectivity.node_reports()[first.id], replication_factor=3)
            with patch.object(type(node.connectivity), "node_reports") as reports:
                reports.return_value = dict.fromkeys(configuration.members(), report)
                return node.balancer.cluster(configuration).placement.replication_factor

        assert planned_factor() == 3
        _replace_by_absent_nodes(run, first, [old])
        run.driver.sleep(1)
        assert planned_factor() == 0

    tell("lists,nodes=3", story)
