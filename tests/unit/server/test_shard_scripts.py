"""Scripts where there are several shards: on the leader of their keys, or with the values of all keys."""

import pytest

from makoredis.server.execute.wire import message_of
from makoredis.server.lookup.reach import SCRIPT
from makoredis.server.server import Server
from makoredis.server.sessions.caller import SERVER
from makoredis.server.sessions.request import ALONE, BATCH, Request
from makoredis.txn.messages import KeyLock
from tests.unit.server.test_shard_time_series import Client

APPEND = "redis.call('rpush', {0}, 'x') return redis.call('llen', {0})"


@pytest.fixture(params=["in a batch", "alone"])
def client(server_with_shards: Server, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Client:
    router = server_with_shards.router

    def start_alone(session, least=BATCH, start=router.start):
        start(session, least or (ALONE if session.request.kinds & SCRIPT else BATCH))

    if request.param == "alone":
        monkeypatch.setattr(router, "start", start_alone)
    return Client(server_with_shards)


def coordinated(server: Server) -> int:
    """Transactions over several shards, or on values that were sent for."""
    assert server.node.shards is not None
    return server.node.shards.coordinator.begun


def eval_(client: Client, script: str, *words: str) -> object:
    return client.run(f'EVAL "{script}" {" ".join(words)}')


def test_a_script_runs_where_its_keys_are(server_with_shards: Server, client: Client) -> None:
    assert eval_(client, APPEND.format("KEYS[1]"), "1", "{a}1") == 1
    assert eval_(client, APPEND.format("'{a}1'"), "1", "{a}2") == 2, "a key of the same shard need not be named"
    assert client.run("EVALSHA_RO 0000000000000000000000000000000000000000 1 {a}1").text.startswith(b"NOSCRIPT")
    assert coordinated(server_with_shards) == 0


def test_who_leads_next_need_not_know_the_script(server_with_shards: Server, client: Client) -> None:
    """Each attempt that leaves the node brings the text."""
    sha, scripting = client.run("SCRIPT LOAD 'return 5'"), server_with_shards.scripting
    request, argv = Request(1, 0, 2, SERVER), [b"EVALSHA", sha, b"1", b"a"]
    request.set_commands([scripting.routes.find(argv)], [argv])
    assert message_of(scripting, [request]).scripts == {sha: b"return 5"}


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("redis.call('set', KEYS[1], 1) redis.call('set', 'b', 2) return redis.call('get', 'b')", b"2"),
        ("redis.call('set', KEYS[1], 1) return redis.pcall('mget', KEYS[1], 'b')", [b"1", None]),
        ("redis.call('set', KEYS[1], 1) return redis.call('dbsize')", 2),
        ("redis.call('set', KEYS[1], 1) redis.call('select', 3) return redis.call('get', KEYS[1])", None),
    ],
)
def test_a_script_that_wants_more_than_its_shard_has_it(
    server_with_shards: Server, client: Client, script: str, reply: object
) -> None:
    """What it has done until then counts for nothing, or the list would be longer."""
    assert eval_(client, "redis.call('rpush', '{a}list', 1) " + script, "1", "{a}1") == reply
    assert (coordinated(server_with_shards) > 0) is ("select" not in script)
    assert client.run("LLEN {a}list") == 1
    assert b"cmdstat_rpush:calls=1," in client.run("INFO commandstats")


def test_what_a_transaction_over_shards_has_locked_is_waited_for(server_with_shards: Server, client: Client) -> None:
    server = server_with_shards
    assert server.router is not None and server.node.shards is not None
    participant = server.node.shards.serving(server.router.slots.shard_of(b"{a}1"))
    assert participant is not None
    client.run("SET {a}2 old")
    assert participant.locks.try_lock("somebody", [KeyLock(0, b"{a}2", True)])
    client.socket.send(b"EVAL \"return redis.call('get', '{a}2')\" 1 {a}1\r\n")
    for _ in range(20):
        server.reactor.turn(0.001)
    with pytest.raises(BlockingIOError):
        client.socket.recv(1)
    participant.unlock("somebody")
    assert client.run("PING") == b"old"
