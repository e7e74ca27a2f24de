"""Each rule by which a restart skips a logged effect is needed (protocol.md, "Effects that are skipped").

Every story writes while a checkpoint captures its rows. `RestartChecker` then compares a restart with memory.
The mutations run without blocks, whose rules have theirs in tests/unit/cluster/test_block_rules.py.
"""

import pytest

from makoredis.cluster.checkpoints.capture import Capture
from makoredis.cluster.checkpoints.row_capture import RowCapture
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.data import sizes
from makoredis.data.stored_ids import StoredIds
from makoredis.storage.state import TOMBSTONE
from makoredis.txn.replica import replica, rows
from makoredis.txn.replica.journal import Journals
from makoredis.txn.replica.write_times import WriteTimes
from tests.sim.cluster.restarts import RestartChecker
from tests.sim.cluster.world import World
from tests.unit.cluster.world import write_no_blocks

LARGE = ["RPUSH", "large", *map(str, range(400))]


def fail(effect, space, error):
    raise AssertionError(f"a restart would load other data: {effect} does not fit") from error


class Story(World):
    """The leader's checkpoints begin on request, and capture no row until `finish`."""

    def __init__(self, monkeypatch, has_blocks):
        self.is_held, steps = False, RowCapture.steps

        def held_steps(capture, *arguments):
            while self.is_held:
                self.clock.now += 100  # a turn's time for jobs ends
                yield
            yield from steps(capture, *arguments)

        monkeypatch.setattr(RowCapture, "steps", held_steps)
        monkeypatch.setattr(replica, "mark_failed", fail)
        monkeypatch.setattr(sizes, "LARGE_LENGTH", 100)
        if not has_blocks:
            write_no_blocks(monkeypatch)
        super().__init__(shards=1)
        self.process = self.leader()
        self.checkpointer = self.process.node.keepers.of[1].checkpointer
        self.do("RPUSH list first", LARGE)
        self.checkpoint()

    def do(self, *requests):
        for request in requests:
            self.ask(self.process.id, request)

    def begin(self):
        self.is_held = True
        self.checkpointer.request()
        self.until(lambda: self.checkpointer.is_running)

    def finish(self):
        self.is_held = False
        self.until(lambda: not self.checkpointer.is_running)
        self.run(100)
        checker = RestartChecker(self.process)
        checker.look()
        assert checker.count == 1, "the checkpoint was not compared"

    def checkpoint(self, *during):
        self.begin()
        self.do(*during)
        self.finish()

    def restart(self):
        self.process.crash()
        self.process.start()
        self.until(self.is_ready)
        self.run(300)
        self.checkpointer = self.process.node.keepers.of[1].checkpointer


def appends(story):
    story.do("RPUSH list second")
    story.checkpoint("RPUSH list third")


def deletes(story):
    story.do("RPUSH list second")
    story.checkpoint("LPOP list", "LSET list 0 changed", "RPUSH list third", "DEL list")


def flushes(story):
    story.do("RPUSH list second")
    story.checkpoint("FLUSHDB", "RPUSH list third")


def swaps(story):
    story.do("RPUSH list second")
    story.checkpoint("SWAPDB 0 1", "RPUSH list third")


def journals(story):
    story.do("RPUSH large second")
    story.checkpoint("RPUSH large third")
    story.restart()
    story.do("RPUSH large fourth")
    story.checkpoint()


def loses_a_write(story):
    """The leader is cut off with a write that it has to roll back, while a checkpoint runs."""
    story.do("RPUSH list second")
    story.begin()
    story.isolate(story.process)
    story.send(story.process.id, "RPUSH large lost")
    story.run(3000)
    story.heal()
    story.until(lambda: story.process.group(1).participant is None and story.is_led())
    story.is_held = False
    story.do("RPUSH large second")
    story.run(300)
    story.checkpoint()


def replay_included(monkeypatch):
    monkeypatch.setattr(replica, "apply_unless_included", lambda space, effect, *_: effect.apply(space))


def ignore_tombstones(monkeypatch, put=ShardLoader.put):
    monkeypatch.setattr(ShardLoader, "put", lambda loader, row: row[5] == TOMBSTONE or put(loader, row))


def flush_newer_rows(monkeypatch):
    monkeypatch.setattr(rows, "_flush_older", lambda space, effect, *_: effect.apply(space))


def capture_past_swap(monkeypatch):
    monkeypatch.setattr(Capture, "is_void", lambda capture, local: False)
    monkeypatch.setattr(StoredIds, "exchange", lambda ids, first, second: None)


def journal_included(monkeypatch, start=Journals.start):
    monkeypatch.setattr(Journals, "start", lambda journals, db, key, ts: start(journals, db, key, 0))


def journal_rolled_back(monkeypatch):
    monkeypatch.setattr(Journals, "note_rolled_back", lambda journals, effects: None)


def forget_abandoned_keys(monkeypatch):
    monkeypatch.setattr(WriteTimes, "put_back_changed", lambda times, taken: None)


MUTATIONS = {
    replay_included: appends,
    ignore_tombstones: deletes,
    flush_newer_rows: flushes,
    capture_past_swap: swaps,
    journal_included: journals,
    journal_rolled_back: loses_a_write,
    forget_abandoned_keys: loses_a_write,
}


@pytest.mark.sample(6)
@pytest.mark.parametrize("story", dict.fromkeys(MUTATIONS.values()))
@pytest.mark.parametrize("has_blocks", [False, True])
def test_a_restart_loads_what_memory_has(monkeypatch, story, has_blocks):
    story(Story(monkeypatch, has_blocks))


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_noticed(monkeypatch, mutation):
    mutation(monkeypatch)
    # An effect also asserts the type of its key's value. That has a text only where pytest rewrites the sources.
    with pytest.raises(AssertionError, match=r"would load other data|isinstance\(None, List\)|^$"):
        MUTATIONS[mutation](Story(monkeypatch, has_blocks=False))
