"""What a turn does for shards that have no work."""

from makoredis.cluster.group.replica import ShardReplica
from tests.unit.server.clients import Client


def test_a_write_is_performed_on_its_own_shard_only(server_with_shards, monkeypatch):
    client, shards = Client(server_with_shards), server_with_shards.node.shards
    monkeypatch.setattr(server_with_shards.node, "account_time", lambda: None)
    assert client.ask([b"MSET", b"a", b"1", b"b", b"1", b"c", b"1"]) == b"+OK\r\n"
    while not shards.is_at_rest() or any(group.is_unchosen() for group in shards.groups.values()):
        server_with_shards.reactor.turn(0.001)
        server_with_shards.end_turn()
    performed, perform = set(), ShardReplica.perform
    monkeypatch.setattr(ShardReplica, "perform", lambda replica: performed.add(replica.shard) or perform(replica))
    assert client.ask([b"SET", b"a", b"2"]) == b"+OK\r\n"
    assert performed == {shards.slots.shard_of(b"a")}
