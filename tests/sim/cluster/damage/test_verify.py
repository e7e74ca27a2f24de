"""Replicas find every difference between them, and none that is not there."""

import hiredis
import pytest

from makoredis.base.record import changed
from makoredis.cluster.jobs import Jobs
from makoredis.cluster.verify import standing
from makoredis.cluster.verify.comparison import Comparison
from makoredis.data import blocks, encoding, parts
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import List
from makoredis.txn.replica.samples import Sampler
from makoredis.txn.shard.participant import Participant
from tests.sim.cluster import verifying
from tests.sim.cluster.storage.test_checkpoints import row_by_write_time
from tests.sim.cluster.storage.test_row_times import Story
from tests.sim.cluster.world import MS, World


@pytest.fixture
def by_name(monkeypatch):
    """Has keys compared one by one, as in the metadata group and in a run that differs."""
    steps = Comparison.steps
    monkeypatch.setattr(Comparison, "steps", lambda *given, uses_runs: steps(*given, uses_runs=False))


def filled(**settings):
    world = World(**settings)
    world.ask(1, *[f"SET key:{number} {number}" for number in range(600)], "RPUSH list a b c", "EXPIRE list 1000")
    world.run(100)
    return world


def database(process, db=0):
    return process.node.shards.snapshot.local[1].space.by_id[db]


DAMAGE = {
    "an element": lambda keys: keys.put(b"list", List([b"a", b"c"])),
    "the order": lambda keys: keys.put(b"list", List([b"a", b"c", b"b"])),
    "the deadline": lambda keys: keys.set_deadline(b"list", 0),
    "a missing key": lambda keys: keys.remove(b"list"),
}


@pytest.mark.sample(4)
@pytest.mark.parametrize("is_by_name", [False, True])
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.parametrize("damage", DAMAGE)
def test_the_node_and_the_key_are_named(damage, leads, is_by_name, request):
    if is_by_name:
        request.getfixturevalue("by_name")
    world = filled()
    victim = world.member(leads=leads)
    DAMAGE[damage](database(victim))
    (comparison,) = verifying.compare(world).values()
    assert list(comparison.differences) == [(0, b"list")] and comparison.outvoted == {victim.id}
    assert comparison.key_count == 601 - (leads and damage == "a missing key")


def test_a_key_that_only_a_follower_has_is_found_among_those_of_a_large_slot():
    world = World()
    world.ask(1, "SELECT 3", ["MSET", *(word for number in range(1500) for word in (f"{{tag}}{number}", "value"))])
    world.run(100)
    database(world.follower(), 3).put(b"{tag}more", b"value")
    (comparison,) = verifying.compare(world).values()
    assert list(comparison.differences) == [(3, b"{tag}more")] and comparison.key_count == 1500


def test_short_batches_fill_the_window_by_their_keys(monkeypatch, by_name):
    """In a large keyspace, a slice is over after a few keys."""
    monkeypatch.setattr("makoredis.cluster.verify.comparison.BATCH_KEYS", 2)
    monkeypatch.setattr("makoredis.cluster.verify.comparison.KEYS_MAX", 200)
    world, request, in_flight = filled(), Comparison._request, []

    def counted(comparison, *arguments):
        request(comparison, *arguments)
        in_flight.append(sum(len(batch.names) for batch in comparison._batches.values()))

    monkeypatch.setattr(Comparison, "_request", counted)
    collect, until = Comparison._collect, world.clock.now + 1000 * MS
    monkeypatch.setattr(Comparison, "_collect", lambda comparison: world.clock.now > until and collect(comparison))
    (comparison,) = verifying.compare(world).values()
    assert comparison.key_count == 601 and not comparison.differences and 200 <= max(in_flight) <= 201


def test_batches_that_wait_for_a_retry_stay_in_the_window(monkeypatch, by_name):
    monkeypatch.setattr("makoredis.cluster.verify.comparison.BATCH_KEYS", 10)
    monkeypatch.setattr("makoredis.cluster.verify.comparison.KEYS_MAX", 100)
    world, take, waiting = filled(), Comparison.take, []
    until = world.clock.now + 1000 * MS

    def unable_at_first(comparison, sender, response):
        take(comparison, sender, response if world.clock.now > until else changed(response, digests=None))
        held = [*comparison._batches.values(), *comparison._retries]
        waiting.append(sum(len(each.names) for each in held))

    monkeypatch.setattr(Comparison, "take", unable_at_first)
    (comparison,) = verifying.compare(world).values()
    assert comparison.key_count == 601 and 100 <= max(waiting) < 110


def keep_writing(world, words="RPUSH list x"):
    world.send(world.leader().id, words)
    world.clock.after(2 * MS, lambda: keep_writing(world, words))


def test_a_key_that_is_written_all_the_time_is_compared():
    world = filled()
    keep_writing(world)
    world.run(100)
    assert not verifying.compare(world, b"first")[1].differences
    database(world.follower()).set_deadline(b"list", 0)
    assert list(verifying.compare(world, b"second")[1].differences) == [(0, b"list")]


def test_a_replica_that_takes_its_samples_late_is_noticed(monkeypatch):
    monkeypatch.setattr(Sampler, "before_apply", lambda sampler, record: None)
    world = filled()
    keep_writing(world)
    with pytest.raises(AssertionError, match="the replicas differ"):
        verifying.check(world)


def test_the_wrong_checkpoint_of_the_lost_write_is_found_before_a_restart(monkeypatch):
    monkeypatch.setattr(Participant, "row_ts", row_by_write_time)
    world = Story(monkeypatch)
    world.let_run(world.overtake_script_and_capture())
    (difference,) = verifying.compare(world)[1].differences.values()
    assert difference.name == (0, b"{b}undeclared") and difference.outvoted() == [1]
    assert set(difference.digests.values()) == {difference.stored[2]} != {difference.stored[1]}


@pytest.mark.parametrize("command", ["FLUSHALL", "SWAPDB 0 1", "RENAME list other", "DEL list"])
def test_a_single_node_agrees_with_its_disk(command):
    world = filled(size=1)
    world.ask(1, "SAVE", command, "SET key:1 new")
    verifying.check(world)
    database(world.node(1)).remove(b"key:1")
    assert list(verifying.compare(world, b"again")[1].differences) == [(0, b"key:1")]
    assert world.node(1).node.repairs.damage is None


@pytest.mark.parametrize("is_in_log", [False, True])
def test_a_large_stored_value_is_loaded_over_many_slices(is_in_log, monkeypatch):
    monkeypatch.setattr(parts, "PART_LENGTH", 8)
    world, loaded_in = World(size=1), set()
    world.ask(1, ["SADD", "set", *map(str, range(2000))], "SAVE", *["SADD set new"] * is_in_log)
    slices, run_slice, load_next = [], Jobs.run_slice, parts.load_next
    monkeypatch.setattr(Jobs, "run_slice", lambda *given, **more: slices.append(0) or run_slice(*given, **more))
    monkeypatch.setattr(parts, "load_next", lambda *given: loaded_in.add(len(slices)) or load_next(*given))
    assert verifying.compare(world, b"name")[1].key_count == 1
    assert len(loaded_in) > 2
    verifying.check(world)


@pytest.mark.parametrize("leads", [False, True])
def test_the_cluster_finds_a_difference_within_the_period_and_repairs_the_key(leads):
    world = filled()
    for process in world.up():
        assert world.ask(process.id, "CONFIG SET verify-period-seconds 4") == "OK"
    victim = world.member(leads=leads)
    database(victim).put(b"key:7", b"wrong")
    world.until(lambda: all(each.node.verifier.problems() for each in world.up()), 4500)
    assert any("the copies of shard 1 differ in key 'key:7'" in line for line in world.follower().lines)
    world.until(lambda: not any(each.node.verifier.problems() for each in world.up()), 3000)
    assert database(victim).get(b"key:7") == b"7" and not any(each.node.repairs.damage for each in world.up())


def test_without_a_majority_nothing_is_replaced_and_the_next_leader_keeps_the_warning():
    world = filled()
    for process in world.up():
        database(process).put(b"key:7", b"%d" % process.id)
    assert verifying.compare(world)[1].differences[0, b"key:7"].majority is None
    world.transfer(world.follower())
    world.run(int(2500 * standing.RECHECK_SECONDS))
    assert all(each.node.verifier.problems() and not each.node.repairs.damage for each in world.up())
    world.ask(1, "SET key:7 right")
    world.until(lambda: not any(each.node.verifier.problems() for each in world.up()))


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_a_replica_that_does_not_respond_is_left_out(fault):
    world = filled()
    victim = world.follower()
    getattr(victim, fault)()
    began = world.clock.now
    (comparison,) = verifying.compare(world).values()
    assert comparison.left_out == {victim.id: "it is not reachable"} and world.clock.now - began < 10_000 * MS
    assert comparison.key_count == 601 and not comparison.differences


def test_the_period_covers_each_slot_once():
    world = filled()
    world.ask(world.leader().id, "CONFIG SET verify-period-seconds 5")
    world.run(5000)
    assert 540 < world.leader().node.verifier.key_count <= 601


@pytest.mark.parametrize(
    "words", ["9 name", "x name", "1 name FAST", f"1 {'n' * 65}", "1 a TRUST", "1 a TRUST 9", "1 a TRUST 1 STORED"]
)
def test_bad_arguments_are_refused(words):
    assert isinstance(World().ask(2, f"MAKO VERIFY {words}"), hiredis.ReplyError)


def test_a_replica_lists_thousands_of_names_in_a_response(monkeypatch, by_name):
    """Each response costs a round trip, and often a tick."""
    world, listed, take = World(), [], Comparison.take
    world.ask(1, ["MSET", *(word for number in range(5000) for word in (f"key:{number}", "value"))])
    world.run(100)
    database(world.follower()).put(b"more", b"value")

    def note(comparison, sender, response):
        listed.extend([len(response.names)] if response.names else [])
        take(comparison, sender, response)

    monkeypatch.setattr(Comparison, "take", note)
    (comparison,) = verifying.compare(world).values()
    assert list(comparison.differences) == [(0, b"more")]
    assert 2000 < max(listed) < 4000


# -- runs


def names_compared(world, monkeypatch, name=b"runs"):
    """Returns the comparison of shard 1, and the keys that it has sent by name."""
    sent, request = [], Comparison._request
    monkeypatch.setattr(Comparison, "_request", lambda *given: sent.extend(given[2]) or request(*given))
    return verifying.compare(world, name)[1], {key for db, key, _ in sent if db != SLOT_TABLE_DB}


def mixed(monkeypatch, tag="", **settings):
    """Has keys in blocks, in rows over them and only in the log."""
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 20)
    monkeypatch.setattr("makoredis.data.database.SLOT_KEYS_MAX", 50)
    world = World(**settings)
    world.ask(1, ["MSET", *(word for number in range(300) for word in (f"{tag}key:{number}", "value"))])
    world.ask(1, "HSET hash a 1", "SADD set a", "ZADD zset 1 a", "RPUSH list a", "JSON.SET json $ 1", "SETBIT bits 1 1")
    for words in (["DEL", f"{tag}key:1"], ["SET", f"{tag}key:2", "new", "EX", "1000"]):
        for process in world.up():
            world.ask(process.id, "SAVE")
        world.ask(1, words)
    world.ask(1, "XADD stream 1-1 a b", f"SET large {'x' * 5000}")
    world.run(100)
    return world


@pytest.mark.parametrize("tag", ["", "{tag}"])
@pytest.mark.parametrize("size", [1, 3])
def test_only_large_values_and_streams_of_equal_replicas_are_compared_by_name(size, tag, monkeypatch):
    comparison, names = names_compared(mixed(monkeypatch, tag, size=size), monkeypatch)
    assert names == {b"large", b"stream"} and comparison.key_count == 307 and not comparison.differences


@pytest.mark.sample(5)
@pytest.mark.parametrize("tag", ["", "{tag}"])
@pytest.mark.parametrize("place", ["memory", "disk"])
@pytest.mark.parametrize("damage", ["value", "missing", "extra", "renamed", "type"])
def test_only_the_run_that_differs_is_compared_by_name(damage, place, tag, monkeypatch):
    world = mixed(monkeypatch, tag)
    victim, key = world.follower(), f"{tag}key:{'new' if damage == 'extra' else 7}".encode()
    keys, other = database(victim), key + b"x"
    old = keys.remove(key)
    if damage != "missing":
        value = {"value": b"other", "type": List([b"value"])}.get(damage, b"value")
        keys.put(other if damage == "renamed" else key, value)
    if place == "disk":
        victim.node.keepers.of[1].checkpointer.request_rewrite()
        world.ask(victim.id, "SET large small", "SAVE")
        keys.remove(key), keys.remove(other)
        if old is not None:
            keys.put(key, old[0])
    comparison, names = names_compared(world, monkeypatch)
    assert {name for _, name in comparison.differences} == ({key, other} if damage == "renamed" else {key})
    assert comparison.outvoted == {victim.id} and comparison.key_count == 307 and len(names) < 50


@pytest.mark.parametrize("is_corrected", [True, False])
def test_a_follower_corrects_a_run_for_later_writes(is_corrected, monkeypatch):
    world = mixed(monkeypatch)
    if not is_corrected:
        monkeypatch.setattr(Sampler, "_overtake_runs", lambda *given: None)
    keep_writing(world)
    names = set()
    for number in range(6 if is_corrected else 30):  # while a write is pending at the leader, its key is in no run
        world.run_until(world.clock.now + 100_130)
        comparison, found = names_compared(world, monkeypatch, b"runs%d" % number)
        assert not comparison.differences
        names |= found
    assert (names <= {b"large", b"stream", b"list"}) == is_corrected


def test_a_block_that_cannot_be_decoded_differs_from_the_same_bytes_in_memory(monkeypatch):
    world = mixed(monkeypatch, size=1)
    monkeypatch.setitem(encoding._DECODERS, b"m", lambda body: 1 / 0)
    assert list(verifying.compare(world)[1].differences) == [(0, b"json")]
