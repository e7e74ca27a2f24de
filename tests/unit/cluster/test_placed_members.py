"""Targets of membership changes where shards are placed on some of the nodes, without a cluster."""

import pytest

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.cluster.topology.members import (
    added,
    completed,
    first_group,
    following,
    has_followed,
    leaving,
    located,
    notes_of,
    numbered,
    placement_of,
    replaced,
    step_to_goal,
    with_placement,
    with_shards,
)
from makoredis.cluster.topology.shard_set import first_set, grown
from makoredis.consensus.types import Configuration
from makoredis.placement.initial import first_placement
from makoredis.placement.model import Labels


def founding(nodes, shards, factor, observers=()):
    """What the first members make of their file."""
    ids = tuple(range(1, nodes + 1))
    cluster = located(Configuration(voters=ids), {node: ("host", node) for node in ids})
    labels = {node: Labels(is_observer=node in observers) for node in ids}
    placement = first_placement(labels, range(1, shards + 1), factor)
    return with_placement(with_shards(cluster, first_set(shards, version=1)), placement)


def change(current, target):
    return numbered(current, completed(current, target, {}, ()))


def placing(current, **fields):
    return change(current, with_placement(current, changed(placement_of(current), **fields)))


def test_a_shards_notes_do_not_grow_with_the_cluster() -> None:
    assert len(first_group(founding(48, 256, 3), 1).notes) == len(first_group(founding(6, 2, 3), 1).notes)


def test_a_shard_never_follows_an_older_configuration() -> None:
    first = founding(6, 2, 3)
    older = placing(first_group(first, 0), replicas={0: [1, 2, 3], 1: [1, 2, 4]})
    newer = placing(older, replicas={0: [1, 2, 3], 1: [1, 2, 5]})
    shard = following(first_group(first, 1), newer, 1)
    assert shard.learners == (5,) and following(shard, older, 1) is None


def test_founders_stay_as_they_are_when_a_factor_is_adopted_meanwhile() -> None:
    cluster = founding(5, 1, 0)
    adding = change(cluster, with_shards(cluster, grown(notes_of(cluster).shard_set, 2, cluster)))
    placed = placing(adding, replication_factor=3, replicas={0: [1, 2, 3], 1: [1, 2, 3], 2: [1, 2, 3]})
    assert notes_of(placed).shard_set == notes_of(adding).shard_set


def test_a_new_node_has_no_vote_anywhere_until_its_labels_are_known() -> None:
    cluster = founding(3, 1, 0)
    waiting = change(cluster, added(cluster, {4: ("host", 4)}))
    shard = following(first_group(cluster, 1), waiting, 1)
    assert step_to_goal(waiting, [2, 3, 4]) is None and step_to_goal(shard, [2, 3, 4]) is None
    known = placing(waiting, labels={**placement_of(waiting).labels, 4: Labels()})
    assert step_to_goal(following(shard, known, 1), [2, 3, 4]).voters == (1, 2, 3, 4)


def test_a_metadata_voter_is_replaced_while_a_removal_waits_for_the_shards() -> None:
    first = founding(6, 2, 3)
    cluster = first_group(first, 0)
    asked = placing(change(cluster, leaving(cluster, 6)), replicas={0: [1, 2, 4], 1: [1, 2, 3], 2: [3, 4, 5]})
    assert not has_followed(following(first_group(first, 2), asked, 2), asked, 2)
    step = step_to_goal(asked, [2, 4], is_last=False)
    assert (step.voters, step.learners, notes_of(step).goal) == ((1, 2, 4), (3, 5, 6), [1, 2, 3, 4, 5])


def test_a_replacement_can_be_repeated_and_takes_only_new_nodes() -> None:
    cluster = first_group(founding(6, 2, 3), 0)
    asked = replaced(cluster, [5], {7: ("host", 7)})
    assert placement_of(asked).replicas[2] == [4, 6, 7] and replaced(asked, [5], {7: ("host", 7)}) == asked
    with pytest.raises(ClientError, match="REPLACE can only add new nodes"):
        replaced(cluster, [5], {6: ("host", 6)})


def test_the_last_node_beside_an_observer_cannot_leave() -> None:
    with pytest.raises(ClientError, match="no node would be left to store the data"):
        leaving(first_group(founding(2, 1, 0, observers=[2]), 0), 1)
