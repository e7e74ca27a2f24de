"""Each fault that the random test has found keeps a story here, because a change of the source changes every seed."""

from types import SimpleNamespace
from unittest.mock import patch

import pytest

from makoredis.base.errors import Fatal
from makoredis.client.wire import Wire
from makoredis.cluster.checkpoints.capture import Capture
from makoredis.consensus.raft import Raft
from makoredis.placement.model import Labels
from makoredis.server.execute.snapshot_reads import SnapshotReads
from makoredis.server.notify.feed import Feed
from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.recovering import continue_alone
from tests.swarm import actions, copies, simulated
from tests.swarm.connection import Connection, ask, try_to_ask
from tests.swarm.faults import HOUR_MS
from tests.swarm.plan import draw
from tests.swarm.remains import await_no_remains
from tests.swarm.run import Run
from tests.swarm.simulated import Simulated


def tell(rows, story):
    """Runs a story on a healthy cluster. It takes the run and the nodes."""
    driver = Simulated(draw(1, "sim", rows, is_exact=True))
    run = Run(driver.plan, driver)

    def play():
        driver.begin()
        run.await_health()
        story(run, *driver.nodes)

    driver.run(play)


@pytest.mark.parametrize("follower", [copies.changes, copies.archive])
def test_a_follower_of_the_log_begins_after_the_clock_was_set_back(follower):
    def story(run, node):
        node.set_clock(HOUR_MS)
        ask(node, "SET a 1")
        node.set_clock(0)
        for _ in range(2):  # the second one finds the logs closed already
            next(follower(run, run.rng))
        assert [service.tool.status for service in run.services] == [None, None]

    tell("lists,clock-step", story)


@pytest.mark.parametrize("offset_ms", [-3000, 3000])
def test_the_clock_of_a_removed_node_does_not_degrade_health(offset_ms):
    def story(run, first, *others):
        others[-1].set_clock(offset_ms)
        run.insist(lambda: b"clock" in repr(ask(first, "SET a 1", "MAKO HEALTH")).encode(), "the clock is named")
        run.change_members(run.rng, ["remove", others[-1].id], gone=others[-1])
        assert ask(first, "HELLO 3", "MAKO HEALTH")[b"verdict"] == b"healthy"

    tell("lists,nodes=3", story)


@pytest.mark.parametrize("verb", ["backup", "export"])
def test_a_copy_through_a_late_node_that_redirects_has_all_acknowledged_writes(verb):
    def story(run, first, second, late):
        run.insist(lambda: run.ctl(run.rng, "transfer", first.id, "--shard", "all").status == 0, "one node leads")
        run.driver.sleep(1)
        run.driver.set_link(first, late, 0.2)
        run.insist(lambda: ask(first, "SET 1:a new"), "a write works")
        path, program = run.driver.new_path(verb), "makoctl" if verb == "backup" else "makoredis"
        tool = run.finish(run.driver.launch(program, [verb, path, *late.address()]))
        assert tool.status == 0, tool.errors()
        assert (0, b"1:a") in (copies.of_backup if verb == "backup" else copies.of_dump)(run, path).values
        assert b"keyspace_misses:0" in ask(late, "INFO stats")

    tell("lists,nodes=3,shards=2,redirect=moved", story)


@pytest.mark.parametrize("rows", ["lists", "lists,nodes=3"])
def test_definitions_that_change_during_a_checkpoint_survive_a_restart(rows):
    def load(name):
        return [b"FUNCTION", b"LOAD", b"#!lua name=%b\nredis.register_function('%b', function() end)" % (name, name)]

    def story(run, *nodes):
        ask(nodes[0], load(b"old"), "FT.CREATE old SCHEMA text TEXT", "ACL SETUSER old")
        checkpointers = [node.process.node.keepers.of[0].checkpointer for node in nodes]
        with patch.object(Capture, "is_held", return_value=True):
            for node, each in zip(nodes, checkpointers):
                node.process.deliver(each.request)
            run.insist(lambda: all(each.is_running for each in checkpointers), "the checkpoints begin")
            ask(nodes[0], load(b"new"), "FT.CREATE new SCHEMA text TEXT", "FUNCTION DELETE old", "FT.DROPINDEX old")
            ask(nodes[0], "ACL SETUSER new")  # the users' row is newer than those changes
        run.insist(lambda: not any(each.is_running for each in checkpointers), "the checkpoints end")
        for node in nodes:
            node.kill()
        run.await_health()
        for node in nodes:
            assert [each[1] for each in ask(node, "FUNCTION LIST")] == ask(node, "FT._LIST") == [b"new"]

    tell(rows, story)


def test_stored_data_is_verified_when_the_last_checkpoint_has_an_undecided_flush():
    def story(run, first, second, late):
        run.insist(lambda: run.ctl(run.rng, "transfer", first.id, "--shard", "all").status == 0, "one node leads")
        checkpointer = late.process.node.keepers.of[1].checkpointer
        replica = checkpointer.state()
        with patch.object(replica, "advance_to"), patch.object(replica, "pass_to"):
            ask(first, "MSET a 1 b 1 c 1", "FLUSHALL")
            run.driver.sleep(3)
            late.process.deliver(checkpointer.request)
            run.insist(lambda: checkpointer.count, "a checkpoint ends")
        replica.advance_to(replica.closed_ts, late.process.node.shards.knowledge)
        assert run.ctl(run.rng, "verify", "--stored").json().get("agrees")

    tell("lists,nodes=3,shards=2", story)


@pytest.mark.parametrize("rows", ["lists", "lists,nodes=3,shards=2"])
@pytest.mark.parametrize(("write", "count"), [("HSET new text red", 2), ("DEL old", 0), ("HSET old text blue", 0)])
def test_an_index_sees_what_changed_while_its_database_was_swapped_away(rows, write, count):
    def story(run, node, *others):
        search = "FT.SEARCH i red NOCONTENT"
        assert ask(node, "FT.CREATE i SCHEMA text TEXT", "HSET old text red", search)[0] == 1
        ask(node, "SELECT 1", "MULTI", "SWAPDB 0 1", write, "SWAPDB 0 1", "EXEC")
        assert ask(node, search)[0] == count

    tell(rows, story)


def test_a_value_stays_in_memory_until_its_row_replaces_its_block_on_the_disk():
    def story(run, node):
        keys, checkpointer = [b"%d" % number for number in range(50)], node.process.node.keepers.of[1].checkpointer
        ask(node, *([b"SET", key, b"x" * 300] for key in keys), "SAVE")
        assert checkpointer.has_values_in_blocks()
        node.delay_syncs(100)
        run.driver.spawn(try_to_ask, node, "CONFIG SET cold-values yes")
        assert run.wait(lambda: checkpointer.is_running and not checkpointer.is_capturing(), 5, 0.01)
        database = checkpointer.state().space.by_id[0]
        assert checkpointer.droppable(database, keys) == []
        assert run.wait(lambda: checkpointer.droppable(database, keys) == keys, 5)

    tell("lists", story)


def test_a_node_goes_by_its_own_clock_as_soon_as_two_wrong_ones_are_set_right():
    def story(run, right, *others):
        def error_us():
            process = right.process
            trusted_us = process.node.transport.clocks.trusted_us(process.wall_us(), process.uptime_us() / 1e6)
            return trusted_us - process.wall_us()

        for node in run.nodes():
            node.set_clock(HOUR_MS)
        run.driver.sleep(1)
        right.set_clock(0)
        run.driver.sleep(0.2)
        assert error_us() > 0, "it goes by the majority"
        for node in others:
            node.set_clock(0)
        run.driver.sleep(0.2)
        assert error_us() == 0

    tell("lists,nodes=3,quiesce_ms=0", story)


@pytest.mark.parametrize("later_writes", [0, 40])
def test_with_interval_a_leader_returns_whose_followers_have_lost_what_they_could_not_sync(later_writes):
    def story(run, old, *others):
        run.insist(lambda: run.ctl(run.rng, "transfer", old.id, "--shard", "all").status == 0, "one node leads")
        for node in others:
            node.process.node.store.engine.sync()
            node.process.node.store.engine.sync = lambda: None
        for number in range(65):
            for node in others * (number == 5):
                node.delay_syncs(HOUR_MS)
            run.driver.spawn(try_to_ask, old, f"SET {number} lost")
            run.driver.sleep(0.1)
        old.kill()
        for node in others:
            node.cut_power(SimpleNamespace(choice=max, randint=max))
            node.delay_syncs(0)
            node.start()
        for _ in range(1 + later_writes):
            run.insist(lambda: ask(others[0], "SET later 1"), "a write works")
        run.await_health()
        run.insist(lambda: ask(old, "READONLY", "DBSIZE") == 1, "the former leader follows")

    tell("lists,nodes=3,durability=interval,prefer_spread_leaders=False", story)


@pytest.mark.parametrize("rows", ["", ",replication_factor=3"])
def test_a_promoted_observer_that_is_removed_and_added_needs_another_promotion(rows):
    def story(run, *nodes):
        assert actions.promote(run, run.rng)
        with patch.object(run, "voters", return_value=[nodes[-1]] * 4):
            assert actions.readmit(run, run.rng)

    tell(f"lists,nodes=3,observer{rows}", story)


def test_a_snapshot_read_is_answered_if_the_snapshot_becomes_too_old_after_its_path_was_chosen():
    def story(run, node, *others):
        ask(node, "SET key value")
        snapshot = node.process.node.shards.snapshot
        assert run.wait(lambda: any(each.space.by_id[0].stored(b"key") for each in snapshot.local.values()), 5)
        run.driver.sleep(2)
        answers = iter([True])
        with patch.object(SnapshotReads, "may_read", lambda self, session: next(answers, False)):
            assert ask(node, "READONLY", "GET key") == b"value"
        assert next(answers, None) is None

    tell("lists,nodes=3,shards=3", story)


def test_spread_ends_if_every_voter_is_drained():
    def story(run, first, second):
        assert run.ctl(run.rng, "drain", first.id).status == 0
        run.change_members(run.rng, ["remove", second.id], gone=second)
        assert run.ctl(run.rng, "spread", node=first).status == 0

    tell("lists,nodes=2", story)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_database_whose_keys_were_deleted_one_by_one_keeps_no_block_of_them(restarts):
    def story(run, node):
        def save():
            ask(node, "BGREWRITEAOF")
            run.driver.sleep(1)

        small, large = [f"small{at}" for at in range(20)], [f"large{at}" for at in range(30)]
        ask(node, *(f"SET {key} value" for key in small), *(f"SETRANGE {key} 100000 x" for key in large))
        save()
        with patch("makoredis.cluster.checkpoints.checkpointer.WORN_SHARE", 0):  # the counts never call the run worn
            for keys in (small, large):
                assert node.leftovers()
                ask(node, " ".join(["DEL", *keys]))
                save()
                if restarts:
                    node.kill()
                    node.start()
                    run.await_health()
            assert not node.leftovers() and ask(node, "DBSIZE") == 0

    tell("lists", story)


def _lead_all(run, node):
    run.insist(lambda: run.ctl(run.rng, "transfer", node.id, "--shard", "all").status == 0, "one node leads")


def _stop_periodic_syncs(run, nodes):
    run.driver.sleep(0.3)
    for node in nodes:
        node.process.node.store.engine.sync()
        node.process.node.disk._sync_if_due = lambda now: None


@pytest.mark.sample(3)
@pytest.mark.parametrize("rows", ["nodes=3", "nodes=3,shards=3", "nodes=3,consensus=paxos"])
@pytest.mark.parametrize("sync_ms", [0, 120])
def test_with_interval_a_power_cut_keeps_terms_and_votes(rows, sync_ms):
    """A majority that forgot an election would use its term again, and different logs would then look alike."""

    def votes(node):
        return {shard: (core.state.term, core.state.vote) for shard, core in node.process.node.cores().items()}

    def story(run, first, *others):
        _lead_all(run, others[0])
        _stop_periodic_syncs(run, (first, *others))
        for node in (first, *others):
            node.delay_syncs(sync_ms)
        _lead_all(run, first)
        run.driver.sleep(1)
        for node in (first, *others):
            before = votes(node)
            node.cut_power(SimpleNamespace(choice=max, randint=max))
            node.start()
            assert votes(node) == before

    tell(f"lists,{rows},durability=interval,prefer_spread_leaders=False", story)


@pytest.mark.parametrize("saved_shard", [1, 2])
def test_with_interval_a_power_cut_leaves_no_half_of_a_transaction_over_two_shards(saved_shard):
    """Key `b` is in shard 1, which one node does not hear from. Key `a` is in shard 2, which that node leads.

    A checkpoint of shard 2 must not hold a write whose other half shard 1 can lose: no log would show the difference.
    """

    def lead(run, node, shard):
        run.insist(lambda: run.ctl(run.rng, "transfer", node.id, "--shard", shard).status == 0, "a node leads")

    def story(run, ahead, synced, unsynced):
        lead(run, unsynced, 1)
        lead(run, synced, 2)
        ask(ahead, "RPUSH a old", "RPUSH b old")
        _stop_periodic_syncs(run, [unsynced])
        run.driver.set_link(unsynced, synced, 60)  # shard 1 commits without `synced`
        assert ask(ahead, "MULTI", "RPUSH a new", "RPUSH b new", "EXEC") == [2, 2]
        run.driver.sleep(0.2)

        checkpointer = ahead.process.node.keepers.of[saved_shard].checkpointer
        count = checkpointer.count
        ahead.process.deliver(checkpointer.request)
        assert run.wait(lambda: checkpointer.count > count, 5, 0.01), "the checkpoint ends"
        for node in (ahead, synced):
            node.process.node.store.engine.sync()
        for node in (ahead, synced, unsynced):
            node.cut_power(SimpleNamespace(choice=max, randint=max))

        run.driver.set_link(unsynced, synced, 0)
        for node in (synced, unsynced):
            node.start()
        run.insist(lambda: ask(synced, "MSET {a}later 1 {b}later 1"), "both shards have new leaders")
        ahead.start()
        run.await_health()
        for node in (ahead, synced, unsynced):
            run.insist(lambda node=node: ask(node, "READONLY", "EXISTS {a}later {b}later") == 2, "a node catches up")
            assert [ask(node, "READONLY", f"LRANGE {key} 0 -1") for key in "ab"] == [[b"old", b"new"]] * 2

    tell("lists,nodes=3,shards=2,durability=interval,prefer_spread_leaders=False", story)


@pytest.mark.sample(3)
@pytest.mark.parametrize("rows", ["nodes=3", "nodes=3,consensus=paxos"])
@pytest.mark.parametrize("later_writes", [0, 40])
def test_with_interval_a_node_is_repaired_whose_checkpoint_has_what_a_majority_has_lost(rows, later_writes):
    def story(run, ahead, *others):
        _lead_all(run, ahead)
        _stop_periodic_syncs(run, others)
        for number in range(20):
            ask(ahead, f"SET {number} lost")
        with patch.object(Raft, "is_durable", return_value=True):  # as 0.10.0 has written checkpoints
            ask(ahead, "SAVE")
        for node in (ahead, *others):
            node.kill()
        for node in others:
            node.cut_power(SimpleNamespace(choice=max, randint=max))
            node.start()
        for number in range(1 + later_writes):
            run.insist(lambda number=number: ask(others[0], f"SET later{number} 1"), "a write works")
        ahead.start()
        assert run.wait(lambda: any(ahead.process.folder.glob("damaged-*")), 60)
        run.await_health()
        run.insist(lambda: ask(ahead, "READONLY", "DBSIZE") == 1 + later_writes, "the node has the others' data")

    tell(f"lists,{rows},durability=interval,prefer_spread_leaders=False", story)


def _power_cut_behind_a_checkpoint(rows, is_leader):
    """A node's checkpoint begins at a synced entry, and captures a later write, which the majority then loses."""

    def story(run, ahead, *others):
        leader = ahead if is_leader else others[0]
        _lead_all(run, leader)
        ask(leader, "SET key kept")
        run.driver.sleep(2)
        _stop_periodic_syncs(run, others)
        with patch.object(Capture, "is_held", return_value=True):
            ask(ahead, "BGSAVE")
            run.driver.sleep(0.3)
            ask(leader, "SET key lost")
            run.driver.sleep(0.3)
        run.driver.sleep(1.5)
        for node in (ahead, *others):
            node.kill()
        for node in others:
            node.cut_power(SimpleNamespace(choice=max, randint=max))
            node.start()
        run.insist(lambda: ask(others[0], "SET later 1"), "a write works")
        ahead.start()
        run.await_health()
        run.insist(lambda: ask(ahead, "READONLY", "GET later"), "the node follows")
        assert [ask(node, "READONLY", "GET key") for node in (ahead, *others)] == [b"kept"] * 3, "replicas differ"
        ask(ahead, "SET key synced", "SAVE")

    tell(f"lists,{rows},durability=interval,prefer_spread_leaders=False", story)


@pytest.mark.parametrize("rows", ["nodes=3", "nodes=3,consensus=paxos"])
@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "leader"])
def test_with_interval_a_checkpoint_has_no_write_that_a_majority_can_lose(rows, is_leader):
    _power_cut_behind_a_checkpoint(rows, is_leader)


@pytest.mark.parametrize("setting", ["maxmemory 200mb", "cold-values always"])
def test_with_interval_replicas_with_a_memory_limit_sync_every_write(setting):
    """Their writers may wait for a checkpoint's rows, so the rows cannot wait a second for the periodic sync."""

    def story(run, *nodes):
        _lead_all(run, nodes[0])
        ask(nodes[0], f"CONFIG SET {setting}")
        run.driver.sleep(2)
        _stop_periodic_syncs(run, nodes)
        ask(nodes[0], "SET key kept")
        assert all(node.process.node.metadata.core.is_durable(10**9) for node in nodes), "rows would wait"
        for node in nodes:
            node.kill()
            node.cut_power(SimpleNamespace(choice=max, randint=max))
        for node in nodes:
            node.start()
        assert run.insist(lambda: [ask(nodes[0], "GET key")], "a read works") == [b"kept"]

    tell("lists,nodes=3,durability=interval,prefer_spread_leaders=False", story)


def test_with_interval_the_end_of_a_memory_limit_is_announced_before_syncs_end():
    def story(run, *nodes):
        ask(nodes[0], "CONFIG SET maxmemory 200mb")
        run.driver.sleep(2)
        ask(nodes[0], "CONFIG SET maxmemory 0")
        for _ in range(300):
            run.driver.sleep(0.01)
            is_relaxed = not all(node.process.node.disk._is_synced for node in nodes)
            assert not (is_relaxed and any(node.process.node.metadata.core.is_durable(10**9) for node in nodes))
        assert is_relaxed

    tell("lists,nodes=3,durability=interval", story)


def test_mutation_checkpoint_before_sync_is_noticed(monkeypatch):
    monkeypatch.setattr(Raft, "is_durable", lambda *_: True)
    with pytest.raises(AssertionError, match="replicas differ"):
        _power_cut_behind_a_checkpoint("nodes=3", is_leader=False)


@pytest.mark.sample(4)
@pytest.mark.parametrize("rows", ["lists,nodes=3", "lists,nodes=3,shards=3"])
@pytest.mark.parametrize("line", ["has admitted", "shard 0: installed", "shard 1: installed", "now a voter"])
def test_a_node_that_is_being_refilled_continues_alone_only_with_all_shards(rows, line):
    def story(run, emptied, *others):
        ask(emptied, *(f"SET {number} {'v' * 200}" for number in range(200)), "ACL SETUSER " + "u" * 9000)
        run.ctl(run.rng, "each", "SAVE")
        emptied.kill()
        emptied.wipe()
        emptied.process.lines.clear()
        emptied.start()
        assert run.wait(lambda: line in "".join(emptied.process.lines), 20, 0.0005)
        for node in others:
            node.retire()
        emptied.kill()
        try:
            continue_alone(emptied.process)
        except Fatal as error:
            assert line != "now a voter" and ("has no data" in str(error) or "has no replica" in str(error))
        else:
            emptied.start()
            assert run.insist(lambda: [ask(emptied, "DBSIZE")], "it serves") == [200]

    tell(f"{rows},checkpoint_log_bytes=4096,log_keep_bytes=4096", story)


@pytest.mark.parametrize("is_observer", [False, True], ids=["workers", "observer"])
def test_with_interval_the_only_voter_of_a_group_loses_nothing_that_another_node_has(monkeypatch, is_observer):
    def story(run, first, second):
        run.driver.sleep(1.5)
        first.process.node.store.engine.sync = lambda: None  # the next periodic sync is not due yet
        ask(first, *(f"MSET a {number} b {number} c {number} d {number}" for number in range(20)))
        run.driver.sleep(0.1)
        first.cut_power(SimpleNamespace(choice=max, randint=max))
        run.await_health()
        assert ask(second, "MGET a b c d") == [b"19"] * 4

    labels = {1: Labels(machine="a"), 2: Labels(machine="b" if is_observer else "a", is_observer=is_observer)}
    placed = {"labels": labels, "replication_factor": 0 if is_observer else 3}
    monkeypatch.setattr(simulated, "node_settings", lambda plan, plain=simulated.node_settings: plain(plan) | placed)
    tell(f"lists,nodes=2,{'' if is_observer else 'shards=2,'}durability=interval", story)


def follow(run, rows=""):
    """Returns the nodes of a standby, which is written through the first of them."""
    nodes = run.open_standby(draw(1, "sim", rows, is_exact=True) if rows else run.plan).nodes()
    run.driver.launch("makoredis", ["follow", f"127.0.0.1:{run.nodes()[0].port}", *nodes[0].address()])
    catch_up(run, nodes[0])
    return nodes


def catch_up(run, standby):
    mark = run.write_mark(run.rng).encode()
    run.insist(lambda: ask(standby, "GET mark") == mark, "the standby catches up")


def test_the_log_of_a_removed_shard_goes_when_a_promoted_standby_is_forgotten():
    def story(run, node, *others):
        run.is_last_rest = False
        follower = copies.standby(run, run.rng)
        next(follower)
        assert run.ctl(run.rng, "remove-shard", 1, seconds=30).status == 0
        run.is_last_rest = True
        with patch.object(run.rng, "random", return_value=0.9):  # a promotion, not a switchover
            next(follower, None)
        await_no_remains(run)

    tell("lists,nodes=3,shards=2", story)


@pytest.mark.parametrize("follower", [copies.changes, copies.archive])
def test_the_log_of_a_removed_shard_is_not_kept_for_a_follower_that_was_given_up(follower):
    def story(run, node, *others):
        steps = follower(run, run.rng)
        next(steps)
        run.has_new_history = True
        with patch.object(copies._Service, "has_lost_log", return_value=True):
            next(steps, None)
        assert run.ctl(run.rng, "remove-shard", 1, seconds=30).status == 0
        await_no_remains(run)

    tell("lists,nodes=3,shards=2", story)


FLUSHES = [["FLUSHALL"], ["FLUSHDB"], ["MULTI", "FLUSHDB", "EXEC"], ["EVAL return(redis.call('FLUSHALL')) 0"]]


@pytest.mark.sample(4)
@pytest.mark.parametrize("rows", ["lists", "lists,nodes=3,shards=2"])
@pytest.mark.parametrize("flush", FLUSHES, ids=" ".join)
def test_a_standby_keeps_the_indexes_that_an_interrupted_flush_has_left(rows, flush):
    def story(run, node, *others):
        def copied():
            catch_up(run, standby)
            return [ask(standby, each) for each in ("EXISTS old", "FT._LIST", "FT.DICTDUMP words")]

        standby, *_ = follow(run)
        ask(node, "FT.CREATE i SCHEMA text TEXT", "FT.DICTADD words red", "HSET old text red")
        assert copied() == [1, [b"i"], [b"red"]]
        with patch.object(node.process.server.router.metadata, "define") as second_commit:
            run.driver.spawn(try_to_ask, node, *flush)
            assert run.wait(lambda: second_commit.called, 5)
            node.kill()
        run.await_health()
        assert copied() == [0, ask(node, "FT._LIST"), [b"red"]] == [0, [b"i"], [b"red"]]
        ask(node, *flush)
        assert copied() == [0, [], []]

    tell(rows, story)


@pytest.mark.sample(2)
@pytest.mark.parametrize("fault", ["pause", "partition"])
@pytest.mark.parametrize("shards", [1, 2])
def test_a_hung_node_of_a_standby_does_not_bring_an_old_definition_back(monkeypatch, fault, shards):
    def story(run, source):
        def hang_and_send(wire, requests, ask_all=Wire.ask_all):
            if b"DEFINE" in repr(requests).encode() and not hung:
                hung.append(node := wire.socket.node)
                node.pause() if fault == "pause" else run.standby.driver.network.isolate(node.process)
            return ask_all(wire, requests)

        nodes, hung = follow(run, f"lists,nodes=3,shards={shards}"), []
        run.insist(lambda: run.standby.ctl(run.rng, "drain", nodes[0].id).status == 0, "others lead")
        run.driver.sleep(3)
        monkeypatch.setattr(Wire, "ask_all", hang_and_send)
        ask(source, "FT.DICTADD words old")
        run.insist(lambda: hung, "the change is sent")
        ask(source, "FT.DICTADD words new")
        catch_up(run, next(each for each in nodes if each not in hung))
        hung[0].resume()
        run.standby.driver.network.heal()
        run.driver.sleep(3)
        assert [sorted(ask(each, "FT.DICTDUMP words")) for each in nodes] == [[b"new", b"old"]] * 3

    tell("lists", story)


@pytest.mark.parametrize("subscribes", [True, False], ids=["subscribe", "unsubscribe"])
def test_a_single_node_orders_subscriptions_behind_a_message_that_waits_for_an_earlier_transaction(subscribes):
    def story(run, node):
        early, late = Connection(node), Connection(node)
        early.ask("SUBSCRIBE news")
        with patch.object(Participant, "_closable_ts", lambda self: self.closed_ts):  # an earlier place holds it
            ask(node, "PUBLISH news old")
            late.send(["SUBSCRIBE news"]) if subscribes else early.send(["UNSUBSCRIBE news"])
            run.driver.sleep(0.05)
        assert early.receive() == [b"message", b"news", b"old"]
        if subscribes:
            assert late.receive()[0] == b"subscribe"
            ask(node, "PUBLISH news new")
            assert late.receive() == [b"message", b"news", b"new"]
        else:
            assert early.receive()[0] == b"unsubscribe"

    tell("lists", story)


@pytest.mark.parametrize("rows", ["lists", "lists,durability=memory"])
def test_an_idle_single_node_reaches_the_barrier_of_a_subscriber(monkeypatch, rows):
    def story(run, node):
        ask(node, "SET key 1", "TIME", "GET key")
        began = run.driver.now()
        assert Connection(node).ask("SUBSCRIBE news")[0] == b"subscribe" and run.driver.now() < began + 0.05

    monkeypatch.setattr(Feed, "_may_lag", lambda _: True)
    tell(rows, story)


def test_time_does_not_jump_when_the_wall_clock_nears_what_a_script_saw_before_it_was_set_back():
    def story(run, *nodes):
        for node in nodes:
            node.set_clock(3000)
        run.driver.sleep(0.5)
        ask(nodes[0], [b"EVAL", b"return redis.call('TIME')", b"1", b"key"], "SET key 1")
        for node in nodes:
            node.set_clock(0)
        run.driver.sleep(2.7)
        for node in nodes:
            _, (seconds, microseconds) = ask(node, "MULTI", "SET key 2", "TIME", "EXEC")
            assert run.driver.time_of(int(seconds) * 10**6 + int(microseconds)) < run.driver.now() + 0.01
        run.check_time(Connection(nodes[0]))

    tell("lists,nodes=3", story)
