"""The presets of `make sim` reach what they are for, and their checks notice broken rules."""

import re
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest

from makoredis.base.errors import ClientError
from makoredis.cluster.checkpoints.snapshots import SnapshotReceiver
from makoredis.cluster.directory.journal_copy import JournalCopy
from makoredis.cluster.membership import driver
from makoredis.commands.guards import Guards
from makoredis.consensus.progress import Progress
from makoredis.server.crossshard.delta_fetch import Borrowing
from makoredis.server.crossshard.scheduler import Scheduler
from makoredis.server.execute.leader import Leader
from makoredis.txn.shard.commit.home import Home
from tests.feed_history import History
from tests.sim.cluster.restarts import RestartChecker
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, Client
from tests.sim.run import PRESETS
from tests.sim.seeds import cover
from tests.swarm.census import Census
from tests.swarm.connection import Connection
from tests.swarm.hunt import play
from tests.swarm.levels import NEW_FORM
from tests.swarm.placement import move_replica
from tests.swarm.plan import draw
from tests.swarm.simulated import Node
from tests.swarm.test_findings import tell
from tests.swarm.test_seeds import check, first_failure

CHASE = "strings,nodes=3,shards=3,chase=3,isolate,kill"
PLACED = "strings,nodes=4,shards=2,replication_factor=3,zone=abc,chase=3,kill,move-replica"
SHORT = {
    "foretold": f"{CHASE},hashes",
    "fast-path": "strings,nodes=5,fast_path=always,chase=2",
    "checkpoints": "strings,chase=2",
    "mistakes": "strings,nodes=3,chase=2",
    "lost-majority": "strings,nodes=5,shards=3,replication_factor=3,chase=1",
    "restarted": "strings,nodes=3,shards=3,chase=1",
    "upgrades": "strings,nodes=3,shards=2,chase=2",
    "resizing": "strings,nodes=3,shards=2,chase=2,kill",
    "large-keys": "lists,nodes=3,shards=2,chase=1,kill,large_keys.ABANDONED_SECONDS=1",
}
"""With these rows, or else those of `CHASE`, a preset has one short seed."""
WANTED = {
    "crowd": {"borrowed": 20, "joined": 20},
    "throng": {"parts beside locks": 3, "parts by shards": 3},
    "loans": {"loans": 20},
    "foretold": {"silence": 1, "half-close": 1, "wakes": 1, "touches": 1, "frames": 1},
    "replicas": {"refused conditions": 3},
    "fast-path": {"fast": 1, "lost-entries": 1},
    "checkpoints": {"loaded checkpoints": 20},
    "resizing": {"add-shard": 1, "remove-shard": 1, "counted leaders": 2, "counted snapshots": 2},
    "large-keys": {"last steps": 1, "kill": 1},
    "upgrades": {"late-step-back": 1, "new forms": 1},
    "mistakes": {"stranger": 1, "empty-disk": 1},
    "lost-majority": {"lost-majority": 1},
    "restarted": {"restarted-survivors": 1},
    "once": {"once": 1, "crowd": 1},
    "listening": dict.fromkeys(History(lambda: 0).counts(), 1),
}
SMALL_LOGS = "checkpoint_log_bytes=1500,log_keep_bytes=1000"
SHAPES = {
    "standalone": (
        f"strings,{SMALL_LOGS},kill,add-shard,remove-shard,census,crowd",
        {"kill": 3, "loaded checkpoints": 10, "add-shard": 1, "remove-shard": 1, "counted leaders": 2, "crowd": 2},
    ),
    "replicas that were away": (f"{CHASE},{SMALL_LOGS},shards=1,crowd", {"kill": 1, "snapshots": 2}),
    "moves while shards change": (
        f"{PLACED},chase=2,add-shard,remove-shard,census",
        {"move-replica": 1, "add-shard": 1, "remove-shard": 1, "kill": 1},
    ),
    "cold large keys": (
        f"{PRESETS['large-keys']},{SHORT['large-keys']},cold-values=always",
        {"busy-key": 1, "kill": 1, "counts beside a staged key": 1},
    ),
    "fast path on three nodes with paxos": (
        f"{PRESETS['fast-path']},strings,nodes=3,consensus=paxos,fast_path=always,chase=2,kill",
        {"fast": 1},
    ),
}
"""Each has its rows, and what has to happen."""
SEED_COUNTS = {"foretold": 300, "replicas": 600, "fast-path": 200, "checkpoints": 20, "resizing": 120, "large-keys": 30}
SEED_COUNTS |= dict.fromkeys(("upgrades", "mistakes", "lost-majority", "restarted", "logins"), 100)
FULL_SEEDS = 20
"""This many seeds of a long search draw further rows. The others are short, and cost a tenth as much."""


@pytest.fixture
def counts(monkeypatch):
    """Counts how often requests have shared some work."""

    def spy(owner, name, count):
        def call(*arguments, **options):
            found.update(count(*arguments))
            return real(*arguments, **options)

        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, call)

    def count_parts(leader, participant, batch, others, writes):
        in_place = participant.in_place
        is_free = [in_place.is_free(each.names(), is_exclusive=each.is_write) for each in others]
        awaited = {frozenset().union(*in_place.awaited_shards(each.names()).values()) for each in [*others, *writes]}
        is_split = not all(is_free) and (any(is_free) or bool(writes))
        return {"parts beside locks": is_split, "parts by shards": len(awaited) > 1}

    def count_staged(census, words):
        spaces = [space for node in census.run.nodes() if node.is_up for space in node.process.node.spaces()]
        is_staged = any(each.staged and each.staged.size for each in spaces)
        return {"counts beside a staged key": is_staged and words in census.counts}

    found = Counter()
    spy(Census, "_send", count_staged)
    spy(SnapshotReceiver, "install", lambda *_: {"snapshots": 1})
    spy(Connection, "ask", lambda _, *requests: {"new forms": f"SET {NEW_FORM} 1" in requests})
    spy(Leader, "_run_others", count_parts)
    spy(Borrowing, "_borrow", lambda *_: {"borrowed": 1})
    spy(Home, "commit", lambda *_: {"loans": 1})
    spy(Scheduler, "_combine", lambda _, group, results: {"joined": len(group.members[1:])})
    spy(RestartChecker, "_restart", lambda *_: {"loaded checkpoints": 1})
    spy(Node, "kill", lambda node: {"fast": node.is_up and node.process.server.requests.fast_path.success_count})
    spy(JournalCopy, "last_step", lambda *_: {"last steps": 1})
    return found


def short_rows(kind):
    return f"{PRESETS[kind]},{SHORT.get(kind, CHASE)}"


def reach(rows, wanted, counts):
    def run(seed):
        counts.clear()
        return check(draw(seed, "sim", rows, is_exact=True)).succeeded + counts

    cover(run, [0], wanted)


@pytest.mark.release
@pytest.mark.parametrize("kind", WANTED)
def test_a_preset_reaches_its_subject(kind, counts):
    reach(short_rows(kind), WANTED[kind], counts)


@pytest.mark.release
@pytest.mark.parametrize("name", SHAPES)
def test_nothing_is_wrong_in_another_shape(name, counts):
    reach(*SHAPES[name], counts)


def test_a_large_key_moves_in_steps_and_is_counted_once(counts):
    def story(run, *nodes):
        census = Census(run, run.rng)
        for _ in range(10):
            if counts["last steps"] < 5:
                census.move_large_key()

    tell(short_rows("large-keys"), story)
    assert counts["last steps"] >= 5 and counts["counts beside a staged key"], counts


@pytest.mark.long
@pytest.mark.parametrize(("kind", "seed"), [(kind, at) for kind, count in SEED_COUNTS.items() for at in range(count)])
def test_nothing_is_wrong_in_a_preset(kind, seed):
    check(draw(seed, "sim", PRESETS[kind] if seed < FULL_SEEDS else short_rows(kind), is_exact=seed >= FULL_SEEDS))


def test_a_reply_of_another_type_with_the_same_text_is_noticed(monkeypatch):
    def send(socket, data, real=ClientSocket.send):
        real(socket, bytes(data).replace(b"+string\r\n", b"$6\r\nstring\r\n"))
        return len(data)

    def story(run, node):
        run.clients.all[0].send_at_rest(0, [[b"SET", b"1:a", b"1"], [b"TYPE", b"1:a"]])

    monkeypatch.setattr(ClientSocket, "send", send)
    tell("strings", story)
    with pytest.raises(AssertionError, match="a reply is wrong"):
        tell("strings,exact-replies", story)


def test_replicas_move_and_a_dead_node_is_replaced():
    rows = f"{PLACED},dead_after_ms=1500,unattended-death"
    cover(lambda seed: check(draw(seed, "sim", rows, is_exact=True)).succeeded, [0], {"unattended-death": 1})


@pytest.mark.long
def test_a_dead_node_that_keeps_its_replicas_is_noticed():
    plan = draw(0, "sim", f"{PLACED},shards=4,dead_after_ms=1000000,unattended-death", is_exact=True)
    assert "the placement converges" in play(plan).problem


def test_a_vote_for_a_replica_that_has_not_caught_up_is_noticed(monkeypatch):
    def story(run, *nodes):
        next(each for each in nodes if not each.process.has_group(1)).kill()
        for _ in range(10):
            move_replica(run, run.rng)

    monkeypatch.setattr(Progress, "is_caught_up", lambda *arguments: True)
    monkeypatch.setattr(driver, "_caught_up", lambda status: [*status.peers])
    with pytest.raises(AssertionError, match="before it has caught up"):
        tell("strings,nodes=4,replication_factor=3", story)


def test_a_record_that_is_stored_in_a_second_commit_is_noticed(monkeypatch):
    def store_later(guards, access, replies, store=Guards._store):
        def keep(effect, process=System.current):
            request = [b"SET", effect.key, effect.value, b"EX", b"600"]
            process.world.clock.after(10 * MS, lambda: process.is_up and Client(process, [request]))

        view = {"find": access.find, "protocol": access.protocol, "database": access.database}
        store(guards, SimpleNamespace(**view, apply=keep), replies)

    monkeypatch.setattr(Guards, "_store", store_later)
    assert re.search("twice|duplicate", first_failure("strings,crowd,crowd-resends").problem)


def test_a_shard_that_keeps_its_part_of_a_failed_block_is_noticed(monkeypatch):
    def note_start(guards, access, refusal, answer=Guards.answer):
        guards.roll_back = partial(access.rollback_to, len(access.effects), len(access.undo))
        guards.start = len(access.effects)
        return answer(guards, access, refusal)

    def keep_a_part(guards, access, replies, finish=Guards.finish):
        try:
            finish(guards, access, replies)
        except ClientError as error:
            kept = [each for each in access.effects[guards.start :] if b"{b}" in each.key]
            guards.roll_back()
            for effect in kept:
                access.apply(effect)
            replies[0] = b"-%b\r\n" % error.text.encode()

    def receive_as_aborted(connection, seconds=None, receive=Connection.receive):
        """The client hears the right error, so only the data shows the fault."""
        reply = receive(connection, seconds)
        return reply[0] if isinstance(reply, list) and "EXECABORT" in repr(reply[:1]) else reply

    monkeypatch.setattr(Guards, "answer", note_start)
    monkeypatch.setattr(Guards, "finish", keep_a_part)
    monkeypatch.setattr(Connection, "receive", receive_as_aborted)
    assert re.search("G1a|duplicate", first_failure("strings,shards=3,crowd,crowd-resends").problem)
