"""What a caller carries holds in every mode, whether its request is local, forwarded, or resent to a new leader."""

import pytest

from makoredis.server.execute.loop import Execution
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.router import Router
from makoredis.server.sessions import request as modes
from tests.sim.cluster.world import World, replies

MODES = {
    # mode: shards, and the keys that the request names
    "BATCH": (1, ["app:{a}"]),
    "SIGNED": (1, ["app:{a}"]),
    "ALONE": (3, ["app:{a}"]),
    "WHOLE": (1, ["app:{a}"]),
    "FETCH": (3, ["app:{a}", "app:{b}"]),
    "HOME": (3, ["app:{a}", "app:{b}"]),
}
USER = "ACL SETUSER app on >pw ~app:* +@all -@admin -@dangerous"


def test_every_path_of_scripts_has_a_row():
    numbers = {name for name in modes.__annotations__ if type(getattr(modes, name)) is int}
    assert numbers - {"NO_STOP", "PARKED", "AT_SHARDS", "SNAPSHOT", "METADATA", "REFUSAL"} == set(MODES)


class Case:
    """Sends requests that begin in one mode and take one way."""

    def __init__(self, patch, mode, way):
        shards, self.keys = MODES[mode]
        self.world = world = World(shards=shards)
        self.way, self.mode, self.session, self.ran = way, getattr(modes, mode), None, set()
        self.shard = world.node(1).node.shards.slots.shard_of(b"{a}")
        world.ask(1, USER, "MSET secret{a} hidden app:{a} 1 app:{b} 2")
        start, run = Router.start, Execution.run

        def start_in_mode(router, session, least=modes.BATCH):
            wanted = modes.ALONE if self.mode == modes.WHOLE else self.mode
            start(router, session, max(least, wanted) if session is self.session else least)

        def note_mode(execution, request):
            self.ran.add(request.path)
            run(execution, request)

        patch.setattr(Router, "start", start_in_mode)
        patch.setattr(Execution, "run", note_mode)
        patch.setattr(Requests, "flush", lambda each, flush=Requests.flush: self._flush(each, flush))
        self.is_held = False

    def _flush(self, requests, flush):
        """Makes the first attempt as if its leader had just stepped down."""
        if self.is_held and self.session in requests.queued:
            requests.queued.remove(self.session)
            self.session.request.send(0, 0)
            self.session.request.stall()
        flush(requests)

    def connect(self, *commands):
        self.process = (self.world.follower if self.way == "forwarded" else self.world.leader)(self.shard)
        client = self.world.send(self.process.id, *commands)
        self.world.until(lambda: len(replies(client)) == len(commands))
        return client

    def ask(self, client, *commands):
        world, count = self.world, len(replies(client)) + len(commands)
        self.session, self.is_held = client.session, self.way == "resent"
        client.say(*[[word.encode() for word in (each.split() if type(each) is str else each)] for each in commands])
        if self.is_held:
            world.run(1)
            target = world.follower(self.shard)
            assert world.ask(target.id, f"MAKO TRANSFER {target.id} SHARD {self.shard}") == "OK"
            world.until(target.group(self.shard).is_serving)
            self.is_held = False
        world.until(lambda: len(replies(client)) >= count)
        return replies(client)[count - 1]

    def script(self, text):
        return ["EVAL", text, str(len(self.keys)), *self.keys]


def rights(case):
    for call in ("call('GET', 'secret{a}')", "pcall('SET', 'secret{a}', 'mine')"):
        reply = case.ask(case.connect("AUTH app pw"), case.script(f"return redis.{call}"))
        assert "No permissions to access a key" in str(reply)
        assert "secret{a}" in case.world.ask(case.process.id, "ACL LOG")[0]
    assert case.world.ask(1, "GET secret{a}") == "hidden"
    asks = "return {redis.acl_check_cmd('GET', 'secret{a}') and 1 or 0, redis.call('GET', KEYS[1])}"
    assert case.ask(case.connect("AUTH app pw"), case.script(asks)) == [0, "1"]


def login_within_a_block(case):
    reads = case.script("return redis.pcall('GET', 'secret{a}')")
    before, _, behind = case.ask(case.connect("PING"), "MULTI", reads, "AUTH app pw", reads, "EXEC")
    assert before == "hidden" and "No permissions" in str(behind)


def database_and_protocol(case):
    client = case.connect("HELLO 3", "SELECT 2", "SET app:{a} second")
    assert case.ask(client, case.script("return {map={v=redis.call('GET', KEYS[1])}}")) == {"v": "second"}


def no_touch(case):
    client = case.connect("CLIENT NO-TOUCH ON")
    case.world.run(2100)
    assert case.ask(client, case.script("return redis.call('GET', KEYS[1])")) == "1"
    assert case.world.ask(1, "OBJECT IDLETIME app:{a}") >= 2


def tracking(case):
    client = case.connect("HELLO 3", "CLIENT TRACKING ON")
    assert case.ask(client, case.script("return redis.call('EXISTS', 'unnamed{a}')")) == 0
    case.world.ask(1, "SET unnamed{a} 1")
    case.world.until(lambda: b"unnamed{a}" in client.replies, 3000)


def monitor(case):
    watcher, client = case.connect("MONITOR"), case.connect("PING")
    case.ask(client, case.script("return redis.call('STRLEN', KEYS[1])"))
    case.world.run(10)
    assert watcher.replies.count(b'lua] "STRLEN"') == 1


@pytest.mark.sample(6)
@pytest.mark.parametrize("way", ["local", "forwarded", "resent"])
@pytest.mark.parametrize("mode", MODES)
def test_a_request_carries_its_caller(mode, way, monkeypatch):
    case = Case(monkeypatch, mode, way)
    for check in (rights, login_within_a_block, database_and_protocol, no_touch, tracking, monitor):
        check(case)
    assert case.mode in case.ran


CREATE, SEARCH = "FT.CREATE i PREFIX 1 other: SCHEMA t TEXT", "FT.SEARCH i *"


@pytest.mark.parametrize("shards", [1, 3])
def test_rights_are_checked_on_the_index_that_a_transaction_sees(shards):
    world = World(shards=shards)
    world.ask(1, USER + " +ft.dropindex", "HSET other:1 t hidden", "HSET app:1 t mine")
    for node in world.members:
        for use in (SEARCH, "FT.AGGREGATE i * LOAD 1 t", "FT.DROPINDEX i DD"):
            calls = ["redis.call('" + "','".join(each.split()) + "')" for each in (CREATE, use)]
            for commands in (["MULTI", CREATE, use, "EXEC"], [["EVAL", " return ".join(calls), "0"]]):
                reply = str(world.ask(node, "AUTH app pw", *commands))
                assert "NOPERM" in reply and "hidden" not in reply
                world.ask(node, "FT.DROPINDEX i")
        own = world.ask(node, "AUTH app pw", "MULTI", CREATE.replace("other", "app"), SEARCH, "EXEC")
        assert own == ["OK", [1, "app:1", ["t", "mine"]]]
        world.ask(node, "FT.DROPINDEX i")
    assert world.ask(1, "EXISTS other:1") == 1
