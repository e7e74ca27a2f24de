"""Many clients on few keys of several shards, under faults; and that broken rules of what they share show."""

from collections import Counter
from functools import partial
from typing import Any

import pytest

from makoredis.cluster.net.batch_messages import Result
from makoredis.data.access import Access
from makoredis.server.batching.batcher import Batcher
from makoredis.server.batching.execute import Execution
from makoredis.server.batching.leader import Answer, Leader
from makoredis.server.crossshard.delta_fetch import Borrowing
from makoredis.server.crossshard.group_commit import Bundles
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.request.in_flight import Requests
from makoredis.server.scripts.bounds import Bounds
from makoredis.txn.commit.coordinator import Coordinator, Verdict
from makoredis.txn.shard.history import History
from makoredis.txn.shard.locks import LockTable
from tests.sim.cluster.crowd import Tagged, Throng, World

SEEDS_MAX = 60
KINDS = (World, Throng, Tagged)
COVERAGE = {"borrowed": 100, "joined": 100, "parts beside locks": 10, "parts by shards": 10}
"""In the default run each of these has to happen more often."""


def with_several_shards(kind: type[World], seed: int) -> World:
    return kind(seed, 2 + seed % 3, size=3)


def test_histories_are_strictly_serializable(monkeypatch: pytest.MonkeyPatch) -> None:
    counts: Counter[str] = Counter()

    def counted(leader: Leader, participant: Any, batch: Any, group: Any, alone: Any, **kind: bool) -> None:
        counts["parts beside locks"] += bool(alone)
        counts["parts by shards"] += len(group) + len(alone) < sum(
            each.is_write == kind["is_write"] for each in batch.requests
        )
        run_group(leader, participant, batch, group, alone, **kind)

    run_group = Leader._run_group
    monkeypatch.setattr(Leader, "_run_group", counted)
    for seed in range(12):
        for kind in KINDS:
            world = with_several_shards(kind, seed)
            world.run()
            counts += world.counts()
    assert all(counts[name] > count for name, count in COVERAGE.items()), counts


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1000, 1300))
def test_much_more_of_it(seed: int) -> None:
    World(seed).run()
    Throng(seed).run()
    Tagged(seed).run()


def _nothing(*arguments: Any) -> None:
    """In place of a rule."""


def _apply_twice(
    borrowing: Borrowing, values: Any, shard: int, row: Any, since: Any, sound: Any = Borrowing._borrow
) -> Any:
    values.changes += [effect for ts, effect in since.changes if ts <= borrowing.known_ts(shard)]
    return sound(borrowing, values, shard, row, since)


def _inherit_all(table: LockTable, owner: Any, wanted: Any, holder: Any) -> bool:
    table._grant(table._claim(owner, wanted))
    return True


def _answer_at_once(bundles: Bundles, bundle: Any, results: Any, sound: Any = Bundles._combine) -> Any:
    effects = sound(bundles, bundle, results)
    if effects is not None:
        jobs, bundle.jobs = bundle.jobs, []
        for job in jobs:
            bundles._answer(job, Verdict.DONE, 0)
    return effects


def _answer_at_no_gate(answer: Answer, gate: Any) -> None:
    answer.release()


def _finish_unguarded(batcher: Batcher, outstanding: Any, result: Any, ts: int, sound: Any = Batcher._answered) -> None:
    sound(batcher, outstanding, result, ts)
    if not result.count:
        outstanding.session.watch_marks.clear()


def _is_in_the_shard(bounds: Bounds, name: Any) -> bool:
    return bounds.participant.space.slot_table.shard_of(name[1]) == bounds.participant.shard


def _is_stale_before(execution: Execution, request: Any) -> bool:
    return not execution.participant.watches_hold(request.watches)


def _retry_under_a_new_id(requests: Any, outstanding: Any, sound: Any = Requests.send) -> None:
    if outstanding.request is not None and outstanding.attempt:
        requests.clients.defer(partial(requests.resolve, outstanding, Result(b"", 0, []), 0))
    else:
        sound(requests, outstanding)


MUTATIONS = {
    "keep-borrowed-changes": (Scratch, "close", _nothing),
    "miss-changes": (History, "note", _nothing),
    "apply-changes-twice": (Borrowing, "_borrow", _apply_twice),
    "inherit-others-locks": (LockTable, "try_inherit", _inherit_all),
    "run-without-locks": (Coordinator, "lacking", lambda *arguments: []),
    "answer-bundle-early": (Bundles, "_combine", _answer_at_once),
}
OF_SERIES = {
    "answer-part-early": (Answer, "wait_at", _answer_at_no_gate),
    "series-past-locks": (LockTable, "blocked_keys", lambda *arguments, **kinds: []),
    "forget-void-part": (Answer, "turn_away", _nothing),
}
OF_BATCHES = {
    "keep-declined-effects": (Access, "rollback_to", _nothing),
    "watch-past-the-series": (Execution, "_is_stale", _is_stale_before),
    "forget-watches-when-handed-back": (Batcher, "_answered", _finish_unguarded),
    "unnamed-keys-past-locks": (Bounds, "_is_here", _is_in_the_shard),
    "hand-back-unasked": (Requests, "send", _retry_under_a_new_id),
}
FIRST_SEEDS = {
    "inherit-others-locks": 3,
    "run-without-locks": 3,
    "answer-part-early": 2,
    "series-past-locks": 2,
    "forget-void-part": 10,
    "watch-past-the-series": 6,
    "forget-watches-when-handed-back": 10,
    "unnamed-keys-past-locks": 7,
    "hand-back-unasked": 23,
}
"""Seeds that catch a mutation, where 0 does not. They only save time; `pytest -s` prints the present ones."""


@pytest.mark.parametrize("name", [*MUTATIONS, *OF_SERIES, *OF_BATCHES])
def test_a_broken_rule_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*(MUTATIONS | OF_SERIES | OF_BATCHES)[name])
    kind = Tagged if name in OF_BATCHES else Throng if name in OF_SERIES else World
    first = FIRST_SEEDS.get(name, 0)
    with pytest.raises(AssertionError) as found:
        for seed in (*range(first, SEEDS_MAX), *range(first)):
            with_several_shards(kind, seed).run()
    print(f"{name}, seed {seed}: {str(found.value)[:100]}")
