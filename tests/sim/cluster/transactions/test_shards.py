"""Nodes with several shards, server and all: what a client is answered whose requests do not just run in a row."""

from hashlib import sha1

import pytest

from makoredis.server.execute import limits as constants
from tests.sim.cluster.world import Client, ShardsWorld, ask

LIBRARY = b"#!lua name=l\nredis.register_function('f', function() return 1 end)"


@pytest.mark.parametrize(
    ("requests", "replies"),
    [
        ([[b"SET", b"a", b"1"], [b"PING"], [b"SET", b"b", b"2"]], b"+OK\r\n+PONG\r\n+OK\r\n"),
        ([[b"MSET", b"a", b"1", b"b", b"2"], [b"SET", b"c", b"3"]], b"+OK\r\n+OK\r\n"),
        ([[b"RPUSH", b"a", b"1"], [b"BLPOP", b"b", b"a", b"0"]], b":1\r\n*2\r\n$1\r\na\r\n$1\r\n1\r\n"),
        ([[b"SET", b"a", b"1"], [b"BLPOP", b"b", b"0"], [b"SET", b"c", b"3"]], b"+OK\r\n"),
    ],
)
def test_who_has_shut_down_its_side_is_answered(requests: list[list[bytes]], replies: bytes) -> None:
    """But it is not waited for until it gets an element that it may never see."""
    world = ShardsWorld()
    client = Client(world.member(leads=False))
    client.say(*requests)
    world.run(1)
    client.say()
    world.run(3000)
    assert client.replies == replies
    assert client.session.closed_reason is not None


def test_libraries_are_loaded_once_through_each_master() -> None:
    """So do clients for clusters, where masters have libraries of their own. Who asks one twice hears the error."""
    world = ShardsWorld()
    clients = [Client(process) for process in world.processes.values()]
    other = LIBRARY.replace(b"1", b"2")

    def ask(client: Client, *words: bytes) -> bytes:
        client.replies = b""
        client.say([b"FUNCTION", *words])
        world.run(1000)
        return client.replies

    assert [ask(client, b"LOAD", LIBRARY) for client in clients] == [b"$1\r\nl\r\n"] * 3
    exists = b"-ERR Library 'l' already exists\r\n"
    assert [ask(client, b"LOAD", LIBRARY) for client in clients] == [exists] * 3
    assert ask(clients[0], b"LOAD", b"REPLACE", other) == b"$1\r\nl\r\n"
    assert ask(clients[1], b"LOAD", LIBRARY) == exists, "that is another one"
    payload = ask(clients[0], b"DUMP").partition(b"\r\n")[2][:-2]
    assert [ask(client, b"DELETE", b"l") for client in clients] == [b"+OK\r\n"] * 3
    assert ask(clients[2], b"DELETE", b"l") == b"-ERR Library not found\r\n"
    assert [ask(client, b"RESTORE", payload) for client in clients] == [b"+OK\r\n"] * 3
    assert ask(clients[1], b"RESTORE", payload) == b"-ERR Library l already exists\r\n"
    for process in world.processes.values():
        process.stall(60)
    world.run(3000)
    assert ask(clients[0], b"DELETE", b"l") == b"+OK\r\n"
    for process in world.processes.values():
        process.stall(60)
    world.run(3000)
    assert ask(clients[1], b"DELETE", b"l") == b"-ERR Library not found\r\n", "that is no answer to the same client"


@pytest.mark.parametrize("apart_ms", [0, 2])
def test_what_follows_a_library_and_a_message(apart_ms: int) -> None:
    """Of what the group of all nodes is asked, the later request may be answered first."""
    world = ShardsWorld()
    client = Client(world.member(leads=False))
    requests = [[b"FUNCTION", b"LOAD", LIBRARY], [b"PUBLISH", b"c", b"m"], [b"SET", b"a", b"1"]]
    for some in [[each] for each in requests] if apart_ms else [requests]:
        client.say(*some)
        world.run(apart_ms)
    world.run(5000)
    assert client.replies == b"$1\r\nl\r\n:0\r\n+OK\r\n"


def test_what_follows_a_message_when_the_leader_is_deposed() -> None:
    world = ShardsWorld()
    leader = world.member(leads=True)
    world.isolate(leader)
    client = Client(leader)
    client.say([b"PUBLISH", b"c", b"m"], [b"SET", b"a", b"1"])
    world.run(3000)
    assert not client.replies and not leader.group().is_leader
    world.heal()
    world.run(5000)
    assert client.replies == b":0\r\n+OK\r\n"


@pytest.mark.parametrize("first", [[b"PING"], [b"READONLY"]])
def test_a_script_with_many_unnamed_keys_is_not_overtaken(first: list[bytes]) -> None:
    """It goes on in the next turn, when it has not asked another node yet."""
    world = ShardsWorld()
    client = Client(world.member(leads=False))
    touch = b"for i = 1, 600 do redis.call('GET', 'k' .. i) end return 'done'"
    client.say(first, [b"EVAL", touch, b"0"], [b"PING"])
    world.run(3000)
    assert client.replies.endswith(b"\r\n$4\r\ndone\r\n+PONG\r\n")


@pytest.mark.parametrize(("name", "arguments"), [(b"HGET", [b"field"]), (b"HLEN", [])])
def test_a_command_that_older_leaders_do_not_know(name: bytes, arguments: list[bytes]) -> None:
    """One that is run in series, and one that is not. It once ended each leader that it came to."""
    world = ShardsWorld()
    process = world.member(leads=False)
    for older in world.processes.values():
        if older is not process:
            server = older.server
            del server.routes.by_name[name.decode()]
            server.routes.direct.pop(name)
    clients = [Client(process) for _ in range(3)]
    for key, client in zip((b"a", b"b", b"c"), clients):
        client.say([name, key, *arguments])
    world.run(3000)
    replies = [client.replies for client in clients]
    assert replies == [b"$-1\r\n" if arguments else b":0\r\n"] * 3, "their own node runs it on the leaders' values"


def test_who_is_told_that_its_request_has_failed_waits_no_more() -> None:
    world = ShardsWorld()
    process = world.member(leads=False)
    client, other = Client(process), Client(process)
    waiting = process.server.waiting
    client.say([b"BLPOP", b"a", b"0"])
    world.run(1500)
    assert not client.replies and waiting.waiters()
    assert ask(world, process, "CONFIG SET request-timeout-ms 3000") == b"+OK\r\n"
    world.isolate(process)
    world.run(6000)
    assert not client.replies and client.session.closed_reason
    assert not waiting.waiters()
    other.say([b"CLIENT", b"UNBLOCK", b"%d" % client.session.id])
    world.run(100)
    assert other.replies == b":0\r\n"


def test_info_counts_the_keys_that_clients_wait_for() -> None:
    world = ShardsWorld()
    process = world.member(leads=False)
    first, second, other = Client(process), Client(process), Client(process)
    first.say([b"BLPOP", b"a", b"b", b"0"])
    second.say([b"XGROUP", b"CREATE", b"s", b"g", b"$", b"MKSTREAM"])
    world.run(1500)
    second.say([b"XREADGROUP", b"GROUP", b"g", b"c", b"BLOCK", b"0", b"STREAMS", b"s", b">"])
    world.run(500)
    other.say([b"INFO", b"clients"])
    world.run(100)
    assert b"total_blocking_keys:3\r\ntotal_blocking_keys_on_nokey:1\r\n" in other.replies


COUNT = b"return redis.call('INCR', KEYS[1])"


@pytest.mark.parametrize("leads", [True, False])
def test_a_pipeline_of_scripts_waits_for_the_disks_once(leads: bool) -> None:
    world = ShardsWorld()
    client = Client(world.member(leads=leads))
    client.say([b"PING"])
    world.run(100)
    scripts = [[b"EVAL", COUNT, b"1", b"k%d" % (number % 10)] for number in range(30)]
    client.say(*scripts, [b"EVAL", b"wrong", b"0"], [b"MSET", b"a", b"1", b"b", b"2"], [b"GET", b"a"])
    world.run(40)
    said = client.replies.removeprefix(b"+PONG\r\n").split(b"\r\n")
    assert said[:30] == [b":1"] * 10 + [b":2"] * 10 + [b":3"] * 10
    assert said[30].startswith(b"-ERR Error compiling script")
    assert said[31:] == [b"+OK", b"$1", b"1", b""]


def test_scripts_that_take_long_let_others_in_between(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(constants, "PIPELINE_SECONDS_MAX", -1.0)
    world = ShardsWorld()
    process = world.member(leads=False)
    client = Client(process)
    client.say([b"PING"])
    world.run(100)
    before = process.node.shards.version()
    client.say(*[[b"EVAL", COUNT, b"1", b"a"]] * 5)
    world.run(1000)
    assert client.replies == b"+PONG\r\n:1\r\n:2\r\n:3\r\n:4\r\n:5\r\n"
    assert process.node.shards.version() == before + 5
    client.say(*[[b"EVAL", b"return 6", b"0"]] * 3, [b"PING"], [b"MSET", b"a", b"8", b"b", b"9"], [b"GET", b"a"])
    world.run(1000)
    assert client.replies.endswith(b":5\r\n:6\r\n:6\r\n:6\r\n+PONG\r\n+OK\r\n$1\r\n8\r\n")


def test_scripts_that_touch_many_unnamed_keys_run_one_by_one() -> None:
    world = ShardsWorld()
    client = Client(world.member(leads=False))
    touch = b"for i = 1, 1100 do redis.call('GET', ARGV[1] .. i) end return ARGV[1]"
    client.say(*([b"EVAL", touch, b"0", name] for name in (b"a", b"b")), [b"PING"])
    world.run(5000)
    assert client.replies == b"$1\r\na\r\n$1\r\nb\r\n+PONG\r\n"


def test_each_script_of_a_pipeline_is_answered_when_nobody_leads() -> None:
    world = ShardsWorld()
    process = world.member(leads=False)
    client = Client(process)
    world.run(1500)
    assert ask(world, process, "CONFIG SET request-timeout-ms 3000") == b"+OK\r\n"
    client.say(*[[b"EVAL", COUNT, b"1", b"a"]] * 3, [b"PING"])
    world.until(lambda: client.session.wait.reason)
    world.isolate(process)
    world.run(6000)
    replies = client.replies.split(b"\r\n")
    assert len(replies) == 5 and replies[3] == b"+PONG"
    assert all(reply.startswith(b"-UNKNOWN") for reply in replies[:3])


@pytest.mark.parametrize("tracks", [[b"ON"], [b"ON", b"OPTIN"]])
def test_who_has_waited_for_a_key_is_told_when_it_changes(tracks: list[bytes]) -> None:
    """Though it was told of an earlier change while it waited."""
    world = ShardsWorld()
    client, other = Client(world.member(leads=False)), Client(world.member(leads=True))
    other.say([b"XADD", b"s", b"1", b"f", b"v"])
    world.run(1000)
    caching = [[b"CLIENT", b"CACHING", b"YES"]] if b"OPTIN" in tracks else []
    wait = [b"XREAD", b"BLOCK", b"0", b"STREAMS", b"s", b"$"]
    client.say([b"HELLO", b"3"], [b"CLIENT", b"TRACKING", *tracks], *caching, wait)
    world.run(1000)
    for request in ([b"XDEL", b"s", b"1"], [b"XADD", b"s", b"2", b"f", b"v"], [b"XADD", b"s", b"3", b"f", b"v"]):
        other.say(request)
        world.run(1500)
    _, value, behind = client.replies.partition(b"$1\r\nf\r\n$1\r\nv\r\n")
    assert value and behind == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\ns\r\n"


def test_scripts_are_loaded_and_run_in_one_transaction() -> None:
    """They are not about keys, and each node has its own."""
    world = ShardsWorld()
    client = Client(world.member(leads=False))
    body = b"return redis.call('INCR', KEYS[1])"
    sha = sha1(body).hexdigest().encode()
    client.say([b"MULTI"], [b"SET", b"a", b"1"], [b"SCRIPT", b"LOAD", body], [b"EVALSHA", sha, b"1", b"a"], [b"EXEC"])
    world.run(3000)
    client.say([b"MULTI"], [b"SET", b"a", b"1"], [b"SCRIPT", b"FLUSH"], [b"SCRIPT", b"EXISTS", sha], [b"EXEC"])
    world.run(3000)
    queued = b"+OK\r\n" + 3 * b"+QUEUED\r\n" + b"*3\r\n+OK\r\n"
    assert client.replies == queued + b"$40\r\n" + sha + b"\r\n:2\r\n" + queued + b"+OK\r\n*1\r\n:0\r\n"


@pytest.mark.parametrize("keys", [[], [b"a"], [b"a", b"b"]])
def test_a_script_exchanges_the_databases_of_all_shards(keys: list[bytes]) -> None:
    """It once did so only in those of the keys that it named."""
    world = ShardsWorld()
    client = Client(world.member(leads=False))
    swap = [b"EVAL", b"return redis.call('SWAPDB', 0, 1)", b"%d" % len(keys), *keys]
    for request in (b"MSET a 1 b 2 c 3".split(), swap, b"EXISTS a b c".split(), [b"SELECT", b"1"], [b"DBSIZE"]):
        client.say(request)
        world.run(500)
    assert client.replies == b"+OK\r\n+OK\r\n:0\r\n+OK\r\n:3\r\n"
