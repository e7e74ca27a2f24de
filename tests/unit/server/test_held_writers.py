"""With cold values, writers wait for memory only while there is a prospect of some."""

from types import SimpleNamespace
from unittest.mock import MagicMock

from makoredis.cluster.state.cold_rows import ColdReads
from makoredis.data import paging
from makoredis.data.values import List
from makoredis.server.memory import cold_values
from makoredis.server.memory.cold_values import ColdValues

LIMIT = 12 << 20


def with_changed(value):
    """A follower that has applied a change after its checkpoint of the same entry, so the next one writes nothing."""
    node, conditions, checkpointer = MagicMock(), MagicMock(), MagicMock(has_more=False, saved_index=7)
    node.now.return_value, node.spaces.return_value, node.full_disk.refusal = 0.0, [], None
    node.keepers.cold_reads, node.keepers.checkpointers.return_value = ColdReads(), [checkpointer]
    node.keepers.count = lambda: checkpointer.request.call_count
    checkpointer.replica.is_volatile = False
    state = checkpointer.state()
    state.index, state.space.by_id = 7, [SimpleNamespace(stored=lambda key: value)]
    state.written.changed.return_value = {0: {b"key": None}}
    cold = ColdValues(node, conditions)
    cold._steps = lambda: iter([0, 0, 0])
    return cold, node, conditions


def test_sweeps_that_find_nothing_do_not_prolong_the_wait(monkeypatch):
    monkeypatch.setattr(cold_values, "perf_counter", (0.006 * number for number in range(10_000)).__next__)
    cold, node, conditions = with_changed(bytes(1 << 20))
    for turn in range(50):
        node.now.return_value = turn / 10
        cold.relieve(2 * LIMIT, LIMIT)
        assert turn > 20 or conditions.hold_writes.call_args.args == ("memory", True)
    assert conditions.hold_writes.call_args.args == ("memory", False)


def test_no_checkpoint_is_awaited_for_what_stays_in_memory_of_pages():
    value = List([b"element"] * 3000)
    while paging.page_out(value, lambda part: None, paging.TINY):
        continue
    cold, _, conditions = with_changed(value)
    for _ in range(5):
        cold.relieve(2 * LIMIT, LIMIT)
    assert cold.is_exhausted and conditions.hold_writes.call_args.args == ("memory", False)
