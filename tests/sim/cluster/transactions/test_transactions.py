"""What a transaction does to its client's connection, where another node executes its commands on keys."""

import pytest

from tests.sim.cluster.transactions.test_own_order import isolated_client, refuse_entries
from tests.sim.cluster.world import Client, ShardsWorld, World, ask, requests


@pytest.mark.parametrize(
    ("text", "heard"),
    [
        (
            "SUBSCRIBE x",
            b"*1\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nx\r\n:1\r\n*3\r\n$7\r\nmessage\r\n$1\r\nx\r\n$2\r\nhi\r\n",
        ),
        ("GET a / CLIENT SETNAME me / GET a / CLIENT GETNAME", b"*4\r\n$1\r\n0\r\n+OK\r\n$1\r\n0\r\n$2\r\nme\r\n"),
        ("CLIENT REPLY SKIP / GET a", b"*1\r\n$1\r\n0\r\n"),
        ("CLIENT TRACKING ON / GET a", b"*2\r\n+OK\r\n$1\r\n0\r\n"),
    ],
)
def test_what_concerns_the_connection_stays_on_its_node(text: str, heard: bytes) -> None:
    world = World()
    leader, follower = world.leader(), world.follower()
    ask(world, leader, "SET a 0")
    client = Client(follower, requests(f"MULTI / {text} / EXEC"))
    world.run(500)
    ask(world, leader, "PUBLISH x hi / SET a 1")
    assert client.replies.rpartition(b"+QUEUED\r\n")[2].startswith(heard)
    assert leader.is_up and leader.group().is_leader


@pytest.mark.parametrize("is_leader", [True, False])
def test_each_reply_is_in_the_protocol_of_its_moment(is_leader: bool) -> None:
    world = World()
    process = world.leader() if is_leader else world.follower()
    heard = ask(world, process, "HSET h k 1 / MULTI / HGETALL h / HELLO 3 / HGETALL h / HELLO 2 / HGETALL h / EXEC")
    in_resp2, in_resp3 = b"*2\r\n$1\r\nk\r\n$1\r\n1\r\n", b"%1\r\n$1\r\nk\r\n$1\r\n1\r\n"
    assert heard.rpartition(b"+QUEUED\r\n")[2].startswith(b"*5\r\n" + in_resp2 + b"%7\r\n")
    assert in_resp3 + b"*14\r\n" in heard
    assert heard.endswith(in_resp2)


def test_a_database_is_selected_for_what_follows() -> None:
    world = World()
    heard = ask(world, world.follower(), "SET a 0 / MULTI / SELECT 1 / SET a 1 / EXEC / GET a / SELECT 0 / GET a")
    assert heard.endswith(b"*2\r\n+OK\r\n+OK\r\n$1\r\n1\r\n+OK\r\n$1\r\n0\r\n")


def test_a_transaction_that_fails_leaves_the_connection_as_it_was() -> None:
    world = World()
    follower = world.follower()
    client = Client(follower, requests("SET a 0 / WATCH a"))
    world.run(500)
    ask(world, world.leader(), "SET a 1")
    client.say(*requests("MULTI / SELECT 1 / EXEC / GET a"))
    world.run(500)
    assert client.replies.endswith(b"*-1\r\n$1\r\n1\r\n")


def test_who_says_no_more_still_hears_the_answer() -> None:
    world = World()
    follower = world.follower()
    world.message_us = 20_000
    client = Client(follower, requests("MULTI / SELECT 1 / INCR a / EXEC"))
    world.run(5)
    client.say()
    world.run(500)
    assert client.replies.endswith(b"*2\r\n+OK\r\n:1\r\n")


def test_it_is_asked_again_when_the_leader_moves() -> None:
    world = World()
    follower = world.follower()
    world.message_us = 20_000
    client = Client(follower, requests("MULTI / SELECT 1 / INCR a / CLIENT SETNAME me / EXEC / INCR a"))
    world.run(5)
    world.transfer(follower)
    world.run(3000)
    assert client.replies.endswith(b"*3\r\n+OK\r\n:1\r\n+OK\r\n:2\r\n")


REPEATED = "MULTI / INCR a / SELECT 1 / INCR a / SUBSCRIBE x / UNSUBSCRIBE x / EXEC / INCR a"


def check_repeated(heard: bytes) -> None:
    assert heard.count(b"subscribe") == 2
    assert heard.rpartition(b"+QUEUED\r\n")[2].startswith(b"*5\r\n:1\r\n+OK\r\n:1\r\n")
    assert heard.endswith(b":2\r\n")


def test_a_leader_repeats_only_what_is_about_keys() -> None:
    world = World()
    refuse_entries(world.leader(), True)
    client = Client(world.leader(), requests(REPEATED))
    world.run(3000)
    check_repeated(client.replies)


def test_an_answer_in_the_log_is_all_of_it() -> None:
    world = World()
    client = isolated_client(world, *requests(REPEATED))
    world.run(2000)
    world.heal()
    world.run(3000)
    check_repeated(client.replies)


@pytest.mark.sample(3)
@pytest.mark.parametrize("world_class", [World, ShardsWorld])
@pytest.mark.parametrize(
    ("before", "queued", "is_told"),
    [
        ("CLIENT TRACKING ON OPTIN", "GET k / CLIENT CACHING YES / GET a", True),
        ("PING", "GET k / CLIENT TRACKING ON / GET a / SET b 1", True),
        ("CLIENT TRACKING ON", "CLIENT TRACKING OFF / GET a", False),
    ],
)
def test_what_is_read_before_it_is_tracked_is_not_kept(
    world_class: type[World], before: str, queued: str, is_told: bool
) -> None:
    world = world_class()
    client = Client(world.follower(), requests(f"HELLO 3 / {before} / MULTI / {queued} / EXEC"))
    world.run(1000)
    answer = client.replies.rpartition(b"+QUEUED\r\n")[2]
    assert answer.startswith(b"*%d\r\n" % (queued.count("/") + 1))
    assert answer.endswith(b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n") == is_told
    assert answer.count(b"invalidate") == is_told


@pytest.mark.sample(2)
@pytest.mark.parametrize("world_class", [World, ShardsWorld])
@pytest.mark.parametrize("login", ["AUTH guest p", "HELLO 3 AUTH guest p SETNAME me"])
def test_who_logs_in_may_do_no_more_than_that_user(world_class: type[World], login: str) -> None:
    world = world_class()
    for process in world.processes.values():
        ask(world, process, "ACL SETUSER guest on >p +@all ~a*")
        text = f"SET b 1 / MULTI / GET b / {login} / GET b / CLIENT GETNAME / SELECT 1 / GET a / EXEC"
        answer = ask(world, process, text).rpartition(b"+QUEUED\r\n")[2]
        assert answer.startswith(b"*6\r\n$1\r\n1\r\n")
        assert answer.count(b"\r\n-NOPERM ") == 1
        assert (b"$2\r\nme\r\n" in answer) == ("me" in login)
        assert answer.endswith((b"+OK\r\n$-1\r\n", b"+OK\r\n_\r\n"))


@pytest.mark.parametrize("world_class", [World, ShardsWorld])
def test_a_login_that_fails_changes_nothing(world_class: type[World]) -> None:
    world = world_class()
    process = world.follower()
    ask(world, process, "ACL SETUSER guest on >p +@all ~a*")
    heard = ask(world, process, "SET b 1 / MULTI / HELLO 3 AUTH guest wrong / HGETALL h / GET b / EXEC")
    assert heard.rpartition(b"+QUEUED\r\n")[2].startswith(b"*3\r\n-WRONGPASS ")
    assert heard.endswith(b"*0\r\n$1\r\n1\r\n")
    assert [entry.count for entry in process.server.acl.log.entries] == [1]


def test_reset_ends_readonly() -> None:
    """A pool of connections may hand it to somebody who does not want to read what is old."""
    world = World()
    heard = ask(world, world.follower(), "READONLY / CLIENT INFO / RESET / CLIENT INFO")
    assert heard.count(b" flags=r ") == heard.count(b" flags=N ") == 1


@pytest.mark.parametrize("world_class", [World, ShardsWorld])
def test_a_fault_in_what_concerns_the_connection_is_the_reply_to_that(
    world_class: type[World], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rest has taken place, and the node goes on."""

    def fail(*arguments: object) -> None:
        raise ZeroDivisionError

    world = world_class()
    for process in world.processes.values():
        process.server.routes.by_name["CLIENT|ID"].handler = fail
        monkeypatch.setattr(process, "log", lambda level, text: None)
        heard = ask(world, process, "MULTI / SET a 1 / CLIENT ID / EXEC / GET a")
        assert heard.endswith(b"*2\r\n+OK\r\n-ERR internal error, see the server's log\r\n$1\r\n1\r\n")
