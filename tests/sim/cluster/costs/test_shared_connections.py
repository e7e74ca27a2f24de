"""What a client sends that shares one connection among its callers is few transactions, whatever is in it."""

import pytest

from makoredis.cluster.group.full_disk import DISK_FULL_TEXT
from makoredis.server.execute import limits as constants
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies

COUNT = ["EVAL", "return redis.call('INCR', KEYS[1])", "1", "b"]
TRANSFER = ("MULTI", "DECR a", "INCR c", "EXEC")


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def said(world: SpreadWorld, *requests: str | list[str], milliseconds: int = 200) -> list[object]:
    """All replies to a pipeline through node 1; errors as their first word."""
    client = world.send(1, *requests)
    world.run(milliseconds)
    return [str(reply).split()[0] if isinstance(reply, Exception) else reply for reply in replies(client)]


def coordinated(world: SpreadWorld) -> int:
    """By the client's node, or by the home of a key that its scripts name often."""
    return sum(world.info(node, "coordinated_transactions") for node in world.members)


def test_all_kinds_of_request_are_one_transaction(world: SpreadWorld) -> None:
    answers = said(world, "SET a 10", *TRANSFER, "PING", COUNT, "MGET a b c", *TRANSFER, "GET c")
    queued = ["OK", "QUEUED", "QUEUED"]
    assert answers == ["OK", *queued, [9, 1], "PONG", 1, ["9", "1", "1"], *queued, [8, 2], "2"]
    assert coordinated(world) == 1
    stats = "".join(world.ask(node, "INFO commandstats") for node in world.members)
    assert all(f"cmdstat_{name}:calls=2," in stats for name in ("multi", "decr", "exec"))


def test_transactions_of_one_shard_are_one_of_that_shard(world: SpreadWorld) -> None:
    executed = world.count_transactions(3)
    answers = said(world, *("MULTI", "INCR a", "EXPIRE a 100", "EXEC") * 10)
    assert answers[3::4] == [[count, 1] for count in range(1, 11)]
    assert (executed(), world.info(1, "coordinated_transactions")) == (1, 0)


@pytest.mark.parametrize(
    ("odd", "expected"),
    [
        (("MULTI", "INCR a", "INCR", "EXEC"), ["OK", "QUEUED", "ERR", "EXECABORT"]),
        (("MULTI", "INCR a", "DISCARD"), ["OK", "QUEUED", "OK"]),
        (("MULTI", "EXEC"), ["OK", []]),
        (("MULTI", "MULTI", "EXISTS x", "EXEC"), ["OK", "ERR", "QUEUED", [0]]),
        (("MULTI", "BLPOP x 0", "EXEC"), ["OK", "QUEUED", [None]]),
        (("WATCH x", "SET x 1", "SET c 1", *TRANSFER), ["OK", "OK", "OK", "OK", "QUEUED", "QUEUED", None]),
    ],
)
def test_a_transaction_that_is_odd_goes_by_itself(world: SpreadWorld, odd: tuple[str, ...], expected: list) -> None:
    answers = said(world, *TRANSFER, *odd, *TRANSFER, "GET a")
    assert answers[4:-5] == expected and answers[-1] == "-2"


def test_nothing_is_cut_within_a_transaction(world: SpreadWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """There is time for one step in each run."""
    monkeypatch.setattr(constants, "PIPELINE_SECONDS_MAX", -1)
    answers = said(world, *(*TRANSFER[:-1], "EVAL return(0) 0", "EXEC") * 3)  # with a script it runs in a workspace
    assert answers[4::5] == [[-1, 1, 0], [-2, 2, 0], [-3, 3, 0]]
    assert coordinated(world) == 3


def test_what_transactions_publish_is_heard_in_order(world: SpreadWorld) -> None:
    listener = world.send(2, "SUBSCRIBE news")
    world.run(50)
    blocks = [request for word in "xy" for request in ("MULTI", "INCR a", f"PUBLISH news {word}", "EXEC")]
    said(world, "PUBLISH news w", *blocks, "PUBLISH news z")
    assert [message[2] for message in replies(listener)[1:]] == ["w", "x", "y", "z"]


def test_a_full_disk_refuses_what_writes_and_answers_the_rest(world: SpreadWorld) -> None:
    world.ask(1, "SET a 5")
    world.node(3).fill_disk()
    refused = DISK_FULL_TEXT.split()[0]
    assert said(world, *TRANSFER, "GET a", "SET a 6") == ["OK", "QUEUED", "QUEUED", "EXECABORT", "5", refused]


@pytest.mark.parametrize("key", ["a", "c"], ids=["one shard", "several"])
def test_a_transaction_that_is_refused_publishes_nothing(world: SpreadWorld, key: str) -> None:
    listener = world.send(2, "SUBSCRIBE news")
    world.node(3).fill_disk()
    world.run(50)
    refused = ("MULTI", "INCR a", "PUBLISH news lost", "EXEC")
    answers = said(world, *refused, "MULTI", f"GET {key}", "PUBLISH news kept", "EXEC", milliseconds=1000)
    assert answers[3] == "EXECABORT" and answers[7] == [None, 1]
    assert [message[2] for message in replies(listener)[1:]] == ["kept"]


def test_when_shards_are_down_each_request_has_its_reply() -> None:
    world = SpreadWorld()
    assert world.ask(1, "CONFIG SET request-timeout-ms 500") == "OK"
    world.isolate(world.node(1))
    answers = said(world, *TRANSFER, "MGET a c", "PING", milliseconds=3000)
    assert answers == ["OK", "QUEUED", "QUEUED", "CLUSTERDOWN", "CLUSTERDOWN", "PONG"]


@pytest.mark.parametrize("mode", ["AUTH app secret", "CLIENT NO-TOUCH ON", "READONLY", "CLIENT TRACKING ON"])
def test_the_same_for_connections_that_are_not_plain(world: SpreadWorld, mode: str) -> None:
    world.ask(1, "ACL SETUSER app on >secret ~* +@all -@dangerous")
    answers = said(world, mode, "SET a 1", "GET a", "SET c 1", "TS.ADD b 5 1", "RENAME a d", "GET d")
    assert answers == ["OK", "OK", "1", "OK", 5, "OK", "1"]
    assert world.info(1, "coordinated_transactions") == 1


@pytest.mark.parametrize(
    ("denied", "expected"),
    [
        (["SET c 1"], ["NOPERM"]),
        (["APPEND a 1"], ["NOPERM"]),
        (["MSET a 1 c 1"], ["NOPERM"]),
        (["SORT b BY c*"], ["ERR"]),
        (["MULTI", "INCR a", "SET c 1", "EXEC"], ["OK", "QUEUED", "NOPERM", "EXECABORT"]),
        (["MULTI", "INCR a", "PUBLISH news 1", "EXEC"], ["OK", "QUEUED", "NOPERM", "EXECABORT"]),
        ([["EVAL", "return redis.call('SET', 'c', 1)", "1", "a"]], ["ERR"]),
    ],
)
def test_nothing_that_a_user_may_not_do_goes_with_what_it_may(world: SpreadWorld, denied: list, expected: list) -> None:
    world.ask(1, "ACL SETUSER app on >secret ~a ~b resetchannels +@all -append")
    answers = said(world, "AUTH app secret", "INCR a", "INCR b", *denied, "INCR a", "DEL b")
    assert answers == ["OK", 1, 1, *expected, 2, 1]
    assert world.ask(1, "EXISTS c") == 0


def test_what_a_user_may_do_changes_within_a_pipeline(world: SpreadWorld) -> None:
    world.ask(1, "ACL SETUSER app on >secret ~* +@all -append")
    world.ask(1, "ACL SETUSER reader on >secret ~* +get")
    requests = ("AUTH app secret", "EXISTS b", "ACL SETUSER app -exists", "EXISTS b", "AUTH reader secret", "SET b 1")
    assert said(world, *requests, "GET b") == ["OK", 0, "OK", "NOPERM", "OK", "NOPERM", None]


@pytest.mark.parametrize("change", ["INCR b", COUNT, "MSET b 1 c 1"])
def test_who_changes_what_it_has_just_read_is_told_to_forget_it(world: SpreadWorld, change: str | list[str]) -> None:
    answers = said(world, "HELLO 3", "CLIENT TRACKING ON", "SET a 1", "GET b", change, "GET c", milliseconds=1000)
    assert answers[-1] == ["invalidate", ["b"]] and answers.count(answers[-1]) == 1


def test_the_same_within_a_transaction(world: SpreadWorld) -> None:
    """It once kept the old value."""
    answers = said(world, "HELLO 3", "CLIENT TRACKING ON", "MULTI", "GET b", COUNT, "EXEC", milliseconds=1000)
    assert answers[-2:] == [[None, 1], ["invalidate", ["b"]]]


def test_client_caching_is_about_one_request(world: SpreadWorld) -> None:
    client = world.send(1, "HELLO 3", "CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES", "GET a", "GET c", "GET b")
    world.run(100)
    world.ask(2, "MSET a 1 b 1 c 1")
    world.run(1000)
    assert replies(client)[6:] == [["invalidate", ["a"]]]
