"""Home last: a script runs once at the leader of its hot key, whatever fails and when; and broken rules show."""

import hiredis
import pytest

from makoredis.data.slots import slot_of
from makoredis.server.crossshard.home_keys import HomeKeys
from makoredis.server.crossshard.home_run import HomeRun
from makoredis.server.crossshard.loan_exposure import Exposure
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.request import homes
from makoredis.server.sessions.caller import Caller
from makoredis.txn.shard.commit.home import Home
from makoredis.txn.shard.commit.lending import Lending
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies, requests
from tests.sim.marks import reaches

HOME, LENDER, THIRD = 1, 2, 3
COUNT_ALL = "local last for _, key in ipairs(KEYS) do last = redis.call('INCR', key) end return last"


def script(*keys, text=COUNT_ALL):
    return ["EVAL", text, str(len(keys)), *keys]


@pytest.fixture(autouse=True)
def lenders_may_be_hot(monkeypatch):
    """The scenarios repeat their few keys."""
    monkeypatch.setattr(homes, "RIVAL_SHARE_MAX", 2.0)


class HotWorld(SpreadWorld):
    """Every node knows `b` to be hot. Messages take 5 ms, so that there is time between the steps of a loan."""

    def __init__(self, **settings):
        super().__init__(**settings)
        for node in self.members:
            self.ask(node, *[script("b", text="return 1")] * 50)
        self.slow.update({(one, other): 5 * MS for one in self.members for other in self.members})

    def loans(self):
        return self.node(HOME).server.scheduler.home_last.committed_loans

    def has_voted(self, shard=LENDER):
        return any(each.has_voted() for each in self.participant(shard).prepared.values())

    def run_to(self, window):
        self.until(self.has_voted)
        if window != "before the run":
            self.until(self.loans)
        if window == "after the run":
            self.until(lambda: not self.has_voted())

    def answer(self, client):
        self.until(lambda: replies(client))
        return replies(client)[0]

    def is_clean(self):
        statuses = [self.leader(shard).group(shard).participant.status() for shard in (1, 2, 3)]
        return not any(status[name] for status in statuses for name in ("prepared", "locks", "waiting"))


@pytest.mark.sample(3)
@pytest.mark.parametrize("node", [HOME, LENDER, THIRD])
@pytest.mark.parametrize("keys", [("b", "c"), ("c", "b"), ("a", "c", "b")])
def test_the_hot_key_is_never_locked(node, keys):
    world = HotWorld()
    client = world.send(node, script(*keys))
    while not replies(client):
        assert not world.participant(HOME).status()["locks"]
        world.clock.run_next()
    assert replies(client) == [1] and world.info(HOME, "home_last_requests") == 1
    assert world.ask(node, ["MGET", *keys]) == ["1"] * len(keys)


@pytest.mark.parametrize(("others", "goes_home"), [(1, False), (1000, True)])
def test_scripts_share_group_commits_if_the_lenders_keys_are_hot_too(others, goes_home, monkeypatch):
    monkeypatch.undo()
    world = SpreadWorld()
    for first in range(0, 600, 50):
        clients = [world.send(THIRD, script("b", f"{{c}}{number % others}")) for number in range(first, first + 50)]
        world.run(100)
    assert all(map(replies, clients)) and (world.info(HOME, "home_last_requests") > 500) == goes_home
    world.run(1000)
    before = world.info(HOME, "home_last_requests")
    assert world.ask(THIRD, script("b", "{c}new")) == 1 and world.info(HOME, "home_last_requests") == before + 1


def test_the_home_goes_on_while_a_lender_hangs():
    world = HotWorld()
    world.node(LENDER).pause()
    borrower = world.send(HOME, script("b", "c"))
    world.run(20)
    other = world.send(HOME, "INCR b")
    assert world.answer(other) == 1 and other.waited_ms() < 20
    assert world.answer(borrower) == 1 and world.ask(HOME, "GET b") == "2"


def test_unnamed_keys_of_the_home_need_no_second_run():
    world = HotWorld()
    attempts = world.node(HOME).node.shards.coordinator.attempts
    assert world.ask(THIRD, script("b", "c", text="redis.call('INCR', '{b}more') " + COUNT_ALL)) == 1
    assert world.node(HOME).node.shards.coordinator.attempts == attempts + 1
    assert world.ask(THIRD, "GET {b}more") == "1"


def test_an_unnamed_key_of_another_shard_is_borrowed():
    world = HotWorld()
    assert world.ask(THIRD, script("b", text="redis.call('INCR', 'c') " + COUNT_ALL)) == 1
    assert world.loans() == 1 and world.ask(THIRD, "MGET b c") == ["1", "1"]


def test_an_error_keeps_the_writes_before_it_as_in_redis():
    world = HotWorld()
    reply = world.ask(THIRD, script("b", "c", text="redis.call('INCR', KEYS[2]) redis.call('LPOP', KEYS[2])"))
    assert isinstance(reply, hiredis.ReplyError) and "WRONGTYPE" in str(reply)
    assert world.loans() == 1 and world.ask(THIRD, "GET c") == "1"


def as_app(world, node, *commands):
    client = world.send(node, "AUTH app secret", *commands)
    world.until(lambda: len(replies(client)) > len(commands))
    return replies(client)[1:]


def world_with_app():
    world = HotWorld()
    rules = ["on", ">secret", "+@all", "-del", "~b", "~c", "~{b}own", "%R~{b}shown", "(+del", "~{b}own)"]
    assert world.ask(THIRD, ["ACL", "SETUSER", "app", *rules]) == "OK"
    return world


@pytest.mark.parametrize("node", [HOME, THIRD])
def test_a_restricted_users_script_goes_to_the_home_too(node):
    world = world_with_app()
    text = "redis.call('DEL', '{b}own') redis.call('GET', '{b}shown') " + COUNT_ALL
    asks = "return {redis.acl_check_cmd('GET', 'c') or 0, redis.acl_check_cmd('GET', 'a') or 0}"
    assert as_app(world, node, script("b", "c", text=text)) == [1]
    assert as_app(world, node, script("b", "c", text=asks)) == [[1, 0]]
    assert world.info(HOME, "home_last_requests") == 2 and as_app(world, node, script("b", text=asks)) == [[1, 0]]


DENIED = ["'DEL', 'b'", "'GET', '{b}other'", "'GET', 'a'", "'SET', '{b}shown', 1", "'PUBLISH', 'news', 1"]


def check_denials(node, keys):
    world = world_with_app()
    for count, words in enumerate(DENIED, 1):
        text = f"redis.call('INCR', 'b') return redis.pcall({words})"
        [reply] = as_app(world, node, script(*keys, text=text))
        assert isinstance(reply, hiredis.ReplyError) and "ACL failure in script" in str(reply)
        assert world.ask(node, "MGET b {b}shown") == [str(count), None]
    assert [entry[1] for entry in world.ask(node, "ACL LOG")] == [1] * len(DENIED)


@pytest.mark.parametrize("node", [HOME, THIRD])
@pytest.mark.parametrize("keys", [("b",), ("b", "c")])
def test_a_leader_denies_what_the_user_may_not_do_and_the_clients_node_logs_it_once(node, keys):
    check_denials(node, keys)


def test_a_denial_is_logged_once_though_its_script_runs_again():
    world = world_with_app()
    text = "redis.pcall('DEL', 'b') return redis.call('INCR', 'c')"
    assert as_app(world, THIRD, script("b", text=text)) == [1]
    assert [entry[1] for entry in world.ask(THIRD, "ACL LOG")] == [1]


def test_a_script_that_waits_for_a_leader_gains_no_rights_when_its_user_is_deleted():
    world = world_with_app()
    client = world.send(THIRD, "AUTH app secret")
    world.until(lambda: replies(client))
    world.node(LENDER).crash()
    world.run(20)
    client.say([word.encode() for word in script("c", text="return redis.call('SET', '{c}other', 1)")])
    assert world.ask(THIRD, "ACL DELUSER app") == 1
    assert world.ask(THIRD, "GET {c}other") is None
    world.run(1000)
    assert world.ask(THIRD, "GET {c}other") is None


def test_a_home_that_ignores_rights_is_noticed(monkeypatch):
    monkeypatch.setattr(Caller, "is_restricted", lambda caller: False)
    with pytest.raises(AssertionError):
        check_denials(THIRD, ("b", "c"))


def test_a_loan_wakes_blocked_clients_of_the_home_and_of_a_lender():
    world = HotWorld()
    waiters = [world.send(THIRD, f"BLPOP {key} 0") for key in ("{b}list", "c")]
    world.run(100)
    world.ask(THIRD, script("b", "c", text="redis.call('RPUSH', '{b}list', 'x') redis.call('RPUSH', KEYS[2], 'y')"))
    assert [world.answer(each) for each in waiters] == [["{b}list", "x"], ["c", "y"]] and world.loans() == 1


FAULTS = {
    "crash": lambda world, process: process.crash(),
    "hang": lambda world, process: process.pause(),
    "isolation": lambda world, process: world.isolate(process),
    "transfer": lambda world, process: world.transfer(world.node(THIRD), process.id),
}


@pytest.mark.sample(4)
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("window", ["before the run", "at the run", "after the run"])
@pytest.mark.parametrize("victim", [HOME, LENDER], ids=["home", "lender"])
def test_a_script_runs_once_whoever_fails(victim, window, fault):
    world = HotWorld()
    client = world.send(THIRD, script("b", "c"))
    world.run_to(window)
    FAULTS[fault](world, world.node(victim))
    assert world.answer(client) == 1 and world.ask(THIRD, "MGET b c") == ["1", "1"]
    world.heal()
    world.node(victim).resume() if world.node(victim).is_up else world.node(victim).start()
    world.run(4000)
    assert world.ask(victim, "MGET b c") == ["1", "1"] and world.is_clean()


def lose_the_result():
    world = HotWorld()
    client = world.send(THIRD, script("b", "c"))
    world.run_to("at the run")
    world.cut((HOME, THIRD), is_noticed=True)
    world.run(100)
    world.heal()
    assert world.answer(client) == 1 and world.ask(THIRD, "MGET b c") == ["1", "1"], "the script ran twice"


def test_a_script_whose_result_is_lost_runs_once():
    lose_the_result()


def test_a_home_that_forgets_its_answers_is_noticed(monkeypatch):
    """home-forgets-answers"""
    monkeypatch.setattr(Home, "commit", commit_without_answers)
    with pytest.raises(AssertionError, match="the script ran twice"):
        lose_the_result()


@reaches("loan: a lender has asked before the run")
def test_a_lender_that_was_told_no_is_not_overruled():
    world = HotWorld()
    world.slow[THIRD, HOME] = 0
    client = world.send(THIRD, script("b", "c"))
    world.run_to("before the run")
    home, lender = world.participant(HOME), world.participant(LENDER)
    (transaction,) = lender.prepared.values()
    home.abort(transaction.prepare.id, transaction.prepare.started_ts)  # as its query does, if it passes its vote
    lender.abort(transaction.prepare.id, transaction.prepare.started_ts)
    assert world.answer(client) == 1 and client.waited_ms() < 200
    assert world.ask(THIRD, "MGET b c") == ["1", "1"]


def move(world, key, shard):
    slot = slot_of(key.encode())
    return world.send(THIRD, f"MAKO MOVE SLOTS {slot} {slot} TO {shard}")


@pytest.mark.sample(2)
@pytest.mark.parametrize("key", ["b", "c"])
@pytest.mark.parametrize("window", ["before the run", "after the run"])
def test_a_retry_that_meets_a_moved_slot_runs_once(window, key):
    world = HotWorld()
    client = world.send(THIRD, script("b", "c"))
    world.run_to(window)
    world.cut((HOME, THIRD), is_noticed=False)  # the result is lost
    slot = slot_of(key.encode())
    world.ask(LENDER, f"MAKO MOVE SLOTS {slot} {slot} TO {LENDER if key == 'b' else HOME}")
    world.run(1500)
    world.heal()
    assert world.answer(client) == 1 and world.ask(THIRD, "MGET b c") == ["1", "1"]


@reaches("loan: a lender's key has moved")
def test_a_home_learns_from_the_lender_that_its_key_has_moved():
    world = HotWorld()
    world.ask(HOME, "SET c 10")
    move(world, "c", THIRD)
    clients = []
    for _ in range(100):
        clients.append(world.send(HOME, script("b", "c")))
        world.run(4)
    assert sorted(world.answer(each) for each in clients) == list(range(11, 111))


@reaches("loan: the home's key is taken at the run")
def test_two_homes_that_borrow_each_others_hot_key_both_finish():
    world = HotWorld()
    world.ask(LENDER, *[script("c", text="return 1")] * 500)
    clients = [world.send(node, *[script("b", "c")] * 5) for node in world.members * 3]
    world.until(lambda: all(len(replies(each)) == 5 for each in clients), 3000)
    assert sorted(reply for each in clients for reply in replies(each)) == list(range(1, 46))


@reaches("loan: a lender waits for a lock")
def test_two_homes_borrow_one_key_in_turn():
    world = HotWorld()
    world.ask(THIRD, *[script("a", text="return 1")] * 50)
    clients = [world.send(HOME, script("b", "c")), world.send(THIRD, script("a", "c"))]
    assert sorted(map(world.answer, clients)) == [1, 2] and world.info(THIRD, "home_last_requests") == 1


@reaches("loan: a lender waits for places")
def borrow_behind_a_place(world):
    world.slow[THIRD, LENDER] = 8 * MS
    world.send(THIRD, "MULTI", "INCR c", "INCR a", "EXEC")
    world.until(lambda: world.participant(LENDER).prepared)
    assert world.ask(HOME, script("b", "c")) == 2, "lost update"
    assert world.loans() == 1


def count_beside_a_lock():
    world = HotWorld()
    world.slow[HOME, THIRD] = 20 * MS
    locker = world.send(THIRD, script("a", "{b}n"))
    world.until(lambda: world.has_voted(HOME))
    guest = world.send(HOME, script("b", "c", text="return redis.call('INCR', '{b}n')"))
    return sorted(map(world.answer, (locker, guest)))


def test_a_guest_waits_for_an_unnamed_key_that_is_locked():
    assert count_beside_a_lock() == [1, 2]


def test_a_home_that_passes_locks_is_noticed(monkeypatch):
    monkeypatch.setattr(HomeKeys, "admits", lambda keys, name: name[1].startswith((b"b", b"{b}")))
    assert count_beside_a_lock() == [1, 1]


EXPOSURES = {
    "lent": ("{c}shared", script("{b}hot", "{c}shared")),
    "own": ("{b}shared", script("{b}hot", "{b}shared", "{c}other")),
    "unnamed": ("{b}shared", script("{b}hot", "{c}other", text="redis.call('INCR', '{b}shared') " + COUNT_ALL)),
}
"""The key that shows pending work of the third shard, and a neighbour's script that uses it."""


def share_a_loan(exposure, is_neighbour_first):
    world = HotWorld()
    world.ask(HOME, *[script("{b}hot", text="return 1")] * 50)
    shared, neighbours = EXPOSURES[exposure]
    shard = HOME if shared.startswith("{b}") else LENDER
    world.send(shard, "MULTI", f"INCR {shared}", "INCR a", "EXEC")
    world.until(lambda: world.participant(shard).pending.has_bound)
    world.node(THIRD).pause()
    requests = [neighbours, script("b", "c")][:: 1 if is_neighbour_first else -1]
    neighbour, bystander = [world.send(HOME, each) for each in requests][:: 1 if is_neighbour_first else -1]
    assert world.answer(bystander) == 1 and bystander.waited_ms() < 100, "a bystander has waited"
    assert not replies(neighbour) and world.loans() == 2
    assert world.ask(HOME, script("b", "c")) == 2 and not replies(neighbour), "its keys are held up"
    assert world.answer(neighbour) in (1, 2) and world.ask(HOME, "GET {b}hot") == "1"


@pytest.mark.sample(3)
@pytest.mark.parametrize("is_neighbour_first", [False, True])
@pytest.mark.parametrize("exposure", EXPOSURES)
def test_a_guest_does_not_wait_for_a_shard_that_only_another_has_seen(exposure, is_neighbour_first):
    with reaches(*["loan: guests have seen different shards"] * (exposure != "unnamed")):
        share_a_loan(exposure, is_neighbour_first)


@pytest.mark.parametrize("exposure", EXPOSURES)
def test_a_loan_that_is_shared_with_an_exposed_key_is_noticed(exposure, monkeypatch):
    """lend-exposed"""
    monkeypatch.setattr(Exposure, "is_shareable", lambda *arguments: True)
    monkeypatch.setattr(Exposure, "sets_apart", lambda *arguments: False)
    with pytest.raises(AssertionError, match="a bystander has waited"):
        share_a_loan(exposure, True)


def borrow_from_a_leader_that_logs_nothing(world):
    world.node(LENDER).group(LENDER).propose = lambda: False
    client = world.send(HOME, script("b", "c"))
    world.run(200)
    assert world.loans() == 1
    assert not replies(client), "early reply"


def borrow_from_a_leader_whose_clock_is_ahead(world):
    client = world.send(HOME, script("b", "c"))
    world.run(3)
    world.node(LENDER).skew_us = 200 * MS
    world.send(LENDER, "SET c 10")
    assert world.answer(client) == 11
    world.run(600)
    assert world.ask(THIRD, "READONLY", "GET c") == "11", "wrong replica"


def write_a_lent_key(world):
    borrower = world.send(HOME, script("b", "c"))
    world.run_to("before the run")
    assert sorted(map(world.answer, [borrower, world.send(LENDER, "INCR c")])) == [1, 2], "lost update"


def lack_a_key_beside_another_guest(world):
    lacking = script("b", "c", text="redis.call('INCR', 'b') return redis.call('INCR', 'a')")
    for client in [world.send(HOME, each) for each in (lacking, script("b", "c"))]:
        world.answer(client)
    assert world.ask(HOME, "GET b") == "2", "ran twice"


def write_a_watched_key_during_a_loan(world):
    watcher = world.send(THIRD, "WATCH b c")
    world.answer(watcher)
    watcher.say(*requests("MULTI / INCR b / INCR c / EXEC"))
    world.run_to("before the run")
    world.send(HOME, "INCR b")
    world.until(lambda: len(replies(watcher)) == 5)
    assert replies(watcher)[-1] is None, "missed write"


def forget_the_lenders_vectors(home, votes, names, ts, sound=Home._vector):
    return sound(home, {}, names, ts)


def run_before_the_votes(home, id, started_ts, votes, sound=Home.begin):
    return sound(home, id, started_ts, [])


def commit_without_answers(home, id, node, votes, run, sound=Home.commit):
    run.answers = []
    return sound(home, id, node, votes, run)


def lend_without_a_lock(lending, transaction):
    lending._vote(transaction)


def keep_a_void_run(scratch):
    scratch.missing.clear()


MUTATIONS = {
    "home-ignores-lenders": (
        *(Home, "_vector", forget_the_lenders_vectors),
        *(borrow_from_a_leader_that_logs_nothing, "early reply|depends on each participant"),
    ),
    "home-before-votes": (
        *(Home, "begin", run_before_the_votes),
        *(borrow_from_a_leader_whose_clock_is_ahead, "wrong replica|clock is past"),
    ),
    "lend-unlocked": (Lending, "lend", lend_without_a_lock, write_a_lent_key, "lost update"),
    "lend-past-places": (Lending, "meets_places", lambda *_: False, borrow_behind_a_place, "lost update"),
    "keep-void-run": (Scratch, "discard_last", keep_a_void_run, lack_a_key_beside_another_guest, "ran twice"),
    "loan-ignores-watches": (HomeRun, "_watches_hold", lambda *_: True, write_a_watched_key_during_a_loan, "missed"),
}
"""Each mutation has an attribute and its substitute, a story, and the problem that the story reports."""


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_broken_rule_is_noticed(name, monkeypatch):
    *mutation, story, problem = MUTATIONS[name]
    story(HotWorld())
    monkeypatch.setattr(*mutation)
    with pytest.raises(AssertionError, match=problem):
        story(HotWorld())


@pytest.mark.parametrize("node", [HOME, THIRD])
def test_a_script_with_a_long_command_ends(monkeypatch, node, run=Scratch.run):
    """A single command cannot renew the lender's locks."""
    world, runs = HotWorld(), []

    def run_slowly(scratch, *arguments):
        runs.append(run(scratch, *arguments))
        process = next(each for each in world.up() if each.node is scratch.node)
        process.node.keepalives.watch(world.clock.now + 2000 * MS)
        process.pause_within_turn(2000 * MS)
        process.before_read()

    monkeypatch.setattr(Scratch, "run", run_slowly)
    assert world.answer(world.send(node, script("b", "c"))) == 1 and len(runs) <= 4
