"""With cold values, writers wait for memory only while there is a prospect of some."""

from unittest.mock import MagicMock

from makoredis.cluster.stored.cold_rows import ColdReads
from makoredis.data import paging
from makoredis.data.keyspace import Database
from makoredis.data.values import List
from makoredis.server.memory import cold_values
from makoredis.server.memory.cold_values import ColdValues
from makoredis.server.memory.policy import Counts, decide

LIMIT = 12 << 20


def test_sweeps_that_find_nothing_do_not_prolong_the_wait(monkeypatch):
    """A follower has applied a change after its checkpoint of the same entry, so the next one writes nothing."""
    monkeypatch.setattr(cold_values, "monotonic", (0.006 * number for number in range(10_000)).__next__)
    node, conditions, checkpointer = MagicMock(), MagicMock(), MagicMock(has_more=False, is_running=False)
    node.now.return_value, node.full_disk.refusal = 0.0, None
    node.keepers.cold_reads, node.keepers.checkpointers.return_value = ColdReads(), [checkpointer]
    node.keepers.count = lambda: checkpointer.request.call_count
    checkpointer.replica.is_volatile = False
    cold = ColdValues(node, conditions)
    cold.configure("yes", LIMIT)
    cold._steps = lambda: iter([0, 0, 0])
    for turn in range(50):
        node.now.return_value = turn / 10
        cold.relieve(LIMIT, holds_writes=True)
        assert turn > 20 or conditions.hold_writes.call_args.args == ("memory", True)
    assert checkpointer.request.call_count > 2 and conditions.hold_writes.call_args.args == ("memory", False)


def test_no_checkpoint_is_awaited_for_what_stays_in_memory_of_pages():
    database, value = Database(0), List([b"element".ljust(54)] * 9000)
    database.put(b"key", value)
    assert decide(Counts(*database.counts(), buffers=LIMIT), LIMIT, 0, can_evict=False).holds_writes
    database.will_page(b"key")
    while paging.page_out(value, lambda part: None, paging.TINY):
        continue
    assert not decide(Counts(*database.counts(), buffers=LIMIT), LIMIT, 0, can_evict=False).holds_writes
