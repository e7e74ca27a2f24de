"""When a reclaim runs, on a stand-in for a node whose store holds 100 MB of deleted data."""

from unittest.mock import MagicMock

import pytest

from makoredis.server.memory.reclaimer import BUSY_COMMANDS, HORIZON_SECONDS, Reclaimer
from tests.cluster.processes import wait_for


class Wasteful:
    def __init__(self, folder):
        self.now = 0.0
        self.commands = 2 * BUSY_COMMANDS
        server = MagicMock()
        server.rates.per_second = lambda: (self.commands, 0, 0)
        server.eviction.limit = 0
        server.eviction.disk.is_tight = False
        server.eviction.version.return_value = server.eviction.unpacked_bytes.return_value = 0
        server.eviction.cold.is_on, server.eviction.cold.counts.return_value = False, (0, 0, 0)
        node = server.node
        node.now = lambda: self.now
        node.store.directory.database_path = folder
        node.full_disk.refusal = None
        node.disk.submitted_bytes = node.store.space.spare_share.return_value = 0
        node.store.disk_bytes.return_value = (100 << 20, 0)
        self.keepers = node.keepers
        self.keepers.is_busy.return_value = True  # a checkpoint that does not end
        self.keepers.lacks_room.return_value = self.keepers.drop_write_history.return_value = False
        self.reclaimer = Reclaimer(node, server.clock, server.eviction, server.rates)

    def run(self, seconds):
        for _ in range(round(10 * seconds)):
            self.now += 0.1
            self.reclaimer.tick()

    def has_begun(self):
        return self.keepers.request.called


@pytest.fixture
def node(tmp_path):
    """Its clients have kept it busy, and the reclaim has waited."""
    node = Wasteful(tmp_path)
    node.run(HORIZON_SECONDS // 2)
    assert not node.has_begun()
    return node


def test_it_begins_when_the_clients_pause(node):
    node.commands = BUSY_COMMANDS // 2
    node.run(2)
    assert node.has_begun()


def test_it_does_not_wait_for_ever(node):
    node.run(HORIZON_SECONDS)
    assert node.has_begun()


def test_a_purge_does_not_wait(node):
    node.reclaimer.request()
    node.run(2)
    assert node.has_begun()


def test_the_next_stage_waits_when_the_clients_return(node):
    node.commands = 0
    node.run(2)
    node.commands = 2 * BUSY_COMMANDS
    node.keepers.is_busy.return_value = False
    node.run(5)
    assert node.has_begun() and not node.keepers.release_history.called
    node.keepers.release_history.side_effect = InterruptedError  # the stages after it need a store
    node.commands = 0
    with pytest.raises(InterruptedError):
        node.run(1)


@pytest.mark.parametrize("is_open", [True, False], ids=["open", "just closed"])
@pytest.mark.parametrize(("left_mb", "is_tight", "compactions"), [(1, False, 0), (100, False, 1), (1, True, 1)])
def test_tables_that_a_view_has_kept_need_no_compaction(node, is_open, left_mb, is_tight, compactions):
    """LevelDB deletes them at the first flush after the view has closed."""
    reclaimer, store = node.reclaimer, node.reclaimer.node.store

    def flush():
        if not store.engine.has_views():
            store.disk_bytes.return_value = (left_mb << 20, 0)

    store.engine.flush, store.engine.has_views.return_value = flush, is_open
    reclaimer.node.jobs.start = lambda name, steps: list(steps)
    reclaimer.node.disk.submit = lambda ops, token: token.then()
    reclaimer.eviction.disk.is_tight, node.commands = is_tight, 0
    node.run(2)
    node.keepers.is_busy.return_value = False
    if is_open:
        wait_for(lambda: node.run(1) or store.engine.has_views.call_count > 20, "it waits for the view")
        store.engine.has_views.return_value = False
    wait_for(lambda: node.run(0.1) or not reclaimer.is_running, "the reclaim ends")
    assert store.compact.call_count == compactions and node.keepers.request.call_count == 1
