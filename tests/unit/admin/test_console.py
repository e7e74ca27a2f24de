"""The console's judgement, events and charts, from made-up reports."""

from dataclasses import replace

import pytest

from makoredis.base.record import changed
from makoredis.cluster.net.messages import RunsScript
from makoredis.health.events import Observation, Observer
from makoredis.health.reports import (
    EVENTS_MAX,
    HISTORY_SECONDS,
    ColdState,
    Event,
    NodeState,
    ReplicaState,
    Report,
    Sample,
    ShardState,
)
from makoredis.health.verdict import Layout, Member, ShardSlots, overview, summary
from makoredis.web.history import SHOWN_EVENTS_MAX, History, charts, recent_events

PLACES = {0: (1, 2, 3), 1: (1, 2, 3), 2: (3, 4, 5)}
"""By shard, its replicas. Node 1, which serves the console, has none of shard 2."""
LAYOUT = Layout(
    "test", 1, [Member(id, "", None, False) for id in range(1, 6)], [ShardSlots(id, 8192, None) for id in (1, 2)]
)


def states(reporting="12345", connected=None, leaders=(1, 1, 3), replicas=None, **fields):
    """`replicas`: by node, what leaders know of its replicas. `fields`: by node, of its state."""
    found = {}
    for node in map(int, reporting):
        views = []
        for (shard, places), leader in zip(PLACES.items(), leaders):
            known = replicas if replicas and node == leader else {}
            members = [ReplicaState(each, "leader" if each == leader else "voter") for each in places]
            members = [changed(each, **known.get(each.node, {})) for each in members]
            views += [ShardState(shard, leader, 1, members, 10 * (node == leader), 0, [])] * (node in places)
        state = NodeState(node, "1", 0, 0, 0, 0, False, 0, [int(each) for each in connected or reporting], [], views)
        found[node] = changed(state, **{name: values[node] for name, values in fields.items() if node in values})
    return found


def test_the_map_has_each_shards_own_replicas() -> None:
    shown = overview(LAYOUT, states())
    assert shown["verdict"] == "healthy"
    assert {each["id"]: tuple(replica["node"] for replica in each["replicas"]) for each in shown["shards"]} == PLACES
    assert [(each["leader"], each["keys"]) for each in shown["shards"][1:]] == [(1, 10), (3, 10)]
    assert [(each["leads"], each["replicas"]) for each in shown["nodes"]] == [(1, 1), (0, 1), (1, 2), (0, 1), (0, 1)]


def test_a_node_shows_its_cold_values() -> None:
    first, second, *_ = overview(LAYOUT, states(cold={1: ColdState(1, 9, 900, 4, 0.5)}))["nodes"]
    assert (first["cold"]["values_on_disk"], first["cold"]["cold_read_seconds"], second["cold"]) == (9, 0.5, None)


SHORT = "shard 2 is under-replicated"
CASES = {
    "a follower is dead": (states("1234"), "degraded", ["node 5 is down", SHORT]),
    "a follower hangs": (
        states("1234", "12345", replicas={5: {"is_live": False}}),
        "degraded",
        ["node 5 is down", SHORT],
    ),
    "a link to a follower is cut": (
        states("1234", "12345", replicas={5: {"is_live": True}}),
        "degraded",
        ["node 5 is not responding to this node"],
    ),
    "a link to a leader is cut": (states("1245", "12345"), "degraded", ["node 3 is not responding to this node"]),
    "a replica gets a snapshot": (states(replicas={5: {"is_copying": True}}), "degraded", [SHORT]),
    "a learner gets a snapshot": (states(replicas={5: {"role": "learner", "is_copying": True}}), "healthy", None),
    "an election": (states(leaders=(1, 1, 0)), "unavailable", ["there is no leader for shard 2"]),
    "a leader has just died": (
        states("1234", leaders=(1, 1, 5)),
        "unavailable",
        ["there is no leader for shard 2", "node 5 is down"],
    ),
    "a leader has lost its majority": (
        states("123"),
        "unavailable",
        ["no majority of replicas is up for shard 2", "nodes 4, 5 are down"],
    ),
    "this node is cut off": (
        states("1"),
        "unavailable",
        [
            "no majority of replicas is up for shard 1 and the metadata group",
            "there is no leader for shard 2",
            "nodes 2, 3, 4, 5 are down",
        ],
    ),
    "a full disk": (states(is_disk_full={4: True}), "degraded", ["the disk is full on node 4"]),
    "only full disks": (
        states(is_disk_full=dict.fromkeys((3, 4, 5), True)),
        "unavailable",
        ["no replica has disk space to write for shard 2", "the disk is full on nodes 3, 4, 5"],
    ),
    "a refused clock": (
        states("1234", refused_clocks={1: [5]}),
        "degraded",
        ["node 5 is down", "the clock is too far ahead on node 5", SHORT],
    ),
    "a stalled watermark": (
        states(watermark_lag_us=dict.fromkeys(range(1, 6), 7_500_000)),
        "degraded",
        ["writes have not become final for 7 s"],
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_verdicts(case: str) -> None:
    reported, verdict, reasons = CASES[case]
    shown = overview(LAYOUT, reported)
    assert (shown["verdict"], shown["reasons"]) == (verdict, reasons or overview(LAYOUT, states())["reasons"])


def test_a_node_that_is_cut_off_asks_for_another_view_before_it_advises_a_recovery() -> None:
    advice = overview(LAYOUT, states("1"))["advice"][0]
    assert advice["cause"] == "no_majority"
    assert "`makoctl health` at other nodes" in advice["next_step"].partition("makoctl recover")[0]


def test_a_shard_with_fewer_voters_than_it_should_have_is_not_healthy() -> None:
    learning = states(replicas={5: {"role": "learner"}})
    for layout in (replace(LAYOUT, replication_factor=3), replace(LAYOUT, voters={2: [3, 4, 5]})):
        shown = summary(overview(layout, learning))
        assert (shown["verdict"], shown["reasons"], shown["shards_under_replicated"]) == ("degraded", [SHORT], [2])
        assert shown["replica_moves"] == 1
    assert overview(replace(LAYOUT, replication_factor=3, is_standalone=True), learning)["verdict"] == "healthy"


def test_a_shard_that_is_starting_is_no_outage() -> None:
    layout = replace(LAYOUT, shards=[*LAYOUT.shards, ShardSlots(3, 0, "starting")])
    assert overview(layout, states())["verdict"] == "healthy"


@pytest.mark.parametrize(("refuses_writes", "verdict"), [(False, "degraded"), (True, "unavailable")])
def test_a_node_names_its_own_problem(refuses_writes: bool, verdict: str) -> None:
    shown = overview(replace(LAYOUT, problem="it is empty", refuses_writes=refuses_writes), states())
    assert (shown["verdict"], shown["reasons"]) == (verdict, ["node 1: it is empty"])


def test_a_node_that_waits_to_be_added() -> None:
    shown = overview(replace(LAYOUT, members=[]), states("1"))
    assert (shown["verdict"], shown["reasons"]) == ("unavailable", ["node 1 is not a member of a cluster"])


STEADY = Observation(
    is_current=True,
    leaders={1: (2, 1)},
    members=frozenset({1, 2, 3}),
    connected=frozenset({2, 3}),
    shards=frozenset({1, 2}),
    slots=[(0, 99, 1), (100, 16383, 2)],
    moves=frozenset(),
    is_disk_full=False,
    flushes={"FLUSHALL": 5},
)
MOVING = {"moves": frozenset({(0, 9, 2)})}
MOVED = {"slots": [(0, 9, 2), (10, 99, 1), (100, 16383, 2)]}


@pytest.mark.parametrize(
    ("changes", "texts"),
    [
        ([{}], []),
        ([{"leaders": {1: (0, 2)}}, {"leaders": {1: (3, 2)}}], ["node 3 leads shard 1 (term 2)"]),
        ([{"members": frozenset({1, 2, 4})}], ["node 3 left the cluster", "node 4 joined the cluster"]),
        ([{"connected": frozenset({2, 9})}, {}], ["node 3 became unreachable", "node 3 became reachable"]),
        ([{"shards": frozenset({1, 3})}], ["shard 2 was removed", "shard 3 was added"]),
        ([{"is_disk_full": True}, {}], ["the disk of node 1 is full", "the disk of node 1 has space again"]),
        ([{"flushes": {"FLUSHALL": 6}}], ["a client of node 1 ran FLUSHALL"]),
        ([{"flushes": {"FLUSHALL": 0}}], []),
        ([MOVING, MOVING | MOVED, MOVING | MOVED], ["slots 0-9 began to move to shard 2"]),
        ([MOVED, MOVED, MOVED], ["10 slots moved from shard 1 to shard 2"]),
    ],
)
def test_events(changes: list[dict[str, object]], texts: list[str]) -> None:
    observer = Observer(1)
    observer.observe(STEADY, 0)
    assert [text for change in changes for _, text in observer.observe(replace(STEADY, **change), 0)] == texts


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"wanted": {1: {1, 2, 4}}}, "shard 1: moving the replica on node 3 to node 4"),
        ({"wanted": {1: {1, 2, 4}}, "down": {3}}, "shard 1: rebuilding the replica of node 3 on node 4"),
        ({"wanted": {1: {1, 2, 3, 4}}}, "shard 1: adding a replica on node 4"),
        ({"wanted": {1: {1}}}, "shard 1: removing the replica on nodes 2, 3"),
        ({"voters": {1: {1, 2, 4}}}, "shard 1 now has its voters on nodes 1, 2, 4"),
        ({"dead": {3}}, "node 3 counts as dead"),
    ],
)
def test_leaders_report_replica_moves(change: dict[str, object], text: str) -> None:
    steady = replace(STEADY, leaders={0: (1, 1), 1: (1, 1)}, wanted={1: {1, 2, 3}}, voters={1: {1, 2, 3}})
    for node, texts in ((1, [text]), (2, [])):
        observer = Observer(node)
        observer.observe(steady, 0)
        assert [found for _, found in observer.observe(replace(steady, **change), 0)] == texts


def test_what_a_starting_node_replays_is_no_event() -> None:
    observer, quiet = Observer(1), replace(STEADY, flushes={})
    past = replace(quiet, is_current=False, leaders={}, members=frozenset({1}), connected=frozenset(), **MOVED)
    assert [observer.observe(each, 0) for each in (past, quiet, quiet, quiet)] == [[]] * 4


def history(*records: Sample | Event) -> History:
    made = History()
    made.add(Report(states()[1], *([each for each in records if type(each) is kind] for kind in (Sample, Event))))
    return made


def test_charts_add_up_the_nodes() -> None:
    fast, slow = Sample(100, 98.0, 1.0, {10: 98}, 7, 1000), Sample(100, 2.0, 0.5, {20: 2}, 9, 3000)
    idle = changed(fast, at=110, commands_per_second=0.0, latencies={})
    histories = {1: history(fast, idle, changed(idle, at=115)), 2: history(slow, changed(idle, at=110))}
    shown = charts(histories, [1, 2], 0)
    assert shown["time"] == [100, 105, 110], "node 2 has yet to report the last interval"
    assert (shown["commands"], shown["retries"][0], shown["watermark_lag_ms"][0]) == ([100, None, 0], 1.5, 3)
    assert shown["memory_bytes"] == {1: [7, None, 7], 2: [9, None, 7]}
    assert 0.5 < shown["p50_ms"][0] < 1.1 and 500 < shown["p99_ms"][0] < 1100
    assert shown["p50_ms"][1:] == [None, None]
    assert charts(histories, [1], 112)["time"] == [110, 115]


def test_charts_are_partial_where_a_running_node_has_left_no_sample() -> None:
    beside = Sample(100, 1.0, 0.0, {10: 1}, 7, 0, peers=(2,))
    histories = {1: history(beside, changed(beside, at=105), changed(beside, at=110, peers=()))}
    assert charts(histories, [1], 0)["commands"] == [1, 1, 1]
    assert charts(histories, [1], 0)["missing"] == [[2], [2], []]
    histories[2] = history(changed(beside, commands_per_second=100.0, peers=(1,)))
    assert charts(histories, [1], 0)["commands"] == [101, 1, 1]
    assert charts(histories, [1], 0)["missing"] == [[], [2], []]


def test_history_is_bounded() -> None:
    samples = [Sample(at, 0, 0, {}, 0, 0) for at in range(0, 2 * HISTORY_SECONDS, 5)]
    elections = [Event(at, "election", str(at)) for at in range(1, 500)]
    kept = history(*samples, Event(0, "flush", "FLUSHALL"), *elections)
    kept.trim(2 * HISTORY_SECONDS - 1)
    assert (min(kept.samples), len(kept.events)) == (HISTORY_SECONDS, EVENTS_MAX + 1)
    texts = [event["text"] for event in recent_events({1: kept})]
    assert texts == [*(str(499 - number) for number in range(SHOWN_EVENTS_MAX)), "FLUSHALL"]


def test_an_event_that_several_nodes_observe_is_shown_once() -> None:
    histories = {
        1: history(Event(1, "link", "lost"), Event(3, "election", "won"), Event(5, "link", "lost")),
        2: history(Event(2, "link", "lost"), Event(90, "election", "won"), Event(99, "link", "lost")),
    }
    shown = [(event["time"], event["text"], event["nodes"]) for event in recent_events(histories)]
    assert shown == [(99, "lost", [2]), (5, "lost", [1]), (3, "won", [1, 2]), (1, "lost", [1, 2])]


def test_a_node_that_wakes_blames_no_peer_but_notices_a_real_death() -> None:
    observer, alone = Observer(1), replace(STEADY, connected=frozenset())
    observer.observe(STEADY, 0)
    assert [observer.observe(each, at) for each, at in ((alone, 20), (alone, 21), (STEADY, 22))] == [[], [], []]
    found = [text for at in range(23, 27) for _, text in observer.observe(alone, at)]
    assert found == [f"node {node} became unreachable" for node in sorted(STEADY.connected)] != []


def test_a_death_soon_after_a_short_absence_is_an_event_of_its_own() -> None:
    gone, back = "node 2 became unreachable", "node 2 became reachable"
    histories = {1: history(Event(8, "link", gone)), 3: history(Event(1, "link", gone), Event(2, "link", back))}
    assert [(event["time"], event["text"]) for event in recent_events(histories)] == [(8, gone), (2, back), (1, gone)]


@pytest.mark.parametrize(
    "busy, verdict, reason",
    [
        (
            {"scripts": {3: RunsScript("f", True, False, 7)}},
            "unavailable",
            "there are no replies from shard 2: node 3 has been running the function f for 7 s; "
            "FUNCTION KILL there ends it",
        ),
        (
            {"scripts": {5: RunsScript("ab", False, True, 6)}},
            "degraded",
            "node 5 has been running the script ab for 6 s; it has written, so SCRIPT KILL cannot end it",
        ),
        ({"working": {3}}, "degraded", "node 3 is busy with a long command"),
    ],
)
def test_a_busy_node_is_not_taken_for_one_behind_a_firewall(busy, verdict, reason):
    [[node]] = busy.values()
    reports = states("12345".replace(str(node), ""), "12345", replicas={5: {"is_live": True}})
    shown = overview(replace(LAYOUT, **busy), reports)
    assert (shown["verdict"], shown["reasons"]) == (verdict, [reason]) and "firewall" not in str(shown["advice"])
