"""Requests share borrowed values, group commits and batches. Each story passes, and fails when its rule is broken."""

from typing import Any

import pytest

from makoredis.data.access import Access
from makoredis.server.crossshard.at_shards import Division
from makoredis.server.crossshard.delta_fetch import Borrowing
from makoredis.server.crossshard.scheduler import Scheduler
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.execute.bounds import Bounds
from makoredis.server.execute.leader import Batch
from makoredis.server.execute.watching import Watching
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.router import Router
from makoredis.txn.coordinator.attempt import Verdict
from makoredis.txn.shard.history import History
from makoredis.txn.shard.locks import LockTable
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies, requests

COUNT_UNNAMED = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])"


def last_replies(world, clients, count=1, milliseconds=5000):
    world.until(lambda: all(len(replies(each)) == count for each in clients), milliseconds)
    return [replies(each)[-1] for each in clients]


def stop_logging(world, shard):
    world.node(shard).group(shard).propose = lambda: False


def borrow_a_list_that_changes(world):
    length = world.ask(3, ["RPUSH", "a", *map(str, range(300))])
    world.run(2500)
    for delay_ms in (0, 0, 200):
        world.slow[1, 3] = delay_ms * MS  # the replica advances while the request for the changes is under way
        world.ask(3, "RPUSH a own")
        length += 2
        assert world.ask(1, "MULTI", "EVAL return(0) 0", "INCR b", "RPUSH a lent", "EXEC")[-1] == length, "wrong length"
    assert world.info(1, "large_values_borrowed")


def commit_a_group(world):
    clients = [world.send(1, "MULTI", f"RPUSH a {number}", f"RPUSH c {number}", "EXEC") for number in range(4)]
    last_replies(world, clients, 4)
    assert world.ask(1, "LRANGE a 0 -1") == world.ask(1, "LRANGE c 0 -1"), "different orders"


def commit_a_group_that_is_not_logged(world):
    stop_logging(world, 2)
    clients = [world.send(1, ["EVAL", COUNT_UNNAMED, "2", "a", "c", "c"]) for _ in range(4)]
    world.run(100)
    assert not any(map(replies, clients)), "early reply"


def run_a_batch_on_a_write_that_is_lost(world):
    stop_logging(world, 2)
    world.send(3, "MULTI", "INCR a", "INCR c", "EXEC")
    world.run(20)
    clients = [world.send(3, "INCR a") for _ in range(2)]
    world.run(20)
    assert not any(map(replies, clients)), "early reply"
    world.node(2).crash()
    world.until(lambda: world.participant(3).voided_count)
    world.run(500)
    assert all(map(replies, clients)), "no reply"


def write_beside_a_lock(world):
    world.slow[3, 1] = 20 * MS
    locker = world.send(1, ["EVAL", COUNT_UNNAMED, "2", "c", "a", "a"])
    world.until(lambda: len(world.participant(3).locks))
    others = [world.send(3, each) for each in ("INCR a", ["EVAL", COUNT_UNNAMED, "1", "{a}free", "a"])]
    assert sorted(last_replies(world, [locker, *others])) == [1, 2, 3], "lost update"


def decline_a_script_of_a_batch(world):
    sent = ("INCR {a}1", ["EVAL", COUNT_UNNAMED, "1", "a", "c"], "INCR {a}2")
    last_replies(world, [world.send(1, each) for each in sent])
    assert world.ask(1, "GET a") == "1", "ran twice"


def watch_in_one_batch(world):
    clients = [world.send(1, "WATCH a") for _ in range(2)]
    last_replies(world, clients)
    for each in clients:
        each.say(*requests("MULTI / INCR a / EXEC"))
    assert last_replies(world, clients, 4) == [[1], None], "missed write"


def watch_in_a_block_that_starts_again(world):
    watcher = world.send(1, "WATCH a")
    last_replies(world, [watcher])
    world.slow[3, 1] = 50 * MS
    watcher.say([b"MULTI"], [b"EVAL", COUNT_UNNAMED.encode(), b"1", b"a", b"c"], [b"EXEC"])
    world.run(10)
    assert world.ask(3, "INCR a") == 1
    assert last_replies(world, [watcher], 4) == [None], "missed write"


def lose_a_reply_with_its_leader(world):
    world.cut((3, 1), is_noticed=False)
    world.slow[2, 1] = 5 * MS
    client = world.send(1, "INCR a")
    world.run(30)
    world.node(3).crash()
    last_replies(world, [client])
    assert world.ask(1, "GET a") == "1", "ran twice"


def _nothing(*arguments: Any) -> None:
    """In place of a rule."""


def _apply_twice(
    borrowing: Borrowing, values: Any, shard: int, row: Any, since: Any, sound: Any = Borrowing._borrow
) -> Any:
    values.changes += [effect for ts, effect in since.changes if ts <= borrowing.known_ts(shard)]
    return sound(borrowing, values, shard, row, since)


def _answer_at_once(scheduler: Scheduler, group: Any, results: Any, sound: Any = Scheduler._combine) -> Any:
    """A group that is not shared keeps its member, because the coordinator may retry it and combine it again."""
    effects = sound(scheduler, group, results)
    if effects is not None and group.is_shared:
        if not group.is_fetched:
            scheduler._divisions.pop(group).answer()
        members, group.members = group.members, []
        for member in members:
            member.ts = scheduler.coordinator.combined_ts()
            scheduler._end(member, Verdict.DONE)
    return effects


def _answer_at_no_gate(batch: Batch, gate: Any, ts: int, sound: Any = Batch.wait_at) -> None:
    sound(batch, None, ts)


def _start_again_unguarded(router: Router, session: Any, sound: Any = Router._start_again) -> None:
    session.request.set_watches([])
    sound(router, session)


def _run_in_another_order(division: Division, group: Any, sound: Any = Division.__init__, **options: Any) -> None:
    """One shard runs the members backwards, and its replies are handed out as if it had not."""
    sound(division, group, **options)
    share = division._shares[min(division._shares)]
    share.routes.reverse()
    share.commands.reverse()


def _is_in_the_shard(bounds: Bounds, name: Any) -> bool:
    return bounds.participant.space.slot_table.shard_of(name[1]) == bounds.participant.shard


def _retry_under_a_new_id(requests: Any, session: Any, shard: int, sound: Any = Requests.queue) -> None:
    if session.request.attempt and session.request.part is None:
        session.request.set_result(b"", 0, [], 0)
        requests.end(session)
    else:
        sound(requests, session, shard)


MUTATIONS = {
    "keep-borrowed-changes": (Scratch, "close", _nothing, borrow_a_list_that_changes, "wrong length"),
    "miss-changes": (History, "note", _nothing, borrow_a_list_that_changes, "wrong length"),
    "apply-changes-twice": (Borrowing, "_borrow", _apply_twice, borrow_a_list_that_changes, "wrong length"),
    "shards-disagree-on-order": (Division, "__init__", _run_in_another_order, commit_a_group, "different orders"),
    "answer-bundle-early": (Scheduler, "_combine", _answer_at_once, commit_a_group_that_is_not_logged, "early reply"),
    "answer-part-early": (Batch, "wait_at", _answer_at_no_gate, run_a_batch_on_a_write_that_is_lost, "early reply"),
    "forget-void-part": (Batch, "turn_away", _nothing, run_a_batch_on_a_write_that_is_lost, "no reply"),
    "series-past-locks": (LockTable, "blocked_keys", lambda *_, **kinds: [], write_beside_a_lock, "lost update"),
    "unnamed-keys-past-locks": (Bounds, "_is_here", _is_in_the_shard, write_beside_a_lock, "lost update"),
    "keep-declined-effects": (Access, "rollback_to", _nothing, decline_a_script_of_a_batch, "ran twice"),
    "watch-past-the-series": (Watching, "_changed", lambda *_: [], watch_in_one_batch, "missed write"),
    "forget-watches-when-handed-back": (
        *(Router, "_start_again", _start_again_unguarded),
        *(watch_in_a_block_that_starts_again, "missed write"),
    ),
    "hand-back-unasked": (Requests, "queue", _retry_under_a_new_id, lose_a_reply_with_its_leader, "ran twice"),
}
"""Each mutation has an attribute and its substitute, a story, and the problem that the story reports."""


@pytest.mark.parametrize("story", [*dict.fromkeys(each[3] for each in MUTATIONS.values())])
def test_a_story_passes(story):
    story(SpreadWorld())


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_broken_rule_is_noticed(name, monkeypatch):
    *mutation, story, problem = MUTATIONS[name]
    monkeypatch.setattr(*mutation)
    world = SpreadWorld()
    with pytest.raises(AssertionError, match=problem) as found:
        story(world)
    for process in world.up():
        process.error = found.value  # a broken rule may also have broken the count of memory, so there is no recount
