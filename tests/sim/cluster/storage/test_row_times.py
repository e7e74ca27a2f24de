"""A checkpoint's row must not claim a transaction that runs after it was captured.

A script that waits for its place runs with an old timestamp, and may then write a key that it has not declared.
"""

from unittest.mock import patch

from makoredis.txn.messages import Answer, Commit
from makoredis.txn.replica import write_times
from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies

APPEND_TO_BOTH = "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('RPUSH', '{b}undeclared', ARGV[1])"


class Story(SpreadWorld):
    """Decisions can be kept from arriving at one shard. Node 1 leads shard 1."""

    def __init__(self, monkeypatch):
        super().__init__()
        self.held, self.held_shard, step = [], 0, Participant.step

        def step_unless_held(participant, message):
            if participant.shard == self.held_shard and isinstance(message, Commit | Answer):
                self.held.append(message)
            else:
                step(participant, message)

        monkeypatch.setattr(Participant, "step", step_unless_held)
        self.checkpointer = self.node(1).node.keepers.of[1].checkpointer
        self.ask(1, "RPUSH {b}undeclared first")
        self.capture_rows()
        self.until(lambda: not self.checkpointer.is_running)
        self.ask(1, "RPUSH {b}undeclared second")

    def queue_script(self):
        """Returns the client of a script whose place is behind one that is not fixed."""
        self.held, self.held_shard = [], 1
        self.send(1, "MULTI", "RPUSH {b}declared block", "RPUSH a block", "EXEC")
        self.until(lambda: self.held)
        client = self.send(1, ["EVAL", APPEND_TO_BOTH, "1", "{b}declared", "script"])
        self.until(lambda: len(self.participant(1).order.places) == 2)
        return client

    def capture_rows(self):
        self.until(lambda: not self.checkpointer.is_running)
        count = self.checkpointer.count
        self.checkpointer.request()
        self.until(lambda: self.checkpointer.is_running or self.checkpointer.count > count)
        self.until(lambda: not self.checkpointer.is_capturing())

    def overtake_script_and_capture(self):
        """Writes other keys while a script waits, until the leader forgets write times. Returns the script's client."""
        with patch.object(write_times, "WRITES_MAX", 1):
            client = self.queue_script()
            for number in range(6):
                self.send(1, f"SET {{b}}{number} value")
                self.run(5)
        self.capture_rows()
        return client

    def let_run(self, client):
        self.held_shard = 0
        self.until(lambda: replies(client))
        self.until(lambda: not self.checkpointer.is_running)

    def list_after_restart(self):
        self.ask(1, "RPUSH {b}undeclared last")
        self.node(1).crash()
        self.node(1).start()
        self.run(5000)
        return list(self.node(1).node.shards.snapshot.local[1].space.by_id[0].get(b"{b}undeclared"))


def test_a_rollback_does_not_make_a_row_claim_a_waiting_script(monkeypatch):
    """This is how a fault run lost an acknowledged append."""
    world = Story(monkeypatch)
    world.held_shard = 2
    world.send(2, "MULTI", "RPUSH {b}undeclared void", "RPUSH c void", "EXEC")
    world.until(lambda: world.participant(1).pending.has_bound)
    world.node(2).crash()
    world.slow.update({(1, 3): 20 * MS, (3, 1): 20 * MS})
    world.until(lambda: any(each.group(2).is_leader for each in world.up()))
    client = world.queue_script()
    world.until(lambda: world.participant(1).voided_count)
    world.capture_rows()
    world.let_run(client)
    assert replies(client) == [3]
    assert world.list_after_restart() == [b"first", b"second", b"script", b"last"]


def test_forgotten_write_times_do_not_make_a_row_claim_a_waiting_script(monkeypatch):
    """It needs no fault before the restart: 200,000 written keys, or a memory limit, make a leader forget."""
    world = Story(monkeypatch)
    client = world.overtake_script_and_capture()
    world.let_run(client)
    assert replies(client) == [3]
    assert world.list_after_restart() == [b"first", b"second", b"script", b"last"]
