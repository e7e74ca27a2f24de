"""The list-append and bank checkers through the library, while processes are killed."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from random import Random
from threading import Event

import pytest

import makoredis
from tests.cluster.processes import Cluster, wait_for
from tests.sim.txn import workload
from tests.sim.txn.checkers import require_one_order

SETTINGS = {"shards": 3, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
TOTAL = 600
FAILURES = (makoredis.Conflict, makoredis.Unavailable, makoredis.UnknownOutcome)


class Workload:
    """Half of the lists are one value each. The others have a key per element, so an append is a phantom."""

    def __init__(self):
        self.history = workload.History()
        self.numbers = count()
        self.appended = self.transferred = 0
        self.is_over = Event()

    @staticmethod
    def read(reader, name):
        if name.startswith(b"value"):
            return (reader.get(name) or b"").split()
        return [value for _, value in reader.table("lists").scan(name + b":", name + b";")]

    def append(self, db, rng):
        number = next(self.numbers)
        event = self.history.invoke(number, [], time.monotonic_ns())
        try:
            with db.transaction() as txn:
                for part in range(rng.choice((1, 2, 3))):
                    name = b"%s%d-%d" % (rng.choice((b"value", b"range")), number // 100, rng.randrange(3))
                    seen, element = self.read(txn, name), b"%d.%d" % (number, part)
                    event.operations.append(["r", name, seen])
                    if rng.random() < 0.5:
                        continue
                    event.operations.append(["append", name, element])
                    if name.startswith(b"value"):
                        txn.put(name, b" ".join([*seen, element]))
                    else:
                        txn.table("lists").put(b"%s:%04d:%s" % (name, len(seen), element), element)
        except makoredis.Conflict, makoredis.Unavailable:
            event.is_failed = True
        except makoredis.UnknownOutcome:
            return
        else:
            event.completed_us = time.monotonic_ns()
            self.appended += 1

    def bank(self, db, rng):
        """Accounts come and go, so a sum has to be free of phantoms."""
        accounts = db.table("accounts")
        source, target = rng.sample([b"%d" % number for number in range(8)], 2)

        def transfer(txn):
            have = int(txn.get(source) or 0)
            amount = rng.choice((have, have // 2))
            txn.put(target, b"%d" % (int(txn.get(target) or 0) + amount))
            txn.put(source, b"%d" % (have - amount)) if amount < have else txn.delete(source)

        try:
            accounts.run(transfer)
            self.transferred += 1
            assert total(accounts.snapshot()) == TOTAL
            assert accounts.run(total, attempts=2) == TOTAL
        except FAILURES:
            return

    def repeat(self, step, db, seed):
        rng = Random(seed)
        try:
            while not self.is_over.is_set():
                step(db, rng)
        finally:
            self.is_over.set()

    def wait(self, steps):
        appended, transferred = self.appended + steps, self.transferred + steps // 4
        wait_for(lambda: self.is_over.is_set() or (self.appended > appended and self.transferred > transferred), "work")

    def check(self, db):
        names = {name for each in self.history.events for _, name, _ in each.operations}
        require_one_order(self.history.events, {name: self.read(db, name) for name in names})
        assert total(db.table("accounts")) == TOTAL


def total(reader):
    return sum(int(value) for _, value in reader.scan())


def run_checkers(databases, faults, steps):
    work = Workload()
    databases[0].table("accounts").put(b"0", b"%d" % TOTAL)
    with ThreadPoolExecutor(2 * len(databases)) as pool:
        clients = [(step, db) for db in databases for step in (work.append, work.bank)]
        futures = [pool.submit(work.repeat, step, db, seed) for seed, (step, db) in enumerate(clients)]
        try:
            work.wait(steps)
            for fault in faults:
                fault()
                work.wait(steps)
        finally:
            work.is_over.set()
        for future in futures:
            future.result()
    work.check(databases[0])


@pytest.mark.parametrize("rounds", [1, pytest.param(9, marks=pytest.mark.long)])
def test_over_the_network_while_nodes_are_killed(tmp_path, rounds):
    with Cluster(tmp_path, 3, **SETTINGS).start() as cluster:
        urls = [f"redis://127.0.0.1:{node.port}" for node in cluster.nodes]
        victims = (cluster.nodes * rounds)[:rounds]
        faults = [fault for node in victims for fault in (node.kill, lambda node=node: cluster.start(node))]
        with makoredis.connect(*urls) as one, makoredis.connect(*urls[::-1]) as other:
            run_checkers([one, other], faults, 30)


def test_three_nodes_in_one_process(tmp_path):
    nodes = Cluster(tmp_path, 3, redirect="moved", **SETTINGS).nodes
    one, two, three = [makoredis.open(config=node.config, node=node.name) for node in nodes]
    with one, two, three, makoredis.connect(one.url) as redirected:
        run_checkers([one, two], [three.close], 30)
        keys = [b"key %d" % number for number in range(20)]
        for key in keys:
            redirected.put(key, key)
        assert [two.get(key) for key in keys] == keys


WRITER = """
import os, sys
sys.path.insert(0, sys.argv[1])
import makoredis

def move(txn):
    number = int(txn.get(b"count") or 0) + 1
    txn.put(b"count", b"%d" % number)
    txn.table("log").put(b"%06d" % number, b"")
    txn.table("token").delete_range(None, None)
    txn.table("token").put(b"%06d" % number, b"")
    return number

db = makoredis.open(config=sys.argv[2])
while True:
    os.write(1, b"%d\\n" % db.run(move))
"""


@pytest.mark.parametrize("kills", [2, pytest.param(20, marks=pytest.mark.long)])
def test_a_program_is_killed_while_it_commits(tmp_path, kills):
    config = Cluster(tmp_path, 1, **SETTINGS)[1].config
    for _ in range(kills):
        words = [sys.executable, "-c", WRITER, Path(makoredis.__file__).parents[1], config]
        with subprocess.Popen(words, stdout=subprocess.PIPE) as writer:
            try:
                lines = [writer.stdout.readline() for _ in range(20)]
            finally:
                writer.kill()
            acknowledged = int([*lines, *writer.stdout][-1])
        with makoredis.open(config=config) as db:
            number = int(db.get(b"count"))
            assert number in (acknowledged, acknowledged + 1)
            assert db.table("log").count() == number
            assert list(db.table("token").scan()) == [(b"%06d" % number, b"")]


def test_a_connection_leaves_a_node_that_is_cut_off(tmp_path):
    """Its first write may have reached the old leader. All others go through another node."""
    settings = {"disk_ballast_bytes": 0, "parameters": {"request-timeout-ms": 3000}}
    with Cluster(tmp_path, proxied=True, **settings).start() as cluster:
        leader = cluster.leader()
        urls = [f"redis://{node.host}:{node.port}" for node in (leader, *cluster.followers(leader))]
        with makoredis.connect(*urls) as early, makoredis.connect(*urls) as late:
            early.put(b"k", b"v")
            cluster.cut(leader)
            outcome(early)
            with makoredis.connect(*urls[1:]) as other:
                wait_for(lambda: not isinstance(outcome(other), FAILURES), "the others have a leader")
            for number in range(5):
                for db in (early, late):
                    db.put(b"k", b"%d" % number)
            assert early.get(b"k") == b"4"


def outcome(db):
    try:
        return db.put(b"probe", b"")
    except FAILURES as error:
        return error
