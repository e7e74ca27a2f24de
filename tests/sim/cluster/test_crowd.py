"""Many clients on few keys of several shards, under faults; and that broken rules of what they share show."""

from collections import Counter
from functools import partial
from typing import Any

import pytest

from makoredis.data.access import Access
from makoredis.server.shards import batches, served_series
from makoredis.server.shards.borrowing import Borrowing
from makoredis.server.shards.bundles import Bundles
from makoredis.server.shards.mixed import MixedSeries
from makoredis.server.shards.requests import Requests
from makoredis.server.shards.scratch import Scratch
from makoredis.server.shards.scripts import Bounds
from makoredis.server.shards.series_parts import Parts, parts_of
from makoredis.txn.coordinator import Coordinator, Verdict
from makoredis.txn.history import History
from makoredis.txn.locks import LockTable
from makoredis.txn.output import Reply
from tests.sim.cluster.crowd import Tagged, Throng, World

SEEDS_MAX = 60


def test_histories_are_strictly_serializable(monkeypatch: pytest.MonkeyPatch) -> None:
    counts: Counter[str] = Counter()

    def counted(*arguments: Any, is_exclusive: bool) -> Parts | None:
        parts = parts_of(*arguments, is_exclusive=is_exclusive)
        if parts is not None:
            counts["parts beside locks"] += bool(parts.locked and parts.free)
            counts["parts by shards"] += len(parts.free) > 1
        return parts

    monkeypatch.setattr(served_series, "parts_of", counted)
    monkeypatch.setattr(batches, "parts_of", counted)
    for kind, seeds in ((World, 12), (Throng, 6), (Tagged, 6)):
        for seed in range(seeds):
            world = kind(seed)
            world.run()
            counts += world.counts()
    assert counts["borrowed"] > 100 and counts["joined"] > 100, "what this is about has taken place"
    assert counts["parts beside locks"] > 10 and counts["parts by shards"] > 10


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
        members, bundle.members = bundle.members, []
        for member in members:
            bundles._answer(member, Verdict.DONE, 0)
    return effects


def _answer_part_at_once(answer: served_series.AnswerElsewhere, gate: Any) -> None:
    if answer.answer.sessions or gate is None or gate.is_open:
        answer.release()
    else:
        gate.waiters.append(answer)


def _hand_back_unguarded(mixed: MixedSeries, session: Any, requests: Any, sound: Any = MixedSeries.hand_back) -> None:
    sound(mixed, session, requests)
    session.watch_marks.clear()


def _is_in_the_shard(bounds: Bounds, name: Any) -> bool:
    return bounds.router.direct.has_all(bounds.participant, [name[1]])


def _hand_back_unasked(requests: Any, session: Any, held: Any, shard: int, sound: Any = Requests.ask_batch) -> None:
    if held.requests[0].commands[0][0] in (b"MULTI", b"EVAL"):
        requests.server.reactor.defer(partial(requests._batch_answered, session, held, Reply(None, b"", 0)))
    else:
        sound(requests, session, held, shard)


MUTATIONS = {
    "keep-borrowed-changes": (Scratch, "close", _nothing),
    "miss-changes": (History, "note", _nothing),
    "apply-changes-twice": (Borrowing, "_borrow", _apply_twice),
    "inherit-others-locks": (LockTable, "try_inherit", _inherit_all),
    "run-without-locks": (Coordinator, "lacking", lambda *arguments: []),
    "answer-bundle-early": (Bundles, "_combine", _answer_at_once),
}
OF_SERIES = {
    "answer-part-early": (served_series.AnswerElsewhere, "wait_at", _answer_part_at_once),
    "series-past-locks": (LockTable, "blocked_keys", lambda *arguments, **kinds: []),
    "forget-void-part": (served_series.AnswerElsewhere, "turn_away", _nothing),
}
OF_BATCHES = {
    "keep-declined-effects": (Access, "rollback_to", _nothing),
    "watch-past-the-series": (batches.Done, "has_written", lambda *arguments: False),
    "forget-watches-when-handed-back": (MixedSeries, "hand_back", _hand_back_unguarded),
    "unnamed-keys-past-locks": (Bounds, "_is_here", _is_in_the_shard),
    "hand-back-unasked": (Requests, "ask_batch", _hand_back_unasked),
}


@pytest.mark.parametrize("name", [*MUTATIONS, *OF_SERIES, *OF_BATCHES])
def test_a_broken_rule_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*(MUTATIONS | OF_SERIES | OF_BATCHES)[name])
    kind = Tagged if name in OF_BATCHES else Throng if name in OF_SERIES else World
    with pytest.raises(AssertionError) as found:
        for seed in range(SEEDS_MAX):
            kind(seed).run()
    print(f"{name}, seed {seed}: {str(found.value)[:100]}")
