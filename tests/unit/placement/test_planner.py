"""The planner, on a model of a cluster whose groups finish their moves in any order."""

from collections import Counter
from dataclasses import replace
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.placement.initial import first_placement, with_new_shards
from makoredis.placement.model import Labels, Placement
from makoredis.placement.planner import INCOMING_MAX, MOVES_MAX, check_removal, outlook, plan
from makoredis.placement.replicas import SHARD_BYTES_MIN
from makoredis.placement.spread import Domains, Preference, voter_count
from makoredis.placement.steps import Cluster, Group, Move, Promote, applied, completed

MB = 1 << 20


def zoned(count, zones="abc"):
    return {node: Labels(zone=zones[(node - 1) % len(zones)]) for node in range(1, count + 1)}


def running(placement, shards, sizes=None, **facts):
    """A cluster whose groups are where the placement says."""
    cluster = Cluster(placement, list(range(1, shards + 1)), {}, **facts)
    sizes = [0, *(sizes or [0] * shards)]
    groups = {shard: Group(frozenset(cluster.wanted(shard)), 0, sizes[shard]) for shard in range(shards + 1)}
    return replace(cluster, groups=groups)


def started(labels, shards, factor=3, sizes=None, **facts):
    return running(first_placement(labels, range(1, shards + 1), factor), shards, sizes, **facts)


def placed(cluster, **fields):
    return replace(cluster, placement=changed(cluster.placement, **fields))


def joined(cluster, labels):
    return placed(cluster, labels=cluster.placement.labels | labels)


def lost(cluster, *nodes):
    return replace(cluster, down=frozenset(nodes), dead=frozenset(nodes))


def at_rest(cluster):
    for _ in range(500):
        steps = plan(cluster)
        if not steps:
            return cluster
        cluster = completed(cluster, steps)
    raise AssertionError("the planner does not come to rest")


def replica_counts(cluster):
    return Counter(node for shard in cluster.shards for node in cluster.wanted(shard))


def leader_counts(cluster):
    return Counter(node for shard, node in cluster.placement.leaders.items() if shard)


def moves(steps):
    return [step for step in steps if isinstance(step, Move)]


def has_quorum(cluster, voters):
    return 2 * len({*voters} - cluster.down) > len(voters)


# -- properties


@st.composite
def clusters(draw, *, is_healthy=False):
    """Started on some of the nodes; then the others joined, and some went down, died or were told to leave."""
    places = [
        Labels(draw(st.sampled_from(["", "a", "b", "c"])), f"m{machine}", draw(st.sampled_from(["", "eu", "us"])))
        for machine in range(draw(st.integers(1, 7)))
    ]
    labels = dict(enumerate(draw(st.lists(st.sampled_from(places), min_size=1, max_size=9)), 1))
    first = draw(st.integers(1, len(labels)))
    sizes = draw(st.lists(st.sampled_from([0, MB, 30 * MB, 100 * MB, 1000 * MB]), min_size=1, max_size=10))
    cluster = started(dict(list(labels.items())[:first]), len(sizes), draw(st.sampled_from([1, 2, 3, 3, 5])), sizes)
    preference = Preference(draw(st.sampled_from(["", "eu"])), draw(st.sampled_from([0, 0, 2])))
    cluster = replace(joined(cluster, labels), preference=preference)
    if is_healthy:
        return cluster
    some = st.frozensets(st.sampled_from(sorted(labels)), max_size=2)
    observers = {node: changed(labels[node], is_observer=True) for node in draw(some) if node > first}
    cluster = placed(joined(cluster, observers), leaving=sorted(draw(some)))
    dead = draw(some)
    return replace(cluster, down=dead | draw(some), dead=dead, full=draw(some), drained=draw(some))


def check_move(cluster, move):
    placement, old = cluster.placement, {*cluster.wanted(move.shard)}
    new = (old | {*move.added}) - {*move.removed}
    if new == cluster.groups[move.shard].voters:
        return  # rolled back
    assert cluster.is_settled(move.shard)
    assert has_quorum(cluster, old) and has_quorum(cluster, new)
    assert not {*move.added} & {*cluster.down, *cluster.full, *placement.leaving, *old}
    assert len({placement.labels[node].machine for node in new}) == len(new)
    if not move.added and not (move.removed[0] in cluster.down and move.removed[0] in placement.leaving):
        staying = [each for node, each in placement.labels.items() if node not in placement.leaving]
        machines = {each.machine for each in staying if not each.is_observer}
        assert len(new) >= min(len(machines), voter_count(move.shard, placement.replication_factor))


@settings(max_examples=150, deadline=None)
@given(clusters(), st.randoms(use_true_random=True))
def test_every_step_is_safe_and_the_steps_end(cluster, rng):
    for round in range(300):
        if round == 2:  # in the middle of the moves
            cluster = replace(cluster, down=cluster.down | {rng.choice(sorted(cluster.placement.labels))})
        steps = plan(cluster)
        for move in moves(steps):
            check_move(cluster, move)
        cluster = replace(cluster, placement=applied(cluster, steps))
        for shard, node in cluster.placement.leaders.items():
            assert node in cluster.wanted(shard) and node not in cluster.down | cluster.drained | cluster.full
        moving = [
            shard
            for shard, group in cluster.groups.items()
            if not cluster.is_settled(shard) and not ({*cluster.wanted(shard)} - group.voters) & cluster.down
        ]
        if round > 2 and not steps and not moving:
            return
        done = completed(cluster, []).groups
        cluster = replace(cluster, groups=cluster.groups | {each: done[each] for each in moving if rng.random() < 0.6})
    raise AssertionError("the planner does not come to rest")


@settings(max_examples=100, deadline=None)
@given(clusters(is_healthy=True))
def test_a_healthy_cluster_ends_with_the_best_spread_and_even_leaders(cluster):
    cluster = at_rest(cluster)
    labels, leaders = cluster.placement.labels, cluster.placement.leaders
    domains, counts = Domains(labels, cluster.preference), leader_counts(cluster)
    for shard in cluster.groups:
        count = min(voter_count(shard, cluster.placement.replication_factor), domains.machine_count(labels))
        assert len(cluster.wanted(shard)) == count
        assert domains.cost(cluster.wanted(shard))[:3] == min(map(domains.cost, combinations(labels, count)))[:3]
        if shard and len(cluster.shards) > 1:
            best = domains.best_leaders(cluster.wanted(shard))
            assert leaders[shard] in best
            assert counts[leaders[shard]] <= min(counts[node] for node in best) + 1


@settings(max_examples=100, deadline=None)
@given(clusters(is_healthy=True), st.randoms(use_true_random=True))
def test_sizes_that_waver_never_bring_a_placement_back(cluster, rng):
    sizes = {shard: group.size_bytes for shard, group in cluster.groups.items()}
    cluster = at_rest(cluster)
    seen = [cluster.placement.replicas]
    for _ in range(15):
        groups = {
            shard: replace(group, size_bytes=int(sizes[shard] * rng.uniform(0.98, 1.02)))
            for shard, group in cluster.groups.items()
        }
        cluster = at_rest(replace(cluster, groups=groups))
        if cluster.placement.replicas != seen[-1]:
            assert cluster.placement.replicas not in seen
            seen.append(cluster.placement.replicas)


@settings(max_examples=50, deadline=None)
@given(clusters())
def test_the_outlook_ends_where_nothing_is_left_to_do(cluster):
    assert plan(outlook(cluster)[1]) == []


# -- the first placement


@pytest.mark.parametrize(("nodes", "shards"), [(3, 3), (6, 12), (9, 12), (48, 256)])
def test_the_first_placement_is_even_and_needs_no_step(nodes, shards):
    cluster = started(zoned(nodes), shards)
    assert {*replica_counts(cluster).values()} == {3 * shards // nodes}
    assert max(leader_counts(cluster).values()) == -(-shards // nodes)
    assert all({cluster.placement.labels[node].zone for node in cluster.wanted(each)} == {*"abc"} for each in (0, 1, 2))
    assert plan(cluster) == []


def test_a_new_shard_avoids_nodes_that_are_down_or_leaving():
    placement = changed(first_placement(zoned(9), [1, 2], 3), leaving=[8])
    grown = with_new_shards(placement, [3], avoided=[7])
    assert grown.replicas == placement.replicas | {3: [1, 2, 9]}
    assert grown.leaders == placement.leaders | {3: 2}


def test_a_new_shard_has_all_its_voters_although_one_is_down():
    assert with_new_shards(first_placement(zoned(3), [1], 3), [2], avoided=[2]).replicas[2] == [1, 2, 3]


# -- growing


def test_new_nodes_get_their_share_a_few_replicas_at_a_time():
    cluster = joined(started(zoned(3), 12), zoned(9))
    first = moves(plan(cluster))
    assert 0 < len(first) <= MOVES_MAX
    assert max(Counter(move.added for move in first).values()) <= INCOMING_MAX
    waiting = replace(cluster, placement=applied(cluster, first))
    for _ in range(5):
        waiting = replace(waiting, placement=applied(waiting, plan(waiting)))
    assert sum(not waiting.is_settled(shard) for shard in waiting.groups) <= MOVES_MAX
    cluster = at_rest(cluster)
    assert replica_counts(cluster) == dict.fromkeys(range(1, 10), 4)
    assert sorted(leader_counts(cluster).values()) == [1] * 6 + [2] * 3


def test_bytes_count_not_replicas():
    sizes = [900 * MB] + [100 * MB] * 9
    cluster = at_rest(joined(started({1: Labels()}, 10, 1, sizes), {2: Labels()}))
    assert sorted(replica_counts(cluster).values()) == [1, 9]


def test_workers_divide_the_shards_and_further_machines_add_replicas():
    workers = {node: Labels(machine="abc"[(node - 1) // 2]) for node in range(1, 7)}
    cluster = at_rest(joined(started({1: workers[1]}, 4), {2: workers[2]}))
    assert replica_counts(cluster) == {1: 2, 2: 2}
    cluster = at_rest(joined(cluster, workers))
    assert replica_counts(cluster) == dict.fromkeys(workers, 2)
    assert all(sorted(workers[node].machine for node in cluster.wanted(shard)) == [*"abc"] for shard in range(5))


def test_a_cluster_that_gets_a_factor_drops_its_surplus_evenly():
    cluster = at_rest(running(Placement(3, zoned(6)), 12))
    assert replica_counts(cluster) == dict.fromkeys(range(1, 7), 6)


def test_a_large_cluster_is_planned_with_few_comparisons(monkeypatch):
    """Each call of `additions` looks at every node at most once."""
    cluster = joined(started(zoned(24), 256, sizes=[SHARD_BYTES_MIN * (shard % 7) for shard in range(256)]), zoned(48))
    calls, additions = [], Domains.additions
    monkeypatch.setattr(Domains, "additions", lambda *arguments: calls.append(1) or additions(*arguments))
    assert len(moves(plan(cluster))) == MOVES_MAX
    assert len(calls) < 3 * 256


# -- healing


def test_a_node_that_is_only_down_keeps_its_replicas_and_loses_its_leaders():
    cluster = replace(started(zoned(6), 12), down=frozenset({1}))
    assert moves(plan(cluster)) == []
    assert 1 not in leader_counts(at_rest(cluster))


def test_a_dead_node_is_replaced_in_its_zone():
    cluster = at_rest(lost(started(zoned(6), 12), 1))
    assert replica_counts(cluster) == {2: 6, 3: 6, 4: 12, 5: 6, 6: 6}
    assert cluster.wanted(0) == [2, 3, 4]


def test_a_dead_node_stays_listed_while_nothing_can_replace_it():
    assert moves(plan(lost(started(zoned(3), 3), 1))) == []


def test_the_fewest_copies_are_repaired_first():
    replicas = {shard: [1, 3, 4, 5, 6] for shard in range(20)} | {20: [1, 2, 3, 4, 5]}
    cluster = lost(running(Placement(5, dict.fromkeys(range(1, 8), Labels()), replicas), 20), 1, 2)
    assert moves(plan(cluster))[0].shard == 20


def test_a_move_waits_for_a_target_that_is_down_and_is_rolled_back_when_that_is_dead():
    before = joined(started(zoned(3), 4), zoned(4))
    moving = replace(before, placement=applied(before, plan(before)), down=frozenset({4}))
    assert moving.placement.replicas != before.placement.replicas
    assert moves(plan(moving)) == []
    assert applied(moving, plan(lost(moving, 4))).replicas == before.placement.replicas


def test_a_witness_counts_toward_the_quorum_of_a_repair():
    cluster = lost(joined(started(zoned(2), 1), zoned(3)), 2)
    assert moves(plan(cluster)) == []
    groups = {shard: replace(group, witnesses=frozenset({9})) for shard, group in cluster.groups.items()}
    assert at_rest(replace(cluster, groups=groups)).wanted(1) == [1, 3]


def test_an_observer_succeeds_a_dead_voter_and_nobody_else():
    cluster = joined(started(dict.fromkeys((1, 2, 3), Labels()), 1), {4: Labels(), 5: Labels(is_observer=True)})
    assert plan(cluster) == []
    assert Promote(5) in plan(lost(cluster, 1))
    assert at_rest(lost(cluster, 1)).placement.replicas == {0: [2, 3, 5], 1: [2, 3, 5]}
    assert at_rest(placed(cluster, leaving=[1])).wanted(1) == [2, 3, 4]


def test_with_the_balancer_off_only_a_leaving_node_loses_replicas():
    cluster = placed(lost(joined(started(zoned(6), 12), zoned(9)), 1), is_balancing=False)
    assert moves(plan(cluster)) == []
    counts = replica_counts(at_rest(placed(cluster, leaving=[5])))
    assert counts[5] == 0 and counts[1] == 6


# -- removing


def test_three_nodes_shrink_to_two():
    cluster = started(zoned(3), 2)
    check_removal(cluster, 3)
    assert at_rest(placed(cluster, leaving=[3])).placement.replicas == {0: [1, 2], 1: [1, 2], 2: [1, 2]}


def test_two_dead_nodes_of_five_can_be_removed():
    labels = {node: Labels(machine=machine) for node, machine in enumerate("aabcd", 1)}
    cluster = lost(running(Placement(3, labels, {0: [1, 3, 4], 1: [2, 3, 5]}), 1), 4, 5)
    check_removal(cluster, 4)
    assert at_rest(placed(cluster, leaving=[4])).wanted(0) == [1, 3]


@pytest.mark.parametrize(
    ("cluster", "node", "text"),
    [
        (started(zoned(1), 2), 1, "no node would be left"),
        (lost(started(zoned(4), 4, 1), 4), 4, "node 4 has the last copy of shard 4, and is down"),
        (started(dict(enumerate([Labels(machine=each) for each in "aabc"], 1)), 4), 4, "3 nodes .* on 2 machines"),
        (lost(started(zoned(3), 1), 2), 3, "cannot move: these nodes are down or full: 2"),
        (lost(started(zoned(4), 1), 4), 3, "cannot move: these nodes are down or full: 4"),
    ],
)
def test_a_removal_that_cannot_finish_is_refused(cluster, node, text):
    with pytest.raises(ClientError, match=text):
        check_removal(cluster, node)


# -- leaders


@pytest.mark.parametrize("factor", [0, 3])
@pytest.mark.parametrize("shards", [1, 4])
def test_leaders_stay_in_their_region_while_it_is_up(factor, shards):
    labels = {node: Labels(region=region) for node, region in enumerate("abcdee", 1)}
    cluster = at_rest(started(labels, shards, factor, preference=Preference(region="e")))
    assert {cluster.placement.leaders[shard] for shard in cluster.shards} <= {5, 6}
    away = at_rest(replace(cluster, down=frozenset({5, 6})))
    assert not {*away.placement.leaders.values()} & {5, 6}
    back = at_rest(replace(away, down=frozenset()))
    assert {back.placement.leaders[shard] for shard in cluster.shards} <= {5, 6}


def test_a_pin_goes_before_the_preferred_node():
    cluster = at_rest(started(zoned(3), 3, 0, preference=Preference(node=2), pinned={3: 1}))
    assert cluster.placement.leaders == {0: 2, 1: 2, 2: 2, 3: 1}
