"""TPC-C stays consistent, and loses no acknowledged transaction, when a leader is killed."""

import json

import pytest

from tests.bench.conftest import PROGRAM, makobench


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "words",
    [
        "--topology conf/3replica.yml",
        "--topology conf/3shard.yml --cluster",
        pytest.param("--topology conf/3shard-paxos.yml --cluster", marks=pytest.mark.long),
        pytest.param("--topology conf/3replica.yml --consensus paxos --fast-path always", marks=pytest.mark.long),
        pytest.param("--topology conf/3shard.yml", marks=pytest.mark.long),
        pytest.param("--topology conf/3shard.yml --cluster --set redirect=moved", marks=pytest.mark.long),
    ],
)
def test_tpcc_with_a_leader_killed(words):
    load = "--scale 0.003 --clients 12 --seconds 3 --warmup 0 --prepared 3000 --kill-leader-at 1 --json"
    # With cluster-aware routing, all clients may be waiting for other nodes at the moment of the kill.
    for _ in range(4):
        done = makobench("run", "tpcc", *words.split(), *load.split(), *PROGRAM)
        assert done.returncode == 0, done.stderr
        result = json.loads(done.stdout)
        assert result["consistent"] and result["transactions_per_second"] > 0
        assert len(result["server_cpu_shares"]) == 2
        assert result["errors"] == 0, "the survivors answered what the leader had left open"
        assert (result["commit_attempts"] > 0) == ("3shard" in words), "remote accesses cross shards"
        if result["retries"] > 0:
            return
    pytest.fail("no kill interrupted a request")
