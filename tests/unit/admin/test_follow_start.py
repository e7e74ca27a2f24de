"""`makoredis follow` is started while its source is down and its target restarts."""

from unittest.mock import Mock

from makoredis.admin.from_redis import evictions, follow, replay


def test_a_target_that_is_loading_is_named(monkeypatch, capsys):
    monkeypatch.setattr(follow.following, "is_meant", lambda *addresses: False)
    monkeypatch.setattr(follow, "ReplicaFeed", lambda *arguments: None)
    monkeypatch.setattr(replay, "Target", lambda address: Mock(ask=lambda *words: b"loading:1"))
    monkeypatch.setattr(evictions, "member_addresses", lambda address: [])
    assert follow.main(["127.0.0.1:1", "--port", "2"]) == 1
    assert "LOADING" in capsys.readouterr().err
