"""Rules of the agreed order that matter only in a rare sequence of events, which these scenarios bring about.

The simulation's own checkers judge the history: it is right with the rule, and wrong with its mutation.
"""

import pytest

from makoredis.txn.coordinator.attempt import Phase
from tests.sim.txn.mutations import CALM, MUTATIONS
from tests.sim.txn.run import Client, Simulation
from tests.sim.txn.workload import parts_of, shard_of

STEP_US = 8_000


class Scenario:
    """Three shards, each led by a node of its own, and no clients but those of `send`."""

    def __init__(self, machines):
        focus = CALM | {"loss": 0.0, "duplication": 0.0, "skew_us": 20_000, "commit_delay_us": 0, "widens": False}
        focus |= {"resolve_after_us": 300_000, "gathers": 0.0, "hang_up": 0.0, "others": 0, "jump_every_us": 0}
        for seed in range(100):
            self.simulation = Simulation(seed, machines, focus=focus | {"run_us": 600_000, "calm_us": 1_000_000})
            self.simulation.is_over = True
            self.world = self.simulation.world
            for node in self.world.nodes:
                node.skew_us = 0
            self.world.run_until(300_000)
            if len({group.leader for group in self.world.groups.values()}) == 3:
                break
        self.clients = 0

    def leader(self, shard):
        return self.world.nodes[self.world.groups[shard].leader]

    def send(self, words, **options):
        """Begins a transaction at the leader of its first key. `+key` appends. Returns its event."""
        simulation = self.simulation
        operations = [
            ["append", word[1:], simulation.next_value(word[1:])] if word[0] == "+" else ["r", word, None]
            for word in words.split()
        ]
        self.clients += 1
        client = Client(simulation, self.clients)
        client.home = self.leader(shard_of(operations[0][1])).id
        event = simulation.history.invoke(client.process, operations, self.world.now_us)
        if options:
            is_read_only = "+" not in words
            ticket = client._expect(event, lambda result: client._done(event, result))
            client.node.begin(ticket, parts_of(operations, {}), is_read_only=is_read_only, **options)
        else:
            client._send(operations, {}, event)
        return event

    def wait(self):
        self.world.run_until(self.world.now_us + STEP_US)

    def run_on_first_alone(self, words, other, **options):
        """A transaction runs on shard 1. Another shard has proposed, and hears nothing from anybody after that."""
        self.send(words, is_independent=True, **options)
        while not any(each.phase is Phase.RUNNING for each in self.leader(1).coordinator._by_id.values()):
            self.world.run_until(self.world.now_us + 10)
        self.leader(other).is_cut = True
        self.wait()


def invert(machines, first, reader, options):
    """A fast clock orders the first transaction late. A write is answered, and then one begins that precedes it."""
    scenario = Scenario(machines)
    scenario.leader(1).skew_us = 40_000
    scenario.leader(1).tick()
    scenario.run_on_first_alone(first, 2)
    if reader:
        scenario.send(reader, **options)
        scenario.wait()
    scenario.send("+1:d")
    scenario.wait()
    scenario.send("+2:b")
    scenario.wait()
    scenario.leader(2).is_cut = False
    return scenario.simulation.run()


INVERSIONS = {
    "invert-timestamps": ("1:d +2:b", "", {}),
    "invert-by-read": ("+1:a +2:b", "1:a 1:d", {}),
    "release-early": ("+1:a +2:b", "1:a 1:d 3:c", {"is_independent": False}),
}


@pytest.mark.parametrize("name", INVERSIONS)
def test_timestamps_are_not_inverted(name):
    assert not invert(None, *INVERSIONS[name])
    assert "real" in " ".join(invert(MUTATIONS[name](), *INVERSIONS[name]))


def follow_what_is_lost(machines):
    """A transaction reads what another has written, whose second shard then loses its leader."""
    scenario = Scenario(machines)
    scenario.run_on_first_alone("+1:a +3:c", 3, is_tentative=True)
    scenario.send("1:a +2:b", is_independent=True)
    scenario.wait()
    cut_off = scenario.leader(3)
    scenario.world.end_epoch(3, scenario.world.groups[3].term)
    cut_off.is_cut = False
    return scenario.simulation.run()


def test_a_run_depends_on_what_it_sees():
    assert not follow_what_is_lost(None)
    assert follow_what_is_lost(MUTATIONS["run-uncovered"]())


def prepare_after_a_no(machines):
    """Shard 2 lacks the prepare, and its no makes shard 3 abort. Then the prepare reaches its successor."""
    scenario = Scenario(machines)
    coordinator, cut_off = scenario.leader(1).coordinator, scenario.leader(2)
    cut_off.is_cut = True
    scenario.send("+1:a +2:b +3:c", is_independent=False)
    scenario.wait()
    [attempt] = coordinator._by_id.values()
    assert sorted(attempt.votes) == [1, 3]
    scenario.leader(3).participants[3].abort(attempt.id, attempt.started_ts)
    scenario.world.end_epoch(2, scenario.world.groups[2].term)
    cut_off.is_cut = False
    return scenario.simulation.run()


def test_a_successor_refuses_the_prepare_that_its_predecessor_has_denied():
    assert not prepare_after_a_no(None)
    assert prepare_after_a_no(MUTATIONS["commit-in-newer-epoch"]())
