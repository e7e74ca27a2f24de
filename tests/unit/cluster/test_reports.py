"""What a node's log says of groups without leader, and of its own vote."""

from dataclasses import replace

from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.cluster.topology.members import with_placement
from makoredis.cluster.topology.reports import LEADERLESS_SECONDS, CatchingUp, GroupReports
from makoredis.consensus.core import Status
from makoredis.consensus.types import Configuration, Role
from makoredis.placement.model import Placement, Repair

VOTERS = (NodeId(1), NodeId(2), NodeId(3))
STATUS = Status(
    node=NodeId(1),
    role=Role.FOLLOWER,
    term=Term(3),
    leader=NodeId(2),
    vote=None,
    first_index=Index(1),
    last_index=Index(9),
    persisted_index=Index(9),
    commit_index=Index(9),
    applied_index=Index(9),
    log_bytes=0,
    configuration=Configuration(voters=VOTERS),
    configuration_index=Index(1),
    transferring_to=None,
    is_quiesced=False,
    peers={},
)


def look(reports: GroupReports, now: float, connected: tuple[int, ...] = (), **changes: object) -> list[str]:
    """What is said when the first shard's status has changed, and that of the members' group is as ever."""
    statuses = {ShardId(0): STATUS, ShardId(1): replace(STATUS, **changes)}
    return [text for _, text in reports.look(statuses, [NodeId(node) for node in connected], now)]


def test_a_group_without_leader_is_reported_once_and_so_is_the_next_leader() -> None:
    reports = GroupReports()
    assert look(reports, 10.0, (2, 3)) == []
    assert look(reports, 11.0, (3,), leader=None) == []
    assert look(reports, 10.0 + LEADERLESS_SECONDS, (4,), leader=None) == [
        "shard 1 has had no leader for 5 s; it needs a majority of nodes 1, 2, 3, and this node reaches 1"
    ]
    assert look(reports, 20.0, (4,), leader=None) == []
    assert look(reports, 22.0, (3,), leader=NodeId(3)) == ["shard 1 has a leader again, node 3, after 12 s"]
    assert look(reports, 23.0, (3,), leader=None) == []


def test_who_reaches_a_majority_and_hears_of_no_leader_may_have_been_removed_while_it_was_down() -> None:
    reports = GroupReports()
    assert look(reports, 0.0, (2,), leader=None) == []
    assert look(reports, LEADERLESS_SECONDS, (2,), leader=None) == [
        "shard 1 has had no leader for 5 s; it needs a majority of nodes 1, 2, 3, and this node reaches 1, 2; "
        "this node may have been removed: run `makoctl status` on another node"
    ]


def test_the_members_group_has_a_name_of_its_own() -> None:
    reports = GroupReports()
    statuses = {ShardId(0): replace(STATUS, leader=None)}
    assert reports.look(statuses, [], 0.0) == []
    ((level, text),) = reports.look(statuses, [], 10.0)
    assert level == "warning" and text.startswith("the metadata group has had no leader for 10 s")


def test_who_has_no_vote_does_not_complain() -> None:
    reports = GroupReports()
    learner = Configuration(voters=VOTERS[1:], learners=VOTERS[:1])
    assert look(reports, 0.0, leader=None, configuration=learner) == []
    assert look(reports, 60.0, leader=None, configuration=learner) == []


def test_a_node_that_gets_its_vote_says_so_when_that_is_chosen() -> None:
    reports = GroupReports()
    learner = Configuration(voters=VOTERS[1:], learners=VOTERS[:1])
    assert look(reports, 0.0, configuration=learner) == []
    assert look(reports, 1.0, configuration_index=Index(10)) == []
    assert look(reports, 2.0) == ["this node is now a voter in every group and counts toward the majority"]
    assert look(reports, 3.0) == []


def test_a_change_that_is_not_chosen_yet_takes_no_vote_away() -> None:
    reports = GroupReports()
    assert look(reports, 0.0, configuration_index=Index(10)) == []
    assert look(reports, 1.0) == []
    assert look(reports, 2.0, configuration_index=Index(10)) == []
    assert look(reports, 3.0) == []


def test_a_node_says_once_that_it_has_caught_up() -> None:
    catching_up = CatchingUp(100.0)
    assert catching_up.look(3, 2, 0, 0, 101.0) is None, "one leader has not been heard of"
    assert catching_up.look(3, 3, 70, 0, 102.0) is None, "the snapshot is none yet"
    assert catching_up.look(3, 3, 90, 60, 103.0) is None
    assert catching_up.look(3, 3, 99, 70, 104.5) == "caught up with all 3 shards in 4.5 s", "the target does not move"
    assert catching_up.look(3, 3, 99, 99, 105.0) is None


def test_a_node_that_was_removed_says_so_once() -> None:
    reports = GroupReports()
    others = Configuration(voters=VOTERS[1:])

    def look_at(configuration: Configuration) -> list[str]:
        statuses = {ShardId(0): replace(STATUS, configuration=configuration)}
        return [text for _, text in reports.look(statuses, [], 0.0)]

    assert look_at(others) == [], "it waits to be added"
    assert len(look_at(Configuration(voters=VOTERS))) == 1, "it is one now, and counts for a majority"
    assert look_at(others) == ["this node was removed from the cluster; you can stop it and delete its data directory"]
    assert look_at(others) == []
    look_at(Configuration(voters=VOTERS))
    repairing = with_placement(others, Placement(repairs={1: Repair("directory", ("host", 1))}))
    assert look_at(repairing) == ["this node's replicas were removed for its repair"]


def test_a_node_that_starts_outside_of_the_cluster_says_so_after_a_while() -> None:
    """Removed before, for example: it is ready, and its clients may wait in vain."""
    reports = GroupReports()

    def look_at(now: float, *voters: NodeId) -> list[str]:
        statuses = {ShardId(0): replace(STATUS, configuration=Configuration(voters=voters))}
        return [text for _, text in reports.look(statuses, [], now)]

    assert look_at(0.0, *VOTERS[1:]) == look_at(LEADERLESS_SECONDS - 0.1, *VOTERS[1:]) == []
    text = "this node is not a member of the cluster (2, 3); see makoctl add"
    assert look_at(LEADERLESS_SECONDS, *VOTERS[1:]) == [text]
    assert look_at(LEADERLESS_SECONDS + 1, *VOTERS[1:]) == []
    reports = GroupReports()
    assert look_at(0.0) == look_at(LEADERLESS_SECONDS) == [], "it has never heard of a cluster, and waits to be added"


def test_an_empty_node_does_not_count_toward_the_majority() -> None:
    reports, statuses = GroupReports(), {ShardId(0): replace(STATUS, leader=None)}
    reports.look(statuses, [NodeId(3)], 0.0)
    ((_, text),) = reports.look(statuses, [NodeId(3)], LEADERLESS_SECONDS, [NodeId(3)])
    assert text.endswith("1, 3; without data, 3 cannot vote yet; bring back 2, or else run `makoctl recover --lost 2`")
