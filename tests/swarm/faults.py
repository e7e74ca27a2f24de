"""The table of faults. Each ends by itself, and several may overlap, also on one node."""

from contextlib import closing, suppress
from functools import partial

from tests.swarm.connection import Connection, Unavailable, ask, try_to_ask
from tests.swarm.contents import ABSOLUTE_MS
from tests.swarm.crowd import disaster
from tests.swarm.events import Events, When

FAULTS = Events()
OF_ONE_NODE = ("kill", "stop", "pause", "hung-disk", "slow-disk", "starve", "partition")
"""With `long-faults`, one of these lasts long, and the other nodes' clients have to be served."""
LOW_BYTES = 8 << 20
HOUR_MS = 3_600_000


def _for_a_while(run, rng, begin, end, *, all_share=0.15):
    nodes = run.victims(rng, all_share)
    for node in nodes:
        begin(node)
    run.endure(rng)
    for node in nodes:
        end(node)


def _start(node):
    node.start()


@FAULTS.row(0.5)
def kill(run, rng):
    _for_a_while(run, rng, lambda node: node.kill(), _start)


@FAULTS.row(0.45)
def power_cut(run, rng):
    """Half of the cuts come while a sync is slow, because otherwise few meet a write that is not synced."""
    is_in_sync = rng.random() < 0.5

    def cut(node):
        if is_in_sync:
            node.delay_syncs(rng.choice((HOUR_MS, HOUR_MS, 50, 300)))
            run.load.stir(rng)
            run.driver.sleep(rng.choice((0.03, 0.03, 0.4)))
        node.cut_power(rng)
        node.delay_syncs(0)

    _for_a_while(run, rng, cut, _start, all_share=0.25 if "chase" in run.plan else 0.5)


@FAULTS.row(0.7, When.REST)
def blackout(run, rng):
    """With `durability: interval`, all nodes lose power under load, which may cost the last second.

    Or one node does, which costs nothing. Its log may be too short then, so it is repaired, as the manual says.
    A cluster of several shards loses nothing in either case, because it syncs every write.
    """
    is_new = not any(node.is_old for node in run.nodes())
    is_one = len(run.voters()) >= 3 and is_new and rng.random() < 0.3
    is_synced = is_new and len(run.voters()) > 1 and len(run.ctl(rng, "status").json().get("shards", ())) > 1
    nodes = [rng.choice(run.voters())] if is_one else run.nodes()
    with disaster(run, rng, 0 if is_one or is_synced else 1 + run.driver.lag_seconds):
        for node in nodes:
            node.kill()
        for node in nodes:
            node.cut_power(rng)
        for node in nodes:
            run.driver.sleep(rng.choice((0, 1)) * rng.random())
            node.start(*["--repair"] * is_one)


@FAULTS.row(0.08)
def stranger(run, rng):
    """A node of another cluster with the same name runs at a member's peer address."""
    (node,) = run.victims(rng, 0)
    with node.displaced():
        run.driver.sleep(1 + run.fault_seconds(rng))
    node.start()


@FAULTS.row(0.25)
def stop(run, rng):
    _for_a_while(run, rng, lambda node: node.stop(), _start)


@FAULTS.row(0.2)
def pause(run, rng):
    _for_a_while(run, rng, lambda node: node.pause(), lambda node: node.resume(), all_share=0)


@FAULTS.row(0.15)
def pause_in_turn(run, rng):
    """A node hangs in the middle of a turn, while the others elect a successor and write."""
    (node,), seconds = run.victims(rng, 0), rng.uniform(1.1, 1.6)
    node.process.pause_within_turn(int(seconds * 1e6))
    if run.load.is_on and not run.driver.is_over_budget():
        run.load.on_hang(node, seconds)
    run.driver.spawn(try_to_ask, node, "PING")  # it hangs only when it reads from a client
    run.driver.sleep(0.7)
    run.load.stir(rng)
    run.driver.sleep(seconds - 0.6)


@FAULTS.row(0.1)
def starve(run, rng):
    (node,), driver = run.victims(rng, 0), run.driver
    for _ in range(1 + int(run.fault_seconds(rng) / 0.3)):
        node.pause()
        driver.sleep(0.28)
        node.resume()
        driver.sleep(0.02)


@FAULTS.row(0.2)
def slow_disk(run, rng):
    ms = rng.choice((300, 600) if run.long_victim else (30, 300, 600))
    _for_a_while(run, rng, lambda node: node.delay_syncs(ms), lambda node: node.delay_syncs(0))


@FAULTS.row(0.2)
def hung_disk(run, rng):
    _for_a_while(run, rng, lambda node: node.delay_syncs(HOUR_MS), lambda node: node.delay_syncs(0), all_share=0)


@FAULTS.row(0.15)
def full_disk(run, rng):
    free_bytes = rng.choice((0, LOW_BYTES))
    _for_a_while(run, rng, lambda node: node.limit_disk(free_bytes), lambda node: node.limit_disk(None))


@FAULTS.row(0.25)
def skew(run, rng):
    """The clocks differ by what `max_clock_offset_ms` allows, until they are set again."""
    for node in run.nodes():
        node.set_clock(rng.choice((0, rng.randint(0, 120))))


@FAULTS.row(0.25)
def clock_step(run, rng):
    ms = rng.choice((-HOUR_MS, -3000, 3000, HOUR_MS, HOUR_MS))
    run.has_wrong_clocks = True
    _for_a_while(run, rng, lambda node: node.set_clock(ms), lambda node: node.set_clock(0), all_share=0.5)


def _change_links(run, rng, seconds):
    """Changes some ways to and from one node. None cuts them."""
    (node,) = run.victims(rng, 0)
    ways = [way for other in run.nodes() if other is not node for way in ((node, other), (other, node))]
    if ways and rng.random() < 0.5 and not run.long_victim:
        ways = rng.sample(ways, rng.randint(1, len(ways)))
    for way in ways:
        run.driver.set_link(*way, seconds)
    run.endure(rng)
    for way in ways:
        run.driver.set_link(*way, 0)


@FAULTS.row(0.5)
def partition(run, rng):
    _change_links(run, rng, None)


@FAULTS.row(0.15)
def isolate(run, rng):
    """A node is cut off from all others, and goes on executing what its clients send."""
    _for_a_while(run, rng, partial(_set_links, run, None), partial(_set_links, run, 0), all_share=0)


def _set_links(run, seconds, node):
    for other in (each for each in run.nodes() if each is not node):
        run.driver.set_link(node, other, seconds)
        run.driver.set_link(other, node, seconds)


@FAULTS.row(0.25, When.REST)
def abandoned_pops(run, rng):
    """Blocked workers give up on a node that hangs or is cut off. No job that is pushed afterwards may be lost.

    In a storm, some other vanished worker would nearly always excuse such a loss.
    """
    if len(run.voters()) < 3 or any(node.is_old for node in run.nodes()):
        return False
    silent, other = rng.sample(run.voters(), 2)
    workers = {f"{{{tag}}}abandoned": Connection(silent) for tag in "abc"}
    for key, worker in workers.items():
        worker.send([f"BLPOP {key} {rng.choice((0, 60))}"])
    run.driver.sleep(rng.choice((0.1, 0.1, 2)) * run.driver.stretch)
    silent.pause() if rng.random() < 0.7 else _set_links(run, None, silent)
    for worker in workers.values():
        worker.close()
    run.driver.sleep(run.driver.lag_seconds)
    pushed = [key for key in workers if try_to_ask(other, f"RPUSH {key} job")]
    silent.resume()
    _set_links(run, 0, silent)
    run.await_late_writes()
    for key in pushed:
        is_kept = run.insist(lambda key=key: [ask(other, f"LLEN {key}")], "a queue is read") == [1]
        assert is_kept or run.excuses.grant("evicted key"), f"a job is lost to a silent node: {silent.id}, {key}"
    run.insist(lambda: ask(other, f"DEL {' '.join(workers)}", "PING"), "the queues are deleted")
    return bool(pushed)


@FAULTS.row(0.25, When.REST)
def late_writes(run, rng):
    """Writes stay in the network until they have got UNKNOWN. They must not run behind the next writes of their
    connections. Nothing else lets a request pass another of the same connection."""
    node, keys = rng.choice(run.nodes()), {tag: f"{{{tag}}}late" for tag in "abc"}
    timeout, value = "CONFIG SET request-timeout-ms", f"old{rng.getrandbits(60)}"

    def overtake(tag):
        with closing(Connection(node)) as connection:
            with suppress(Unavailable):
                connection.ask(f"APPEND {keys[tag]} {value}")
            with suppress(Unavailable):  # a request to the same leader would supersede the first without a fence
                connection.ask("MULTI", f"APPEND {keys[tag]} new", "EXISTS {a}none {b}none {c}none", "EXEC")

    run.insist(lambda: ask(node, f"{timeout} 300"), "the timeout is short")
    with run.driver.holding_requests(value.encode()) as held:
        for task in [run.driver.spawn(overtake, tag) for tag in keys]:
            task.get()
    run.insist(lambda: ask(node, f"{timeout} {run.plan['request-timeout-ms'] or 30_000}"), "the timeout is reset")
    run.await_late_writes()
    found = run.insist(lambda: ask(node, f"MGET {' '.join(keys.values())}"), "the keys are read")
    assert "newold" not in repr(found), f"a write that was given up has run behind a later one: {found}"
    run.insist(lambda: ask(node, f"DEL {' '.join(keys.values())}", "PING"), "the keys are deleted")
    return bool(held)


@FAULTS.row(0.15)
def lost_tail(run, rng):
    """A node is killed with entries that it has executed, but that few or no other nodes have."""

    def kill_late(node):
        others = [each for each in run.nodes() if each is not node]
        late = rng.sample(others, rng.randint(len(others) // 2, len(others)))
        for other in late:
            run.driver.set_link(node, other, 0.3)
        run.driver.sleep(rng.choice((0.005, 0.03, 0.1)))
        node.kill()
        for other in late:
            run.driver.set_link(node, other, 0)

    _for_a_while(run, rng, kill_late, _start, all_share=0)


@FAULTS.row(0.1)
def lost_entries(run, rng):
    """A node's entries reach only one other node, and then both are killed or cut off.

    On the fast path, clients have had replies to requests that are now in no log.
    """
    run.driver.sleep(0.3)  # the fast path needs most nodes
    (leader,), driver = run.victims(rng, 0), run.driver
    others = [each for each in run.nodes() if each is not leader]
    near = rng.sample(others, min(1, len(others)))
    for other in (each for each in others if each not in near):
        driver.set_link(leader, other, None, may_reset=False)
    run.load.stir(rng)
    driver.sleep(rng.uniform(0.01, 0.2))
    for node in (leader, *near):
        node.kill() if rng.random() < 0.5 else _set_links(run, None, node)
    run.endure(rng)
    for node in (leader, *near):
        _set_links(run, 0, node)
        node.start()


@FAULTS.row(0.15)
def slow_link(run, rng):
    _change_links(run, rng, rng.choice((0.02, 0.1, 0.7)))


@FAULTS.row(0.1)
def narrow_link(run, rng):
    """Little is in flight on each link, so short messages pass the pieces of long ones."""
    run.driver.set_window(1000)
    run.endure(rng)
    run.driver.set_window(None)


@FAULTS.row(0.15)
def broken_link(run, rng):
    if len(run.nodes()) > 1:
        run.driver.break_link(*rng.sample(run.nodes(), 2))


@FAULTS.row(0.08)
def disconnect(run, rng):
    with suppress(Unavailable):
        ask(run.any_node(rng), rng.choice(("CLIENT KILL TYPE normal", "CLIENT PAUSE 100 WRITE")))


def lose_copy(run, rng, spoil):
    """Kills a node whose data two others have, and starts it on what is left."""
    if len(run.voters()) < 3:
        return False
    node = rng.choice(run.voters())
    node.kill()
    spoil(node)
    node.start()
    return True


@FAULTS.row(0.1, When.MEMBERS)
def empty_disk(run, rng):
    return lose_copy(run, rng, lambda node: node.wipe())


@FAULTS.row(0.15, When.MEMBERS)
def damaged_disk(run, rng):
    return lose_copy(run, rng, lambda node: node.damage(rng))


@FAULTS.row(0.3, When.MEMBERS)
def death(run, rng):
    if len(run.voters()) <= 3:
        return False
    node = rng.choice(run.voters())
    node.retire()
    run.driver.sleep(rng.uniform(0, 5))
    return run.change_members(rng, ["remove", node.id], gone=node)


@FAULTS.row(0.4, When.REST)
def wrong_value(run, rng):
    """One replica gets a wrong key. It is found and repaired, even if a node restarts meanwhile."""
    names = [name for family, entries in run.model.families.items() for name in entries if family]
    if len(run.voters()) < 3 or not names:
        return False
    (db, key), client = rng.choice(names), run.clients.all[0]
    client.send_at_rest(db, [[b"PEXPIREAT", key, b"%d" % (ABSOLUTE_MS + 1)]] * (rng.random() < 0.5))
    run.driver.sleep(1)
    wrong, right = rng.sample(run.voters(), 2)
    if (group := wrong.plant(db, key, rng)) is None:
        return False
    if not group.is_leader and rng.random() < 0.7:
        writes = [*client.commands.writes_to(key) * (not client.evicts), [b"PEXPIREAT", key, b"%d" % ABSOLUTE_MS]]
        client.send_at_rest(db, [each for each in writes if rng.random() < 0.7])
    if run.ctl(rng, "verify").json().get("agrees") is False and "kill" in run.plan:
        kill(run, rng)
    trust = ["--trust", right.id] * ("witness" in run.plan)  # it votes, but has no copy
    run.insist(lambda: run.ctl(rng, "verify", *trust).status == 0, "a wrong value is repaired")
    return True
