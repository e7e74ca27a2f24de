"""How requests are sent, retried and timed."""

import os
import time
from collections import Counter
from dataclasses import replace
from math import log

import pytest

from makobench.database import Database
from makobench.driver import Load, drive
from makobench.histogram import BUCKETS_PER_E, percentile_ms
from makobench.options import parser
from makobench.request import PREFIX, command
from makobench.run import Run
from makobench.target import from_urls
from makobench.workloads.bank import Script, Transfer
from makobench.workloads.key_value import Ycsb
from tools.ports import free_ports


def test_percentiles_are_within_a_percent():
    histogram = Counter(round(BUCKETS_PER_E * log(ms / 1000)) for ms in range(1, 1001))
    found = [percentile_ms(histogram, percent) for percent in (50, 99, 100)]
    assert found == pytest.approx([500, 990, 1000], rel=0.01)


def test_an_open_loop_counts_a_stall_for_every_request_that_was_due(node, client):
    load = Load(clients=2, rate=200, seconds=0.5, warmup=0, processes=2, prepared=10)
    with drive(node.target, Transfer(10), load, 0) as workers:
        client.client_pause(1000)
        paused_after = time.monotonic() - workers.starts_at
        tally = workers.tally()
    assert tally.histogram.total() == 100
    slow = sum(count for bucket, count in tally.histogram.items() if bucket > BUCKETS_PER_E * log(0.4))
    assert slow >= 100 - 200 * paused_after - 1


def test_scripts_that_the_server_lacks_are_loaded(node, client):
    client.script_flush()
    with drive(node.target, Script(10), Load(clients=2, seconds=0.3, warmup=0, prepared=10), 0) as workers:
        tally = workers.tally()
    assert tally.retries and tally.acknowledged and not tally.errors and not tally.in_doubt.total()


def test_processes_and_rounds_insert_different_records(node, client):
    loads = [Load(clients=4, in_flight=depth, seconds=0.2, warmup=0, processes=2) for depth in (8, 16)]
    assert all(result.has_passed for result in Run(node, Ycsb("d", keys=20), "").measure(loads))
    assert client.keys(f"{PREFIX}new:*")


def test_a_load_that_is_not_answered_fails_and_is_the_last(node, client):
    run = Run(node, Transfer(10), "")
    client.execute_command("CLIENT PAUSE", 60_000, "WRITE")
    try:
        [result] = run.measure([Load(clients=3, seconds=0.3, warmup=0, prepared=10, drain_seconds=0.1)] * 2)
    finally:
        client.client_unpause()
    assert result.unanswered == 3 and not result.has_passed


def test_error_replies_fail_the_run_also_inside_exec(node, client):
    client.lpush(f"{PREFIX}a:0", "not a number")
    with drive(node.target, Transfer(1), Load(clients=1, seconds=0.3, warmup=0, prepared=1), 0) as workers:
        tally = workers.tally()
    assert not tally.acknowledged
    assert [error.split()[0] for error in tally.errors] == ["WRONGTYPE"]


def test_a_profile_names_the_server_and_the_login(new_server, authority, tmp_path):
    plain, port = free_ports(2)
    parameters = {**authority.parameters(), "tls-port": port, "requirepass": "a@/:?#%41 b"}
    new_server(parameters=parameters, port=plain, durability="memory").start()
    files = dict(zip(("CACERT", "CERT", "KEY"), (authority.certificate, *authority.issue("client"))))
    secure = "".join(f"MAKOREDIS_{name}={os.path.relpath(file, tmp_path)}\n" for name, file in files.items())
    profile = tmp_path / "admin.profile"
    for number, rest in ((port, secure), (plain, ""), (plain, f"{secure}MAKOREDIS_TLS=no\nMAKOREDIS_USER=default")):
        addresses = f"MAKOREDIS_ADDRESSES=127.0.0.1:{number}, [::1]:1"
        profile.write_text(f"{addresses}\nMAKOREDIS_PASSWORD='a@/:?#%41 b'\n{rest}")
        target = from_urls(parser().parse_args(["run", "app", "--profile", str(profile)]).url, is_cluster=False)
        assert target.addresses == (("127.0.0.1", number), ("::1", 1))
        target = replace(target, addresses=target.addresses[:1])
        assert list(Database(target).read("", [command("", "SET", "key", "value")])) == [b"OK"]
        with target.client() as client:
            assert client.ping()


def test_large_requests_over_tls_with_a_password_and_a_database(new_server, authority):
    plain, port = free_ports(2)
    parameters = {**authority.parameters(), "tls-port": port, "requirepass": "secret"}
    new_server(parameters=parameters, port=plain, durability="memory").start()
    options = "&".join(f"{name}={value}" for name, value in authority.client_options().items() if name != "ssl")
    target = from_urls([f"rediss://:secret@127.0.0.1:{port}/2?{options}"], is_cluster=False)
    value = "v" * 8_000_000
    replies = list(Database(target).read("", [command("", "SET", "key", value), command("", "GET", "key")]))
    assert replies == [b"OK", value.encode()]
    with target.client() as client:
        assert set(client.info("keyspace")) == {"db2"}
