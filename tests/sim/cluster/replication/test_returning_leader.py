"""A replica that returns is sent what it lacks, and not the whole log."""

import pytest

from makoredis.consensus.core import ElectionRule
from tests.sim.cluster.restarts import digests_of
from tests.sim.cluster.storage.test_long_logs import space
from tests.sim.cluster.world import World

VALUE_BYTES = 100_000


def write(world, count):
    for number in range(count):
        world.ask(world.leader().id, ["SET", f"key{number}", "v" * VALUE_BYTES])
        world.run(100)


@pytest.mark.parametrize("rule", ElectionRule)
@pytest.mark.parametrize("has_tail", [False, True])
def test_a_former_leader_gets_only_what_it_lacks_of_a_log_on_disk(monkeypatch, rule, has_tail):
    world, received = World(election_rule=rule, log_bytes_keep=4096), []
    old = world.leader()
    write(world, 1)
    for process in world.up():
        world.ask(process.id, "SAVE")
    write(world, 100)
    world.isolate(old)
    if has_tail:
        world.send(old.id, "SET never committed")
        world.run(20)
    old.crash()
    world.heal()
    world.until(world.is_led)
    write(world, 24)
    for process in world.up():  # a start leaves committed entries on the disk
        process.crash()
        process.start()
    world.until(world.is_led)
    old.start()
    group = old.group(1)
    step = group.core.step

    def counting_step(sender, message):
        received.extend(len(entry.payload) for entry in getattr(message, "entries", ()))
        step(sender, message)

    monkeypatch.setattr(group.core, "step", counting_step)
    world.run(8000)
    assert digests_of(space(old)) == digests_of(space(world.leader()))
    assert not old.node.keepers.of[1].receiver.installed_count
    assert 24 * VALUE_BYTES < sum(received) < 50 * VALUE_BYTES
