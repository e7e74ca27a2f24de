"""`Database.run` repeats no write that has taken effect, and reports a function whose body has not run."""

from functools import partial

import pytest

import makoredis
from makoredis import Conflict, Unavailable
from tests.cluster.processes import Cluster, wait_for


def meet_conflict(db):
    with db.transaction() as txn:
        txn.put(b"audit", txn.get(b"hot") or b"")
        db.redis().incr("hot")


def pay(view):
    view.put(b"paid", b"%d" % (int(view.get(b"paid") or 0) + 1))


PAYMENTS = {
    "own commit": lambda db, txn: (pay(txn), txn.commit()),
    "another transaction": lambda db, txn: db.run(pay),
    "a single write": lambda db, txn: pay(db),
}


@pytest.mark.parametrize("payment", PAYMENTS.values(), ids=PAYMENTS)
def test_a_later_conflict_does_not_repeat_a_payment(db, payment):
    with pytest.raises(Conflict):
        db.run(lambda txn: (payment(db, txn), meet_conflict(db)), attempts=3)
    assert db.get(b"paid") == b"1"


def test_a_conflict_is_retried_while_nothing_is_written(db):
    calls = []

    def function(txn):
        calls.append(pay(txn))
        if len(calls) == 1:
            meet_conflict(db)
        if len(calls) == 2:
            db.put(b"paid", b"10")
        txn.commit()

    db.run(function)
    assert (len(calls), db.get(b"paid")) == (3, b"11")


def writes(txn):
    yield txn.put(b"k", b"v")


class Holder:
    def __init__(self, txn):
        self.txn = txn

    def writes(self):
        yield self.txn.put(b"k", b"v")


@pytest.mark.parametrize(
    "function",
    [
        lambda txn: writes(txn),
        partial(writes),
        lambda txn: (pay(txn), writes(txn.table("t")))[1],
        lambda txn: (txn.put(key, b"v") for key in [b"k"]),
        lambda txn: Holder(txn).writes(),
    ],
)
def test_a_generator_that_holds_the_work_is_refused(db, function):
    with pytest.raises(TypeError, match="generator"):
        db.run(function)
    assert not db.redis().dbsize()


def test_a_generator_over_results_is_returned(db):
    db.put(b"k", b"v")
    assert list(db.run(lambda txn: (value for _, value in list(txn.scan())))) == [b"v"]
    assert list(db.run(lambda txn: (value for value in []))) == []


def test_has_conflict_sees_a_single_read(db):
    txn = db.transaction()
    assert txn.get(b"k") is None and not txn.has_conflict()
    db.put(b"k", b"v")
    assert txn.has_conflict()


def test_too_few_replicas_are_worth_a_retry():
    with makoredis.open(parameters={"min-replicas-to-write": 1}) as db, pytest.raises(Unavailable, match="NOREPLICAS"):
        db.put(b"k", b"v")


def test_a_redirection_from_a_unix_socket_is_followed(tmp_path):
    with Cluster(tmp_path, redirect="moved").start() as cluster:
        follower, path = cluster.followers()[0], tmp_path / "socket"
        follower.stop()
        follower.start("--unixsocket", str(path))
        wait_for(lambda: follower.client().dbsize() == 0 and cluster.leader() is not follower, "its start")
        with makoredis.connect(f"unix://{path}") as db:
            db.put(b"k", b"v")
            assert db.get(b"k") == b"v"
