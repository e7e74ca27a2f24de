"""The configuration by which a node joins: ids, replacement and repeated requests."""

import pytest

from makoredis.base.errors import ClientError
from makoredis.cluster.topology.joining import Request, founded, joined, roster
from makoredis.cluster.topology.members import (
    leaving,
    located,
    notes_of,
    numbered,
    placement_of,
    step_to_goal,
    wanted_members,
    with_shards,
)
from makoredis.cluster.topology.shard_set import first_set
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Labels


def _alone(factor: int = 3) -> Configuration:
    standalone = with_shards(located(Configuration(voters=(1,)), {}), first_set(1, version=1))
    return founded(standalone, {1: ("a", 1)}, Labels(), factor)


def _next_node(current: Configuration, reserved: tuple[int, ...] = ()) -> int:
    return roster(current, {}, reserved).next_node


def _join(current: Configuration, node: int, host: str, answering: tuple[int, ...] = (1,)) -> Configuration:
    request = Request(0, 0, "", "no", Labels(zone=host), node, (host, 1))
    return numbered(current, joined(current, roster(current, notes_of(current).addresses, ()), request, answering))


def test_a_repeated_request_changes_nothing() -> None:
    two = _join(_alone(), 2, "b")
    assert two.learners == (2,)
    assert placement_of(two).labels[2].zone == "b"
    assert _join(two, 2, "b") == two


def test_of_two_nodes_that_claim_one_id_the_second_has_to_retry() -> None:
    with pytest.raises(ClientError, match="TRYAGAIN another node has taken id 2"):
        _join(_join(_alone(), 2, "b"), 2, "c")


def test_the_id_of_a_removed_node_or_of_one_in_the_file_is_not_given_out() -> None:
    two = _join(_alone(), 2, "b")
    one = numbered(two, step_to_goal(leaving(two, 2), ()))
    assert _next_node(one) == 3
    assert _next_node(one, reserved=(7,)) == 8
    with pytest.raises(ClientError, match="has taken id 2"):
        _join(one, 2, "b")


def test_a_node_replaces_the_member_at_its_address_unless_that_one_runs() -> None:
    two = _join(_alone(), 2, "b")
    assert placement_of(_join(two, 3, "b")).leaving == [2]
    assert wanted_members(_join(_join(_alone(factor=0), 2, "b"), 3, "b")) == {1, 3}
    with pytest.raises(ClientError, match="node 2 is running"):
        _join(two, 3, "b", answering=(1, 2))
