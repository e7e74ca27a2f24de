"""Once a change of users, definitions, a standby's mark or a pause is answered, no node acts on the older state.

In most stories one node *lags*: what the others send it arrives 700 ms late, and what it sends arrives at once.
"""

import pytest

from makoredis.base.record import changed, wire_encode
from makoredis.cluster.net.messages import RaiseFloor, SettingsNews
from makoredis.server.execute.replayable import RecoveredRequests
from makoredis.server.net.stop.sequence import Save
from makoredis.server.request import homes
from makoredis.server.settings.floors import Floors
from makoredis.server.settings.model import PAUSE
from makoredis.server.transfer.standby import Mark
from makoredis.txn.authority import Authority
from makoredis.txn.shard.floor import Floor
from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.fast_path import Story
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.transactions.test_loans import HOME, LENDER, THIRD, HotWorld, script
from tests.sim.cluster.world import MS, Client, World, replies, requests

LAG_MS = 700
USER = "ACL SETUSER u on nopass ~* &* +@all"
SCRIPT = "EVAL redis.call('SET',KEYS[1],1);redis.call('SET',KEYS[2],1) 2 a b"
WRITES = [
    *("SET a 1", "MSET a 1 b 1", SCRIPT, "MULTI / SET a 1 / SET b 1 / EXEC", "RPOPLPUSH list a"),
    *("BLMOVE list a LEFT LEFT 0", "MULTI / CLIENT ID / SET a 1 / EXEC", "FLUSHALL", "FT.DICTADD words one"),
    *("FT.DROPINDEX kept", "MULTI / FT.DICTADD words one / CLIENT ID / EXEC"),
]  # fmt: skip


def library(number):
    body = f"if keys[1] then redis.call('SET', keys[1], {number}) end return {number}"
    return ["FUNCTION", "LOAD", "REPLACE", f"#!lua name=lib\nredis.register_function('f', function(keys) {body} end)"]


def led_by_one(shards=1, **settings):
    """Node 1 leads all groups, and a list and an index exist."""
    world = World(shards=shards, **settings)
    for group in range(shards + 1):
        if world.leader(group).id != 1:
            world.transfer(world.node(1), group)
    world.until(lambda: all(world.node(1).group(group).is_settled() for group in range(shards + 1)))
    assert world.ask(1, "RPUSH list x", "FT.CREATE kept PREFIX 1 doc: SCHEMA t TEXT", USER) == "OK"
    return world


def log_in(world, node, *more):
    client = world.send(node, "AUTH u any", *more)
    world.run(300)
    return client


def lag(world, node):
    world.slow.update({(other, node): LAG_MS * MS for other in world.members if other != node})


def change(world, *commands, node=1):
    client = world.send(node, *commands)
    world.until(lambda: len(replies(client)) == len(commands))
    assert not any(isinstance(reply, Exception) for reply in replies(client)), replies(client)
    return client.waited_ms()


def state(world, node=1):
    return [world.ask(node, line) for line in ("EXISTS a b", "LLEN list", "FT._LIST", "FT.DICTDUMP words")]


def standby_mark(token):
    return wire_encode(Mark(token, "source:1", "history", "consumer", 0, is_copying=False))


def set_mark(world, old, new):
    client = Client(world.node(1), [[b"MAKO", b"STANDBY", b"SET", old, standby_mark(new)]])
    world.until(lambda: replies(client))
    assert replies(client) == ["OK"]


# -- users


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("revocation", ["ACL DELUSER u", "ACL SETUSER u -@write -@scripting -@search"])
def test_a_user_that_lost_its_rights_changes_nothing(shards, revocation):
    world = led_by_one(shards)
    before, clients = state(world), [log_in(world, 3) for _ in WRITES]
    lag(world, 3)
    assert change(world, revocation) < 50
    for client, text in zip(clients, WRITES):
        client.say(*requests(text))
    world.run(4 * LAG_MS)
    assert state(world) == before
    for client, text in zip(clients, WRITES):
        is_refused = b"-NOPERM" in client.replies or b"-UNKNOWN" in client.replies
        assert client.session.closed_reason is not None if "DELUSER" in revocation else is_refused, text


@pytest.mark.parametrize("shards", [1, 3])
def test_a_change_of_another_user_delays_requests_and_runs_each_once(shards):
    world = led_by_one(shards)
    texts = ["INCR a", "MULTI / INCR a / INCR b / EXEC", "MULTI / CLIENT ID / INCR a / EXEC"]
    texts += ["KEYS list", "BLPOP queue 0"]
    change(world, "RPUSH queue x")
    clients = [log_in(world, 3) for _ in texts]
    lag(world, 3)
    change(world, "ACL SETUSER other on")
    for client, text in zip(clients, texts):
        client.say(*requests(text))
    world.run(2 * LAG_MS)
    world.heal()
    world.run(3 * LAG_MS)
    assert not any(b"\r\n-" in client.replies for client in clients)
    assert [replies(client)[-1] for client in clients[3:]] == [["list"], ["queue", "x"]]
    assert world.ask(1, "MGET a b") == ["3", "1"]


EDITS = [
    *("ACL SETUSER spare on nopass +@all", "ACL DELUSER default2", "ACL SETUSER default off"),
    *("CLIENT PAUSE 99999 WRITE", "CONFIG SET maxmemory 1 requirepass mine"),
    "MULTI / ACL SETUSER spare on / CONFIG SET maxmemory 1 / EXEC",
]  # fmt: skip


def edit_beside(edit, *changes):
    """Node 3 runs an edit for the user, and is cut off before it can send that. Then node 1 makes changes."""
    world = led_by_one()
    change(world, "ACL SETUSER default2 on")
    client, settings = log_in(world, 3), world.node(3).server.settings
    client.say(*requests(edit))
    settings._send_request = lambda send=settings._send_request: None if settings.local.pending else send()
    world.until(lambda: settings.local.pending)
    world.isolate(world.node(3))
    change(world, *changes)
    del settings._send_request
    world.heal()
    world.run(4000)
    assert not settings.local.pending
    return world, client


@pytest.mark.parametrize("edit", EDITS)
@pytest.mark.parametrize("revocation", [["ACL DELUSER u"], ["ACL DELUSER u", USER], ["ACL SETUSER u -@admin"]])
def test_an_edit_that_began_before_its_user_lost_the_right_is_dropped(edit, revocation):
    world, client = edit_beside(edit, *revocation)
    assert client.session.closed_reason is not None or str(replies(client)[-1]).startswith("UNKNOWN")
    for node in world.members:
        assert {*world.ask(node, "ACL USERS")} - {"u"} == {"default", "default2"}
        assert world.ask(node, "CONFIG GET maxmemory") == ["maxmemory", "0"]
        assert world.ask(node, "SET a 1") == "OK"


@pytest.mark.parametrize("other", ["ACL SETUSER u resetpass >new -flushall", "ACL DELUSER default2"])
def test_an_edit_outlasts_a_change_that_leaves_its_user_the_right(other):
    world, client = edit_beside("CONFIG SET maxmemory 1gb", other)
    assert replies(client)[-1] == "OK"
    assert world.ask(1, "CONFIG GET maxmemory") == ["maxmemory", str(2**30)]


def test_a_user_may_delete_itself_together_with_others():
    world = led_by_one()
    change(world, "ACL SETUSER v on")
    log_in(world, 3, "ACL DELUSER u v")
    assert world.ask(1, "ACL USERS") == ["default"]


def test_a_write_that_ran_before_the_change_is_answered_with_its_result():
    world = led_by_one()
    client = log_in(world, 3)
    world.cut((1, 3), is_noticed=False)
    client.say(*requests("INCR a"))
    world.run(20)
    change(world, "ACL SETUSER u -incr")
    world.cut((1, 3))
    world.heal()
    world.run(3000)
    assert replies(client) == ["OK", 1] and world.ask(1, "GET a") == "1"


def deleted_user_reads(text, *modes):
    """Node 3 gets the shard's log at once, and the metadata group's late. It gets no other copy of the users."""
    world = led_by_one()
    client = log_in(world, 3, *modes)
    del world.node(3).node.inbox.receivers[SettingsNews]
    world.node(3).group(0).is_silent = True
    change(world, "ACL DELUSER u", node=2)
    change(world, "SET a secret", "RPUSH empty secret", "PUBLISH channel secret")
    world.run(300)
    if text:
        client.say(*requests(text))
    world.run(200)
    world.node(3).group(0).is_silent = False
    world.run(3 * LAG_MS)
    assert b"secret" not in client.replies and client.session.closed_reason == "its user was deleted"


@pytest.mark.parametrize(
    "story", [("GET a",), ("GET a", "READONLY"), ("", "SUBSCRIBE channel"), ("", "BLPOP empty 0")], ids=" ".join
)
def test_a_deleted_user_reads_nothing_newer(story):
    deleted_user_reads(*story)


def parked_client_of_a_deleted_user(command="BLPOP empty 0", push="RPUSH empty secret"):
    world = led_by_one()
    client = log_in(world, 3, command)
    lag(world, 3)
    change(world, "ACL DELUSER u", push)
    world.run(4 * LAG_MS)
    assert b"secret" not in client.replies and world.ask(1, "EXISTS empty") == 1


def test_a_parked_client_of_a_deleted_user_gets_nothing():
    parked_client_of_a_deleted_user()
    parked_client_of_a_deleted_user("XREAD BLOCK 0 STREAMS empty $", "XADD empty * f secret")


def test_parked_clients_keep_their_order_through_a_change():
    world = led_by_one()
    clients = [log_in(world, node, "BLPOP empty 0") for node in (3, 1, 2)]
    change(world, library(1), "RPUSH empty 1 2 3")
    world.run(300)
    assert [replies(client)[-1][1] for client in clients] == ["1", "2", "3"]


@pytest.mark.parametrize(
    ("revocation", "login"),
    [
        ("ACL SETUSER w resetpass >new", "AUTH w old"),
        ("ACL SETUSER w off", "AUTH w old"),
        ("CONFIG SET requirepass new", "PING"),
    ],
)
def test_only_a_login_before_the_change_outlasts_its_credentials(revocation, login):
    world = led_by_one()
    change(world, "ACL SETUSER w on >old ~* +@all", "SET a secret")
    earlier = world.send(3, login)
    world.run(1)
    lag(world, 3)
    change(world, revocation)
    earlier.say(*requests("GET a"))
    world.run(1)
    later = world.send(3, login, "GET a")
    world.run(4 * LAG_MS)
    assert replies(earlier)[-1] == "secret" and b"secret" not in later.replies and later.session.closed_reason


def test_a_new_password_keeps_its_own_connection_on_a_node_whose_clock_is_ahead():
    world = led_by_one()
    world.node(3).skew_us = 20 * MS
    assert world.ask(3, "PING") == "PONG"
    client = world.send(3, "CONFIG SET requirepass new", "PING")
    world.run(300)
    assert replies(client) == ["OK", "PONG"] and client.session.closed_reason is None


def test_a_node_that_lags_knows_a_new_user_library_and_index():
    world = led_by_one()
    world.slow[1, 3] = 200 * MS
    world.run(1000)
    change(world, "ACL SETUSER w on >new +@all ~*", "FT.CREATE i SCHEMA t TEXT", library(1))
    clients = [world.send(3, line) for line in ("AUTH w new", "FT.SEARCH i *", "FT._LIST", "FUNCTION LIST", "AUTH w x")]
    world.run(2000)
    *found, libraries, refused = [replies(client)[0] for client in clients]
    assert found[:2] == ["OK", [0]] and sorted(found[2]) == ["i", "kept"]
    assert len(libraries) == 1 and str(refused).startswith("WRONGPASS")


def test_a_node_without_a_leader_answers_from_its_own_copy():
    world = led_by_one()
    world.cut(*[(other, 3) for other in (1, 2)], is_noticed=False)
    client = world.send(3, "FT._LIST", "AUTH w x")
    world.run(1000)
    assert replies(client)[0] == ["kept"] and str(replies(client)[1]).startswith("WRONGPASS")


def test_the_next_leader_has_the_floor():
    world = led_by_one(size=5)
    client = log_in(world, 3)
    lag(world, 3)
    change(world, "ACL DELUSER u")
    world.transfer(world.node(2))
    world.until(lambda: world.node(2).group().participant)
    assert world.node(2).group().participant.floor.refuses(client.session.request.authority)


def test_the_floor_is_in_checkpoints():
    world = led_by_one()
    floor = world.node(1).group().participant.floor.version
    assert floor > 0 and all(world.ask(node, "SET a 1", "SAVE") == "OK" for node in world.members)
    for process in world.up():
        process.crash()
    world.node(1).start()
    assert world.node(1).node.shards.snapshot.local[1].authority_floor == floor


# -- definitions


@pytest.mark.parametrize("call", ["FCALL f 1 a", "FCALL f 1 b", "FCALL f 2 b a", "FCALL f 0"])
def test_a_leader_that_lags_runs_the_new_function(call):
    world = SpreadWorld()
    leader = world.leader(0).id
    other = 3 if leader != 3 else 1
    change(world, library(1))
    world.slow[leader, other] = LAG_MS * MS
    assert change(world, library(2), node=leader) < LAG_MS, "it fetches the library from the third node"
    assert world.ask(other, call) == 2


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("call", ["FCALL f 1 a", "FCALL f 2 b a", "FCALL f 0", "MULTI / CLIENT ID / FCALL f 0 / EXEC"])
def test_a_follower_that_lags_runs_the_new_function(shards, call):
    world = led_by_one(shards)
    change(world, library(1))
    lag(world, 3)
    change(world, library(2))
    reply = world.ask(3, *call.split(" / "))
    assert (reply[-1] if isinstance(reply, list) else reply) == 2


@pytest.mark.parametrize("shards", [1, 3])
def test_a_follower_that_lags_uses_the_new_index(shards):
    world = led_by_one(shards)
    change(world, "HSET doc:1 t word", "HSET new:1 t word")
    lag(world, 3)
    change(world, "FT.DROPINDEX kept", "FT.CREATE kept PREFIX 1 new: SCHEMA t TEXT")
    search, drop = world.send(3, "FT.SEARCH kept word NOCONTENT"), world.send(3, "PING")
    world.until(lambda: replies(search))
    assert replies(search) == [[1, "new:1"]]
    change(world, "FT.DROPINDEX kept", "FT.CREATE kept PREFIX 1 doc: SCHEMA t TEXT")
    drop.say(*requests("FT.DROPINDEX kept DD"))
    world.until(lambda: len(replies(drop)) == 2)
    assert [world.ask(1, "EXISTS doc:1"), world.ask(1, "EXISTS new:1")] == [0, 1]


def test_a_follower_that_lags_drops_the_index_that_an_alias_names_now():
    world = led_by_one()
    change(world, "FT.CREATE other SCHEMA t TEXT", "FT.ALIASADD alias kept")
    world.run(300)
    lag(world, 3)
    change(world, "FT.ALIASUPDATE alias other")
    assert world.ask(3, "FT.DROPINDEX alias") == "OK" and world.ask(1, "FT._LIST") == ["kept"]
    change(world, "FT.DROPINDEX kept")
    assert isinstance(world.ask(3, "FT.DROPINDEX kept"), Exception)


# -- a standby's mark


@pytest.mark.parametrize("shards", [1, 3])
def test_the_writes_of_a_fenced_writer_arrive_too_late(shards):
    world = led_by_one(shards)
    set_mark(world, b"", b"first")
    writers = [world.send(node, "MAKO STANDBY ATTACH first") for node in (3, 3)]
    world.run(300)
    world.slow[3, 1] = LAG_MS * MS
    for writer, text in zip(writers, ("SET a old", "MSET a old b old")):
        writer.say(*requests(text))
    world.run(10)
    set_mark(world, b"first", b"second")
    change(world, "MAKO STANDBY ATTACH second", "MSET a new b new")
    world.run(3 * LAG_MS)
    assert world.ask(1, "MGET a b") == ["new", "new"]


# -- pauses


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("mode", ["WRITE", "ALL"])
def test_nothing_changes_during_a_pause(shards, mode):
    world = led_by_one(shards)
    writes = [text for text in WRITES if "FLUSH" not in text and "list" not in text]
    before, clients = state(world), [log_in(world, 3) for _ in writes]
    change(world, "SET short 1 PX 500")
    lag(world, 3)
    change(world, f"CLIENT PAUSE 60000 {mode}")
    version = world.node(1).node.shards.version()
    for client, text in zip(clients, writes):
        client.say(*requests(text))
    world.run(3 * LAG_MS)
    world.heal()
    world.run(12_000)  # longer than the request timeout
    assert state(world, 2) == before and world.node(1).node.shards.version() == version
    change(world, "CLIENT UNPAUSE", node=2)
    world.run(1000)
    for client, text in zip(clients, writes):
        assert len(replies(client)) == 1 + len(requests(text)) and b"\r\n-" not in client.replies, text
    assert state(world) == [2, 1, [], ["one"]]


def test_a_pause_outlives_its_node_and_ends_by_itself():
    world = led_by_one()
    change(world, "CLIENT PAUSE 5000 WRITE")
    world.node(1).crash()
    writer = world.send(2, "INCR a")
    world.until(lambda: replies(writer))
    assert replies(writer) == [1] and 4900 < writer.waited_ms() < 5200


def test_a_shorter_pause_at_the_same_time_does_not_end_a_longer_one():
    world = led_by_one()
    world.slow[1, 3] = world.slow[3, 1] = 50 * MS
    short = world.send(3, "CLIENT PAUSE 1000 WRITE")
    world.until(lambda: world.node(3).server.settings.local.pending)
    change(world, "CLIENT PAUSE 60000 WRITE")
    world.run(2000)
    writer = world.send(3, "INCR a")
    world.run(1000)
    assert replies(short) == ["OK"] and not replies(writer)


def test_a_pause_holds_behind_one_from_a_clock_that_was_ahead():
    world = led_by_one()
    local = world.node(1).server.settings.local
    world.node(1).deliver(lambda: local.submit(local.edits({PAUSE: [b"%d" % (1 << 50), b"10"]})))
    world.run(1000)
    change(world, "CLIENT PAUSE 1000 WRITE")
    writer = world.send(3, "INCR a")
    world.until(lambda: replies(writer))
    assert 900 < writer.waited_ms() < 1200


def test_a_node_that_missed_the_end_of_a_pause_follows_the_next_one():
    world = led_by_one()
    change(world, "CLIENT PAUSE 60000 WRITE")
    world.isolate(world.node(3))
    change(world, "CLIENT UNPAUSE", "CLIENT PAUSE 3000 WRITE")
    world.heal()
    writer = world.send(3, "INCR a")
    world.run(4000)
    assert replies(writer) == [1]


def test_a_node_that_saves_at_its_stop_writes_nothing_during_a_pause():
    world = led_by_one()
    client = log_in(world, 3, "MULTI", "SET a 1")
    world.slow[3, 1] = 50 * MS
    client.say(*requests("EXEC"))
    world.run(1)
    change(world, "CLIENT PAUSE 60000 WRITE")
    world.node(3).deliver(lambda: world.node(3).server.stop.begin(Save(lambda: True, lambda: True)))
    world.run(2000)
    assert world.ask(1, "EXISTS a") == 0


def pause_waits_for_an_undecided_transaction():
    world = led_by_one(3)
    world.slow[1, 3] = 150 * MS
    writer = world.send(3, "MSET a 1 b 1")
    world.run(20)
    change(world, "CLIENT PAUSE 60000 WRITE")
    version = world.node(1).node.shards.version()
    world.run(4 * LAG_MS)
    assert world.node(1).node.shards.version() == version and replies(writer) == ["OK"]


def test_a_pause_waits_for_an_undecided_transaction():
    pause_waits_for_an_undecided_transaction()


def test_a_guest_that_waits_for_its_loan_does_not_run_during_a_pause(monkeypatch):
    monkeypatch.setattr(homes, "RIVAL_SHARE_MAX", 2.0)
    world = HotWorld()
    world.slow[HOME, LENDER] = 150 * MS
    writer = world.send(THIRD, script("b", "c"))
    world.until(lambda: world.node(HOME).server.scheduler.home_last._in_flight)
    change(world, "CLIENT PAUSE 60000 WRITE", node=THIRD)
    world.run(2000)
    assert world.ask(THIRD, "MGET b c") == [None, None] and not replies(writer)
    change(world, "CLIENT UNPAUSE")
    world.run(2000)
    assert replies(writer) == [1] and world.ask(THIRD, "MGET b c") == ["1", "1"]


# -- faults


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_a_change_waits_for_no_minority(fault):
    world = led_by_one(3)
    getattr(world.node(3), fault)()
    assert change(world, "ACL DELUSER u", library(1), "CLIENT PAUSE 1 WRITE", node=2) < 50


def test_a_change_is_not_confirmed_while_a_shard_may_not_know_it():
    world = World(shards=3, replication_factor=1)
    away = world.leader(next(shard for shard in (1, 2, 3) if world.leader(shard) is not world.leader(0)))
    world.isolate(away)
    node = world.leader(0).id
    assert change(world, "CONFIG SET maxmemory 1gb", node=node) < 1000
    client = world.send(node, USER)
    world.until(lambda: replies(client), 40_000)
    assert str(replies(client)[0]).startswith("UNKNOWN the change is committed")


@pytest.mark.parametrize("command", ["ACL DELUSER u", "MULTI / ACL DELUSER u / EXEC"])
def test_a_repeated_deletion_is_not_confirmed_either(command):
    world = World(shards=3, replication_factor=1)
    node = world.leader(0).id
    change(world, USER, node=node)
    world.isolate(world.leader(next(shard for shard in (1, 2, 3) if world.leader(shard) is not world.leader(0))))
    for _ in range(2):
        client = Client(world.node(node), requests(command))
        world.run(1000)
        world.until(lambda client=client: len(replies(client)) == len(requests(command)), 40_000)
        assert str(replies(client)[-1]).startswith("UNKNOWN the change is committed")


def test_a_command_that_changes_no_definition_waits_for_no_shard():
    world = World(size=4, witnesses=(4,), shards=3, replication_factor=1)
    away = world.leader(next(shard for shard in (1, 2, 3) if world.leader(shard) is not world.leader(0)))
    world.isolate(away)
    create = "FT.CREATE i SCHEMA t TEXT"
    world.send(4, create)
    world.run(2000)
    client = world.send(4, "FT._LIST", create)
    world.run(1000)
    assert [str(reply) for reply in replies(client)] == ["['i']", "Index already exists"]


def test_a_node_without_the_shard_hears_of_the_floor_before_a_later_message():
    world = World(size=3, shards=1, replication_factor=2)
    stranger = world.stranger()
    if world.leader(0) is stranger:
        world.transfer(world.leader(), 0)
    world.run(300)
    leader = world.leader().id
    change(world, USER, node=leader)
    client = log_in(world, stranger.id, "SUBSCRIBE channel")
    change(world, "PUBLISH channel public", node=leader)
    world.run(300)
    for kind in (SettingsNews, RaiseFloor):
        del stranger.node.inbox.receivers[kind]
    stranger.group(0).is_silent = True
    change(world, "ACL DELUSER u", "PUBLISH channel secret", node=leader)
    world.run(500)
    assert b"public" in client.replies and b"secret" not in client.replies


def test_a_floor_above_the_metadata_log_does_not_stop_the_cluster():
    """A recovery can lose the entry that a shard's floor names."""
    world = led_by_one(3)
    authority = world.node(3).node.shards.authority
    world.node(3).deliver(lambda: authority.raise_floor(authority.known + 60_000 * MS))
    world.run(10)
    assert world.ask(3, "MSET a 1 b 1") == "OK"


def outdated_record_is_in_the_pools():
    """The leader never gets the request, so its successor finds it only in the pools."""
    story = Story()
    for group in (0, 1):
        if story.leader(group) is not story.first:
            story.transfer(story.first, group)
    story.run(300)
    change(story, USER, node=story.first.id)
    client = log_in(story, story.near.id)
    story.cut(*[(other, story.near.id) for other in story.near.peers()], is_noticed=False)
    story.cut((story.near.id, story.first.id), is_noticed=False)
    change(story, "ACL DELUSER u", node=story.first.id)
    client.say(*requests("RPUSH k 1"))
    story.until(lambda: all(each.group().fast.pool.records for each in story.others))
    story.lose_entries()
    assert story.ask(story.successor().id, "LLEN k") == 0


def test_a_new_leader_recovers_no_outdated_request_of_the_fast_path():
    outdated_record_is_in_the_pools()


# -- mutations


def ignore_floor(monkeypatch):
    monkeypatch.setattr(Floor, "refuses", lambda self, version: False)
    parked_client_of_a_deleted_user()


def floor_past_waiters(monkeypatch):
    monkeypatch.setattr(Participant, "unfinished", lambda self: set())
    pause_waits_for_an_undecided_transaction()


def answer_before_floor(monkeypatch):
    monkeypatch.setattr(Floors, "lacking", lambda self, version: [])
    pause_waits_for_an_undecided_transaction()


def replay_outdated(monkeypatch):
    run = RecoveredRequests.run
    monkeypatch.setattr(
        RecoveredRequests,
        "run",
        lambda self, leader, records: run(self, leader, [changed(r, authority=1 << 62) for r in records]),
    )
    outdated_record_is_in_the_pools()


def serve_while_behind(monkeypatch):
    monkeypatch.setattr(Authority, "_update", lambda self: setattr(self, "valid", self.known))
    deleted_user_reads("GET a", "READONLY")


@pytest.mark.parametrize(
    "mutation", [ignore_floor, floor_past_waiters, answer_before_floor, replay_outdated, serve_while_behind]
)
def test_a_mutation_is_noticed(mutation, monkeypatch):
    with pytest.raises(AssertionError, match=r"secret|version|LLEN"):
        mutation(monkeypatch)
