"""The records of MAKO ONCE outlast eviction and restarts."""

import pytest
import redis

from makoredis.data.eviction import POLICIES
from tests.network.test_eviction import client, fill, limit, server  # noqa: F401

# ruff: noqa: F811 - the fixtures


def pay(client, number, padding=0):
    """The reply of MAKO ONCE."""
    with client.pipeline() as block:
        block.execute_command("MAKO", "ONCE", f"pay:{number}", 600)
        return block.eval(f"return string.rep('x', {padding})", 0).execute()[0]


@pytest.mark.parametrize("policy", [name for name, policy in POLICIES.items() if policy and "lfu" not in name])
def test_records_are_not_evicted(client, policy):
    assert all(pay(client, number) for number in range(50))
    limit(client, policy, 200 * 1024)
    for number in range(60):
        client.set(f"large:{number}", b"x" * 20_000, ex=1000)
    assert client.info("stats")["evicted_keys"] > 10
    client.config_set("maxmemory", 0)
    assert not any(pay(client, number) for number in range(50))


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-ttl"])
def test_writes_are_refused_when_only_records_are_left(client, policy):
    fill(client, 20, ex=1000)
    limit(client, policy)
    with pytest.raises(redis.exceptions.OutOfMemoryError):
        for number in range(2000):
            pay(client, number, 20_000)
    assert client.dbsize() == number


def test_a_record_outlasts_a_crash(new_server):
    process = new_server().start()
    assert pay(process.client(), 1) == 1
    process.kill()
    assert pay(process.start().client(), 1) == 0
