"""The table of an operator's actions, other than `copies`. Among faults, any of them may be refused."""

from contextlib import suppress
from functools import partial

from makoredis.base.levels import LEVEL_MAX
from makoredis.data.slots import slot_of
from tests.swarm.clients import Client
from tests.swarm.connection import Unavailable, ask, try_to_ask
from tests.swarm.crowd import disaster
from tests.swarm.events import Events, When
from tests.swarm.settings import EDITABLE, MUTABLE, SETTINGS, roles
from tests.swarm.tours import Tour

ACTIONS = Events()
NODES_MAX, SHARDS_MAX = 6, 5
NOT_DRAWN = {
    "It reads and changes no data of a cluster.": "demo example",
    "It works on folders and hosts for ssh and systemd, which these clusters lack.": "init restart",
    "It leaves the cluster read-only for good.": "go-*",
}


def _ok(run, rng, *words):
    return run.ctl(rng, *words).status == 0


def _shards(run, rng):
    return [shard["id"] for shard in run.ctl(rng, "status").json().get("shards", ())] or [1]


@ACTIONS.row(0.4)
def snapshot(run, rng):
    if rng.random() < 0.2:
        return _ok(run, rng, "snapshot")
    with suppress(Unavailable):
        return ask(run.any_node(rng), rng.choice(("SAVE", "BGSAVE", "BGSAVE", "BGREWRITEAOF", "MEMORY PURGE")))
    return False


@ACTIONS.row(0.2)
def many_checkpoints(run, rng):
    node, pause = run.any_node(rng), rng.choice((0.02, 0.1))
    for _ in range(30):
        with suppress(Unavailable):
            ask(node, "BGREWRITEAOF")
        if run.wait(lambda: not run.load.is_on, rng.expovariate(1 / pause)):
            break


@ACTIONS.row(0.03, When.REST)
def tour(run, rng):
    Tour(run, rng).play()


@ACTIONS.row(0.05)
def look(run, rng):
    return _ok(run, rng, rng.choice(("status", "health", "plan", "slots")))


@ACTIONS.row(0.2)
def verify(run, rng):
    report = run.ctl(rng, "verify", *rng.choice(((), ("--stored",)))).json()
    assert not any(each["differing_keys"] for each in report.get("shards", ())), f"replicas differ: {report['text']}"
    return "shards" in report


@ACTIONS.row(0.25)
def config_set(run, rng):
    name = rng.choice([*filter(run.plan.has, MUTABLE), "cold-values"])
    return _ok(run, rng, "each", "CONFIG", "SET", name, rng.choice(MUTABLE[name][1]))


@ACTIONS.row(0.2)
def edit_file(run, rng):
    """One node restarts with some settings added, changed or left out. Its peers keep theirs."""
    node, names = rng.choice(run.nodes()), [*filter(run.plan.has, MUTABLE), "cold-values", "cold-values", *EDITABLE]
    edits = {name: rng.choice((None, *SETTINGS[name][1])) for name in rng.sample(names, 3)}
    if run.plan["durability"] == "interval":
        edits["durability"] = rng.choice((None, "interval"))
    run.story[-1] += f" of node {node.id}: {edits}"
    node.stop() if run.plan["durability"] == "memory" or rng.random() < 0.5 else node.kill()
    node.plan = node.plan.edited(edits)
    node.start()


@ACTIONS.row(0.45)
def transfer(run, rng):
    if rng.random() < 0.2:
        return _ok(run, rng, "spread")
    shard = rng.choice(((), ("--shard", "all"), ("--shard", rng.choice(_shards(run, rng)))))
    return _ok(run, rng, "transfer", rng.choice(run.nodes()).id, *shard)


@ACTIONS.row(0.1)
def drain(run, rng):
    return _ok(run, rng, rng.choice(("drain", "undrain")), rng.choice(run.nodes()).id)


@ACTIONS.row(0.08)
def set_(run, rng):
    key, value = rng.choice((("preferred_leader", rng.choice(run.nodes()).id), ("dead_after_ms", 2000)))
    return _ok(run, rng, *rng.choice((("set", key, value), ("unset", key))))


@ACTIONS.row(0.15)
def balancer(run, rng):
    _ok(run, rng, "balancer", "off")
    run.await_calm()
    run.insist(lambda: _ok(run, rng, "balancer", "on"), "the balancer is turned on")


@ACTIONS.row(0.15)
def add_shard(run, rng):
    return len(_shards(run, rng)) < SHARDS_MAX and _ok(run, rng, "add-shard") and _ok(run, rng, "rebalance")


@ACTIONS.row(0.1)
def remove_shard(run, rng):
    return _ok(run, rng, "remove-shard", rng.choice(_shards(run, rng)))


@ACTIONS.row(0.4)
def reshard(run, rng):
    """Moves a range of slots, or has one large key of a client change shards while it is in use."""
    shards, slots = _shards(run, rng), sorted(rng.sample(range(16384), 2))
    entries = run.model.families.get(rng.choice(run.clients.all[:3]).family)
    if entries and rng.random() < 0.5:
        slots = [slot_of(max(entries, key=lambda name: len(repr(entries[name])))[1])] * 2
        return all(_ok(run, rng, "reshard", *slots, shard) for shard in rng.sample(shards, min(2, len(shards))))
    return _ok(run, rng, "reshard", *slots, rng.choice(shards))


@ACTIONS.row(0.2)
def busy_key(run, rng):
    """A large collection changes shards several times, while a client keeps writing to it."""
    if run.has_busy_key:  # a second migration would replace the first
        return False
    run.has_busy_key = True
    client, shards = Client(run, run.clients, f"busy {rng.random()}"), _shards(run, rng)
    slot = slot_of(client.narrow_to_one_key())
    writer = run.driver.spawn(client.write_while, lambda: run.has_busy_key)
    run.wait(lambda: client.has_filled or writer.dead, 2, 0.01)
    results = []
    for shard in rng.sample(shards, min(2, len(shards))):
        if "large_keys.ABANDONED_SECONDS" in run.plan and rng.random() < 0.1:
            run.driver.spawn(_stop_moves, run, run.any_node(rng), rng.uniform(0, 0.3))
        results.append(_ok(run, rng, "reshard", slot, slot, shard))
    run.has_busy_key = False
    writer.get()
    return client.has_filled and any(results)


def _stop_moves(run, node, seconds):
    run.driver.sleep(seconds)
    try_to_ask(node, "MAKO MOVE STOP")


@ACTIONS.row(0.12, When.MEMBERS)
def add(run, rng):
    if len(run.nodes()) >= NODES_MAX:
        return False
    node = run.driver.add_node()
    return run.change_members(rng, ["add", node.id, node.peer_address], new=node)


@ACTIONS.row(0.12, When.MEMBERS)
def remove(run, rng):
    node = rng.choice(run.voters())
    is_spare = len(run.voters()) > (run.plan["replication_factor"] or 2)
    return is_spare and run.change_members(rng, ["remove", node.id], gone=node)


@ACTIONS.row(0.08, When.MEMBERS)
def readmit(run, rng):
    """A node is removed and added again. It keeps running, with its directory and its clients."""
    node = rng.choice(run.voters())
    if len(run.voters()) <= (run.plan["replication_factor"] or 2):
        return False
    run.change_members(rng, ["remove", node.id], gone=node, stays_up=True)
    run.endure(rng)
    words = ["add", node.id, node.peer_address]
    if roles(run.plan)[node.id - 1 : node.id] == ["observer"]:  # its promotion has ended with its membership
        run.insist(partial(_ok, run, rng, *words), "an observer is added")
        words = ["promote", node.id]
    run.change_members(rng, words, new=node)
    run.driver.leaving.remove(node.id)
    return True


@ACTIONS.row(0.08, When.MEMBERS)
def replace(run, rng):
    """A node is replaced. Often the new one is down at first, so the change has to wait."""
    old, new = rng.choice(run.voters()), run.driver.add_node()
    words = ["replace", old.id, f"{new.id}={new.peer_address}"]
    if rng.random() < 0.5 and not any(node.is_old for node in run.nodes()):
        new.kill()
        run.driver.leaving.add(old.id)
        run.ctl(rng, *words, "--no-wait")
        run.driver.sleep(rng.uniform(1, 5))
        new.start()
    return run.change_members(rng, words, new=new, gone=old)


@ACTIONS.row(0.5, When.MEMBERS)
def remove_witness(run, rng):
    """The witness leaves, and often a node with data comes for it."""
    for old in (each for each in run.nodes() if each.role == "witness"):
        return run.change_members(rng, ["remove", old.id], gone=old) and (rng.random() < 0.4 or add(run, rng))
    return False


@ACTIONS.row(0.3, When.MEMBERS)
def promote(run, rng):
    for node in (each for each in run.nodes() if each.role == "observer"):
        return run.change_members(rng, ["promote", node.id], new=node)
    return False


@ACTIONS.row(0.15, When.REST)
def grow(run, rng):
    """A standalone server gets two peers by `--join`, which its replication factor then asks for."""
    if len(run.nodes()) > 2 or any(node.is_old for node in run.nodes()):
        return False
    run.driver.may_be_finalized = True
    while len(run.nodes()) < 3:
        run.change_members(rng, ["status"], new=run.driver.join_node())
    return True


@ACTIONS.row(0.06, When.REST)
def join(run, rng):
    """A cluster gets another node by `--join`."""
    is_fit = len(run.nodes()) < 5 and not any(node.is_old for node in run.nodes())
    return is_fit and run.change_members(rng, ["status"], new=run.driver.join_node())


@ACTIONS.row(0.1, When.MEMBERS)
def repair(run, rng):
    return len(run.voters()) >= 3 and rng.choice(run.voters()).repair()


def _switch(node, *, is_old):
    node.stop()
    node.is_old = is_old
    node.start()


@ACTIONS.row(1)
def upgrade(run, rng):
    old = [node for node in run.nodes() if node.is_old]
    for node in rng.sample(old, min(len(old), rng.choice((1, 1, 5)))):
        _switch(node, is_old=False)
    return bool(old)


@ACTIONS.row(0.5)
def step_back(run, rng):
    node = rng.choice(run.nodes())
    node.stop()
    node.is_old |= not run.driver.may_be_finalized
    node.start()
    return node.is_old


@ACTIONS.row(0.8)
def finalize(run, rng):
    if any(node.is_old for node in run.driver.nodes):
        return False
    run.driver.may_be_finalized = True
    return _ok(run, rng, "finalize")


@ACTIONS.row(0.3)
def late_step_back(run, rng):
    """A node returns to the old release just when `finalize` has counted on it. It may be refused then."""
    if run.driver.may_be_finalized or not _upgrade_all(run):
        return False
    run.driver.may_be_finalized = True
    run.wait(run.driver.is_led, 2, 0.01)
    run.driver.sleep(0.3)  # the nodes connect to each other
    run.driver.spawn(try_to_ask, run.any_node(rng), "MAKO FINALIZE")
    run.wait(lambda: any(node.levels()[1] == LEVEL_MAX for node in run.nodes()), 0.2, 0.0002)
    if not (late := [node for node in run.nodes() if 0 < node.levels()[0] < LEVEL_MAX]) or len(run.nodes()) < 2:
        return False
    node = rng.choice(late)
    node.kill()
    node.is_old = True
    node.start()
    run.endure(rng)
    return _upgrade_all(run)


def _upgrade_all(run):
    for node in list(run.driver.nodes):
        if node.is_old:
            _switch(node, is_old=False)
    return not any(node.is_old for node in run.driver.nodes)


@ACTIONS.row(0.05, When.REST)
def recover(run, rng):
    """All but one node lose their disks under load. Only what that one had not received yet may be missing."""
    survivor = rng.choice(run.voters())
    lost = [node for node in run.voters() if node is not survivor]
    if not lost:
        return False
    run.await_no_moves()  # a recovery refuses a partial slot migration
    with disaster(run, rng, run.driver.lag_seconds):
        _leave_behind(run, rng, survivor)
        for node in lost:
            node.kill()
        if rng.random() < 0.3:  # then only its disk tells how far the others had come
            survivor.kill()
            survivor.start()
        words = ["recover", "--lost", ",".join(str(node.id) for node in lost), "--yes"]
        logins = [[]]  # a restarted survivor asks for the secret
        logins += [["--user", "masterauth", "--password", run.plan["masterauth"]]] * ("masterauth" in run.plan)
        tries = lambda: (run.ctl(rng, *login, *words, node=survivor).status for login in logins)  # noqa: E731
        run.insist(lambda: 0 in tries(), "the cluster recovers")
        for node in lost:
            node.retire()
    return True


@ACTIONS.row(0.05, When.REST)
def alone(run, rng):
    survivor = rng.choice(run.voters())
    run.await_no_moves()  # `--alone` refuses a partial slot migration
    with disaster(run, rng, run.driver.lag_seconds):
        _leave_behind(run, rng, survivor)
        for node in run.nodes():
            node.kill() if node is survivor else node.retire()
        survivor.start("--alone")


def _leave_behind(run, rng, survivor):
    run.has_new_history = True
    for node in run.voters():
        if node is not survivor and rng.random() < 0.5:
            run.driver.set_link(node, survivor, 0.2)
    run.driver.sleep(rng.uniform(0, 0.1))


@ACTIONS.row(0.15, When.REST)
def salvage(run, rng):
    """An intact directory loses nothing."""
    node, *others = run.nodes()
    if others or node.is_old:
        return False
    node.kill()
    tool = run.finish(run.driver.launch("makoredis", ["salvage", node.data]))
    assert tool.status == 0, f"salvage fails: {tool.errors()}"
    node.start()
    return True
