"""Each workload passes its checks on a correct server, each check can fail, and TPC-C has the standard's mix."""

import re
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace
from itertools import islice

import hiredis
import pytest

from makobench.database import Database
from makobench.request import PREFIX, partition_prefix, prepare
from makobench.workloads import WORKLOADS
from makobench.workloads.base import Outcomes
from makobench.workloads.key_value import Micro
from makobench.workloads.tpcc.consistency import CONDITIONS
from makobench.workloads.tpcc.workload import Tpcc

TPCC = Tpcc(warehouses=2, scale=0.003)
W1 = TPCC.schema.prefix(1)


def execute(node, workload, count):
    """Loads the data and executes so many transactions. Returns the database, the outcomes and the replies."""
    database, requests = Database(node.target), list(islice(workload.requests(0), count))
    with node.target.client() as client:
        client.flushall()
        for source in workload.scripts:
            client.script_load(source)
    database.write("loading", workload.rows())
    replies = list(zip(requests, database.read("running", requests)))
    return database, Outcomes(Counter(request.kind for request in requests)), replies


def violated(checks):
    return {name.partition(":")[0] for name, violation in checks.items() if violation}


def words_of(request):
    reader = hiredis.Reader(encoding="utf-8")
    reader.feed(request.data)
    return [word for _ in range(request.replies) for word in reader.gets()]


@pytest.mark.parametrize(
    ("name", "damage"),
    [
        ("tpca", f"INCR {PREFIX}teller:3"),
        ("transfer", f"INCR {PREFIX}a:3"),
        ("script", f"INCR {PREFIX}a:3"),
        ("rw", f"INCR {PREFIX}r:3"),
        ("rw", f"DEL {PREFIX}r:3"),
        ("micro", f"DECR {partition_prefix(1, 2)}3"),
        ("micro", f"DECRBY {partition_prefix(1, 2)}3 4"),
        ("app", f"DEL {PREFIX}c:0"),
        *((f"ycsb-{mix}", f"HDEL {PREFIX}user:3 field1") for mix in "abcdf"),
        ("ycsb-d", f"DEL {PREFIX}new:0:1"),
    ],
)
def test_a_check_passes_and_then_notices_damage(node, client, name, damage):
    workload = replace(WORKLOADS[name], keys=50, **({"partitions": 2} if name == "micro" else {}))
    database, outcomes, _ = execute(node, workload, 300)
    assert not violated(workload.check(database, outcomes))
    client.execute_command(*damage.split())
    assert len(violated(workload.check(database, outcomes))) == 1


def test_attempts_in_doubt_may_or_may_not_count():
    outcomes = Outcomes(Counter(write=10), Counter(write=2))
    assert [found for found in range(60) if not outcomes.violation("write", found, 4)] == [40, 44, 48]


@pytest.fixture(scope="class")
def tpcc(node):
    return execute(node, TPCC, 400)


@contextmanager
def damaged(node, *words):
    with node.target.client() as client:
        before = client.dump(words[1])
        client.execute_command(*words)
        try:
            yield
        finally:
            client.restore(words[1], 0, before, replace=True)


DAMAGE = [
    ({"1", "8"}, ("HINCRBY", f"{W1}warehouse", "ytd", 1)),
    ({"1", "9"}, ("HINCRBY", f"{W1}district:2", "ytd", 1)),
    ({"2"}, ("HINCRBY", f"{W1}district:2", "next_order", -1)),
    ({"3", "5", "11"}, ("ZADD", f"{W1}new_orders:2", 1, 1)),
    ({"4", "6"}, ("HDEL", f"{W1}lines:2:1", 1)),
    ({"5", "7"}, ("HSET", f"{W1}order:2:1", "carrier", 0)),
    ({"7"}, ("HSET", f"{W1}lines:2:1", 1, "1 1 5 0 0 info")),
    ({"8", "9", "10", "payments"}, ("RPOP", f"{W1}history:2")),
    ({"10", "12"}, ("HINCRBY", f"{W1}customer:2:3", "balance", 1)),
    ({"11"}, ("HINCRBY", f"{W1}customer:2:3", "deliveries", 1)),
    ({"12"}, ("HINCRBY", f"{W1}customer:2:3", "ytd", 1)),
    *(({"stock"}, ("HINCRBY", f"{W1}stock:7", name, 1)) for name in ("quantity", "ytd", "orders", "remote_orders")),
    ({"4", "6", "7", "11", "orders"}, ("DEL", f"{W1}order:2:1")),
]


class TestTpcc:
    def test_is_consistent(self, tpcc):
        database, outcomes, _ = tpcc
        assert len(outcomes.acknowledged) == 6
        assert not violated(TPCC.check(database, outcomes))

    def test_only_orders_with_an_unused_item_are_rolled_back(self, tpcc):
        for request, reply in tpcc[2]:
            assert (reply == b"Item number is not valid") == (request.kind == "new_order_rolled_back")

    @pytest.mark.parametrize(("conditions", "words"), DAMAGE)
    def test_damage_violates_its_conditions(self, node, tpcc, conditions, words):
        database, outcomes, _ = tpcc
        with damaged(node, *words):
            assert violated(TPCC.check(database, outcomes)) == conditions

    def test_every_condition_has_damage_that_violates_it(self):
        assert set().union(*(conditions for conditions, _ in DAMAGE)) == set(CONDITIONS)

    def test_a_lost_transaction_is_noticed(self, tpcc):
        database, outcomes, _ = tpcc
        more = Outcomes(outcomes.acknowledged + Counter(new_order=1, payment=1))
        assert violated(TPCC.check(database, more)) == {"orders", "payments"}


def test_tpcc_has_the_standard_mix():
    requests = [(request.kind, words_of(request)) for request in islice(Tpcc().requests(0), 10_000)]
    shares = Counter(kind.removesuffix("_rolled_back") for kind, _ in requests)
    expected = {"new_order": 4500, "payment": 4300, "order_status": 400, "delivery": 400, "stock_level": 400}
    assert shares == pytest.approx(expected, rel=0.1)
    assert sum(kind == "new_order_rolled_back" for kind, _ in requests) == pytest.approx(45, rel=0.35)

    def is_remote(words, key):
        return prepare("", key).slot != prepare("", words[3]).slot

    lines = [is_remote(words, word) for kind, words in requests for word in words if ":stock:" in word]
    assert len(lines) == pytest.approx(10 * shares["new_order"], rel=0.03)
    assert sum(lines) / len(lines) == pytest.approx(0.01, rel=0.15)
    payments = [words for kind, words in requests if kind == "payment"]
    assert sum(is_remote(words, words[6]) for words in payments) / len(payments) == pytest.approx(0.15, rel=0.1)
    assert sum(":name:" in words[6] for words in payments) / len(payments) == pytest.approx(0.6, rel=0.05)


@pytest.mark.parametrize(("warehouses", "shards"), [(3, 3), (6, 3), (240, 10)])
def test_each_shard_gets_a_run_of_warehouses(warehouses, shards):
    slots = [prepare("", partition_prefix(number, warehouses)).slot for number in range(warehouses)]
    assert [slot * shards // 16384 for slot in slots] == [number * shards // warehouses for number in range(warehouses)]


@pytest.mark.parametrize("share", [0, 0.2, 1])
def test_micro_crosses_shards_as_often_as_asked(share):
    requests = islice(Micro(100, share, 3).requests(0), 2000)
    crossing = sum(len(set(re.findall(rb"\{.*?\}", request.data))) > 1 for request in requests)
    assert crossing / 2000 == pytest.approx(share, rel=0.15)
