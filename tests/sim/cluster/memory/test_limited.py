"""Under `maxmemory`, replicas end just within the limit, also after crashes and leadership transfers."""

import pytest

from makoredis.data.eviction import POLICIES
from makoredis.server.memory.policy import STARTUP_BYTES
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS
from tests.swarm.connection import ask, try_to_ask
from tests.swarm.plan import draw
from tests.swarm.run import Run
from tests.swarm.simulated import Simulated

ROOM = 200_000
ROWS = "strings,lists,hashes,sets,sorted-sets,streams,json,renames,deadlines,long-values,many-names,multi"
ROWS += f",nodes=3,shards=3,kill,transfer,maxmemory={STARTUP_BYTES + ROOM}"


@pytest.mark.sample(1)
@pytest.mark.parametrize(("seed", "policy"), list(enumerate(POLICIES)))
def test_replicas_end_just_within_the_limit(seed, policy):
    """A storm of the random test gives the nodes a history, and then they are filled twice over."""
    driver = Simulated(draw(seed, "sim", f"{ROWS},maxmemory-policy={policy}", is_exact=True))
    run = Run(driver.plan, driver)

    def play():
        driver.begin()
        run.await_health()
        run.storm(0)
        run.await_health()
        for _, key in run.read_all().values:
            ask(driver.nodes[0], [b"EXPIRE", key, b"900"])
        writes = [f"SET full{at} {'x' * 4000} EX {1000 + at}" for at in range(100)]
        is_refused = None in [try_to_ask(run.any_node(run.rng), each) for each in writes]
        driver.sleep(2)
        sizes = [node.process.server.eviction.counted_bytes() - STARTUP_BYTES for node in driver.nodes]
        assert is_refused == (policy == "noeviction")
        assert all(0.9 * ROOM < size <= ROOM * (1.5 if is_refused else 1) for size in sizes), sizes
        for node in driver.nodes:
            node.kill()  # this recounts its data

    driver.run(play)


@pytest.mark.parametrize("phase_ms", [0, 17, 34])
@pytest.mark.parametrize("delay_ms", [0, 10, 30])
def test_the_share_of_a_late_leader_is_not_freed_by_the_others_too(delay_ms, phase_ms):
    """The data ends 1 to 7 % below the limit, by the phase of the ticks. A share that is freed twice costs 20 %."""
    world = SpreadWorld()
    for tag in "abc":
        assert world.ask(1, "MSET " + " ".join(f"{{{tag}}}{at} {'x' * 500}" for at in range(200))) == "OK"
    world.run(500 + phase_ms)
    world.slow = dict.fromkeys(((1, 3), (2, 3), (3, 1), (3, 2)), delay_ms * MS)
    assert world.ask(1, f"CONFIG SET maxmemory {STARTUP_BYTES + ROOM} maxmemory-policy allkeys-random") == "OK"
    world.run(2000)
    sizes = [process.server.eviction.counted_bytes() - STARTUP_BYTES for process in world.up()]
    assert all(0.9 * ROOM < size <= ROOM for size in sizes), sizes
