"""Adding and removing shards in simulation, and that each rule of docs/adr/0083 shows when it is broken."""

from collections.abc import Callable
from typing import Any

import pytest

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.hosting.driver import Hosting
from makoredis.cluster.net.messages import ShardSetNews
from makoredis.cluster.topology.shard_set import first_set, grown
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.types import Configuration
from makoredis.txn.follower import Snapshot
from makoredis.txn.shard.locks import elsewhere
from makoredis.txn.shard.order import key_names
from makoredis.txn.shard.participant import Participant
from makoredis.txn.watermark.tracker import Knowledge
from resp.replies import OK
from tests.sim.cluster.resizing import ACCOUNTS, COUNTERS, ResizingWorld, Violation, check
from tests.sim.cluster.world import Client

KEY_COUNT = len(ACCOUNTS) + len(COUNTERS)
Scenario = Callable[[ResizingWorld], None]
DEPLOYMENTS = pytest.mark.parametrize(
    "settings", [{"size": 1, "shards": 1}, {"size": 3, "shards": 1}], ids=["standalone", "cluster"]
)


@pytest.mark.sample(1)
@DEPLOYMENTS
def test_without_faults_no_client_gets_an_error(settings: dict[str, int]) -> None:
    """Both begin with one shard."""
    world = ResizingWorld(0, **settings)
    world.add_clients()
    for new in (2, 3):
        change(world, world.node(1), b"ADDSHARD", b"%d" % new)
        change(world, world.node(1), b"MOVE", b"SLOTS", b"4000", b"12000", b"TO", b"%d" % new)
        change(world, world.node(1), b"REMOVESHARD", b"%d" % (new - 1))
    world.finish()
    assert min(world.counts[name] for name in ("added", "removed", "writes", "reads", "snapshots")) >= 2


def nodes(world: ResizingWorld) -> tuple[Any, Any]:
    """A node to give commands to, and one that leads nothing."""
    world.ask(world.leader(0), [b"MAKO", b"TRANSFER", b"1"])
    world.go_on(1000)
    assert world.ask(world.leader(0), [b"MAKO", b"DRAIN", b"3"]) == OK
    world.go_on(1000)
    return world.processes[NodeId(1)], world.processes[NodeId(3)]


def change(world: ResizingWorld, asked: Any, *words: bytes) -> None:
    """Gives a MAKO command, and waits until the shard set is steady."""
    assert world.ask(asked, [b"MAKO", *words]) == OK
    for _ in range(40):
        world.go_on(500)
        if not world.known(asked).is_changing:
            return
    raise Violation(f"the change does not end: {world.known(asked)}")


def leave_behind_a_new_shard(world: ResizingWorld) -> Any:
    """Returns a node that follows the old shards' logs, and does not know the shard to which half the slots went."""
    asked, late = nodes(world)
    late.node.store.is_open = False
    late.node.shards.snapshot.patience_seconds = 1000  # its replicas stay at the snapshot
    change(world, asked, b"ADDSHARD", b"3")
    change(world, asked, b"MOVE", b"SLOTS", b"4000", b"12000", b"TO", b"3")
    world.go_on(2500)
    assert world.known(late).shards == [1, 2] and asked.node.shards.snapshot.local[3].space.by_id[0].size
    return late


def count_keys_with_an_old_set(world: ResizingWorld) -> None:
    late = leave_behind_a_new_shard(world)
    client = Client(late)
    client.say([b"DBSIZE"])
    world.go_on(1000)
    late.node.store.is_open = True
    world.go_on(1000)
    check(client.replies == b":%d\r\n" % KEY_COUNT, f"DBSIZE is {client.replies!r}")


def read_a_snapshot_with_an_old_set(world: ResizingWorld) -> None:
    size = world.ask(leave_behind_a_new_shard(world), [b"READONLY"], [b"DBSIZE"], milliseconds=100)
    check(size == KEY_COUNT, f"DBSIZE is {size}")


def hear_of_a_removal_before_its_migrations(world: ResizingWorld) -> Any:
    """Returns a node that is cut off, and knows that shard 2 is gone but not what has become of its keys."""
    asked, late = nodes(world)
    world.isolate(late)
    change(world, asked, b"REMOVESHARD", b"2")
    late.node.shards.set_news[asked.id] = ShardSetNews(world.known(asked))
    world.go_on(100)
    assert list(late.node.shards.replicas) == [1]
    return late


def read_a_snapshot_from_before_a_removal(world: ResizingWorld) -> None:
    client = Client(hear_of_a_removal_before_its_migrations(world))
    client.say([b"READONLY"], [b"DBSIZE"])
    world.go_on(100)
    world.heal()
    world.go_on(3000)
    check(client.replies == b"+OK\r\n:%d\r\n" % KEY_COUNT, f"DBSIZE is {client.replies!r}")


def lose_the_coordinator_of_a_transaction_on_a_removed_shard(world: ResizingWorld) -> None:
    """Shard 1 prepares it, and then asks shard 2 about it."""
    asked, late = nodes(world)
    late.node.store.is_open = False
    late.node.shards.slots.follow = lambda shard, space: None
    change(world, asked, b"REMOVESHARD", b"2")
    late.node.shards.coordinator.suspect = lambda silent: None
    late.node.shards.coordinator.liveness.silent = frozenset()
    Client(late).say([b"MSET", *(word for key in COUNTERS for word in (key, b"lost"))])
    prepared = asked.node.shards.replicas[1].participant.prepared
    for _ in range(100):
        if not prepared:
            world.run(1)
    assert prepared
    term = asked.group(1).term
    late.crash()
    values = world.ask(asked, [b"MGET", *COUNTERS], milliseconds=3000)
    check(values == [b"0"] * len(COUNTERS), f"the keys are {values}")
    check(asked.group(1).term == term, "the transaction was in doubt until the epoch ended")


def replay_an_old_set_to_a_node_that_has_not_caught_up(world: ResizingWorld) -> None:
    """By that set it is the only founder of a shard, as a repaired node may read in the metadata group's log."""
    _, late = nodes(world)
    late.crash()
    world.isolate(late)
    late.start()
    old = grown(first_set(2, version=1), 3, Configuration(voters=(late.id,)))
    late.node.shards.set_news[NodeId(1)] = ShardSetNews(old)
    world.go_on(2000)
    check(not late.node.shards.replicas[ShardId(3)].is_leader, "it has founded the shard")


def _is_whole_without_floor(snapshot: Snapshot) -> bool:
    return snapshot.ts > 0 and all(snapshot.ts >= each.rows_ts for each in snapshot.local.values())


MUTATIONS: dict[str, tuple[Scenario, type, str, object]] = {
    "prepare-for-any-set": (
        count_keys_with_an_old_set,
        Participant,
        "misrouted",
        lambda self, sent: elsewhere(self.space, self.shard, sent.part.names or key_names(sent.part.locks)),
    ),
    "watermark-of-old-set": (read_a_snapshot_with_an_old_set, Knowledge, "is_outdated", False),
    "snapshot-below-floor": (
        read_a_snapshot_from_before_a_removal,
        Snapshot,
        "is_whole",
        property(_is_whole_without_floor),
    ),
    "silent-tombstone": (
        lose_the_coordinator_of_a_transaction_on_a_removed_shard,
        Shards,
        "_answer_for_removed",
        lambda self, shard, message: None,
    ),
    "found-from-old-set": (
        replay_an_old_set_to_a_node_that_has_not_caught_up,
        Hosting,
        "_is_founder",
        lambda self, known, shard: shard in known.founding,
    ),
}


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_rule_holds_and_shows_when_it_is_broken(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario, owner, attribute, broken = MUTATIONS[name]
    scenario(ResizingWorld(1))
    monkeypatch.setattr(owner, attribute, broken)
    with pytest.raises(Violation):
        scenario(ResizingWorld(1))


def test_requests_for_a_shard_that_was_removed_meanwhile() -> None:
    """Their node was cut off, so no leader has seen them: they go where the keys are now."""
    world = ResizingWorld(1)
    asked, late = nodes(world)
    key = next(key for key in COUNTERS if late.node.shards.slots.shard_of(key) == 2)
    world.isolate(late)
    world.go_on(100)
    clients = [Client(late) for _ in range(3)]
    clients[0].say([b"INCR", key])
    clients[1].say([b"STRLEN", key])
    clients[2].say([b"MSET", *(word for key in ACCOUNTS for word in (key, b"1"))])
    change(world, asked, b"REMOVESHARD", b"2")
    world.heal()
    world.go_on(3000)
    assert [client.replies for client in clients] == [b":1\r\n", b":1\r\n", b"+OK\r\n"]
    assert world.ask(asked, [b"MGET", key, *ACCOUNTS]) == [b"1"] * (1 + len(ACCOUNTS))


def test_a_subscriber_misses_no_change_or_is_closed() -> None:
    world = ResizingWorld(1)
    asked, late = nodes(world)
    healthy, cut_off = Client(asked), Client(late)
    for process in world.processes.values():
        assert world.ask(process, [b"CONFIG", b"SET", b"notify-keyspace-events", b"E$"]) == OK
    for client in (healthy, cut_off):
        client.say([b"SUBSCRIBE", b"__keyevent@0__:incrby"])
    world.go_on(200)
    world.isolate(late)
    for words in ([b"REMOVESHARD", b"2"], [b"ADDSHARD", b"3"], [b"MOVE", b"SLOTS", b"0", b"9000", b"TO", b"3"]):
        change(world, asked, *words)
        world.ask(asked, *([b"INCR", key] for key in COUNTERS))
    world.go_on(500)
    assert healthy.session.closed_reason is None and all(healthy.replies.count(key) == 3 for key in COUNTERS)
    assert cut_off.session.closed_reason is None
    late.node.shards.set_news[asked.id] = ShardSetNews(world.known(asked))
    world.go_on(100)
    assert cut_off.session.closed_reason is not None


def test_a_write_whose_answer_was_lost_with_its_shard_is_not_repeated() -> None:
    world = ResizingWorld(1)
    asked, late = nodes(world)
    key = next(key for key in COUNTERS if late.node.shards.slots.shard_of(key) == 2)
    leader: Any = world.processes[late.node.shards.leaders.of(2)[0]]
    client = Client(late)
    client.say([b"INCR", key])
    while leader.node.shards.snapshot.local[2].space.by_id[0].get(key) == b"0":
        world.clock.run_next()
    world.isolate(late)
    change(world, asked, b"REMOVESHARD", b"2")
    world.heal()
    world.go_on(3000)
    assert client.replies.startswith(b"-UNKNOWN") and world.ask(asked, [b"GET", key]) == b"1"


def test_a_node_that_dies_while_it_deletes_rows_finishes_after_its_restart() -> None:
    world = ResizingWorld(1)
    asked, late = nodes(world)
    late.node.resizer._replicas._job.cancel()
    change(world, asked, b"REMOVESHARD", b"2")
    world.go_on(500)
    assert {key[:1] for key in late.rows.by_key if key[1:5] == b"\0\0\0\2"} & {b"l", b"m"} == {b"l"}
    late.crash()
    late.start()
    world.finish()


def test_a_standalone_node_that_has_grown_takes_module_types_after_a_restart() -> None:
    """Its log ends with a configuration that it does not know to be committed when it loads."""
    world = ResizingWorld(1, size=1, shards=1)
    process = world.node(1)
    change(world, process, b"ADDSHARD", b"2")
    process.crash()
    process.start()
    assert world.ask(process, [b"JSON.SET", b"document", b"$", b"1"]) == OK
