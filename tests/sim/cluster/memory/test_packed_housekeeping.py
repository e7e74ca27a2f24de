"""Resting keys expire and are evicted straight from their pages, and no failover or power cut costs another key."""

import pytest

from makoredis.data import eviction
from makoredis.server.memory import expiry
from makoredis.server.memory.policy import STARTUP_BYTES
from makoredis.txn.messages import KeyLock
from tests.recount import check_counts
from tests.sim.cluster.world import World

COUNT = 300
KEYS = [f"{{{number % 5}}}{number}" for number in range(COUNT)]


def value_of(key):
    return f"value-of-{key}-" * 4


def packed_world(seed):
    world = World(seed, log_bytes_per_checkpoint=4096)
    for process in world.up():
        assert world.ask(process.id, "CONFIG SET unpacked-keys 0") == "OK"
        process.parameters["unpacked-keys"] = "0"  # a restart keeps `maxmemory`, which is shared, but not this
    world.ask(1, *[f"SET {key} {value_of(key)}" for key in KEYS])
    world.run(300)
    return world


def leader_database(world):
    return world.leader().group(1).participant.space.by_id[0]


def strike(world, fault):
    if fault == "failover":
        world.isolate(world.leader())
        world.run(4000)
        world.heal()
    elif fault == "power cut":
        processes = world.up()
        for process in processes:
            process.crash()
        for process in processes:
            process.start()
    world.until(world.is_led)
    world.run(4000)


def contents(world):
    """Returns the keys with their values and deadlines, which have to be equal on all replicas."""
    found = []
    for (space,) in world.copies():
        check_counts(space)
        database = space.by_id[0]
        found.append(
            {key.decode(): (database.peek(key).decode(), database.deadline(key)) for key in database.all_keys()}
        )
    assert len(found) == 3 and found[0] == found[1] == found[2]
    return found[0]


@pytest.mark.parametrize(("seed", "fault"), [(1, None), (2, "failover"), (3, "power cut"), (4, "power cut")])
def test_mass_expiry_deletes_exactly_the_due_keys(monkeypatch, seed, fault):
    monkeypatch.setattr(expiry, "RESTING_KEYS_PER_STEP", 10)
    world = packed_world(seed)
    world.ask(1, *[f"PEXPIRE {key} 1000" for key in KEYS[100:]], *[f"EXPIRE {key} 9999" for key in KEYS[50:150]])
    database = leader_database(world)
    lasting = {key: (value_of(key), database.deadline(key.encode())) for key in KEYS[:150]}
    world.until(lambda: database.size < COUNT)
    assert database.resting.table.count == database.size
    strike(world, fault)
    assert contents(world) == lasting


@pytest.mark.parametrize(("seed", "fault"), [(1, "failover"), (2, "power cut"), (3, "power cut")])
def test_new_keys_that_go_straight_into_pages_survive_if_they_were_acknowledged(seed, fault):
    world = packed_world(seed)
    leader, database, count = world.leader().id, leader_database(world), 60
    world.until(lambda: database.resting.takes_new)
    world.ask(leader, *[f"SET new{number} {value_of(number)}" for number in range(count)])
    world.send(leader, "MSET " + " ".join(f"late{number} {value_of(number)}" for number in range(count)))
    world.until(lambda: database.size > COUNT + count)
    assert database.resting.table.count == database.size
    strike(world, fault)
    found = contents(world)
    expected = {key: (value_of(key), 0) for key in KEYS}
    for prefix in ("new", "late") if "late0" in found else ("new",):
        expected |= {f"{prefix}{number}": (value_of(number), 0) for number in range(count)}
    assert found == expected


def test_a_locked_key_expires_only_when_it_is_free():
    world = packed_world(1)
    world.ask(1, *[f"PEXPIRE {key} 500" for key in KEYS[1:]])
    participant, locked = world.leader().group(1).participant, KEYS[7].encode()
    assert participant.locks.try_lock("test", [KeyLock(0, locked, False)])
    world.run(1500)
    assert locked in leader_database(world).all_keys()
    participant.unlock("test")
    world.run(1500)
    assert list(contents(world)) == KEYS[:1]


@pytest.mark.parametrize(("seed", "fault"), [(1, None), (2, "failover"), (3, "power cut")])
def test_eviction_from_pages_keeps_the_hot_keys_and_every_other_value(monkeypatch, seed, fault):
    monkeypatch.setattr(eviction, "PAGES_FROM_KEYS", 10)
    world = packed_world(seed)
    leader, database = world.leader().id, leader_database(world)
    world.ask(leader, *[f"GET {key}" for key in KEYS[:30]])
    limit = STARTUP_BYTES + (sum(database.counts()) - database.saved_bytes(True)) * 3 // 4
    world.send(leader, f"CONFIG SET maxmemory-policy allkeys-lru maxmemory {limit}")
    world.until(lambda: database.size < COUNT)
    strike(world, fault)
    left = contents(world)
    assert left == {key: (value_of(key), 0) for key in left} and len(left) > COUNT // 2
    assert fault or (len(left) < COUNT and left.keys() >= set(KEYS[:30]))
