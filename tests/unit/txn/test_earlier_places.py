"""A transaction that runs late at its place depends on none that has passed it."""

import pytest

from makoredis.txn.shard import participant
from tests.golden.order.shards import Story
from tests.sim.txn.workload import parts_of


@pytest.mark.parametrize("unnamed", [b"1:x", b"1:free"], ids=["denied a key", "shares a key with a later reader"])
def test_a_script_at_its_place_depends_on_no_later_transaction(unnamed, monkeypatch):
    monkeypatch.setattr(participant, "RERUNS_MAX", 0)  # as with synchronous execution
    story = Story()
    for command in ("shards 2", "hold 1 1 Commit", "begin 1 queued +1:a +2:b"):
        story.run(command)

    def script(access):
        access.unnamed = {(0, unnamed)}
        return b"[]"

    leader = story.leaders[1]
    leader.submit(2, parts_of([["r", "1:a", None], ["r", "1:d", None]], {})[1], program=script)
    for command in ("begin 3 independent +1:x +2:y", *["single 4 1:d 1:x"] * (unnamed != b"1:x"), "release 1 1 Commit"):
        story.run(command)
    items = leader.pending.items
    assert (0, unnamed) in items[-1].reads() and items[-1].record.ts < items[-3].record.ts
    assert all(max(item.vector.values(), default=0) <= item.record.ts for item in items)
