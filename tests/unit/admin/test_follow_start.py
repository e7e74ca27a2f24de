"""`makoredis follow` is started while its source is down and its target restarts."""

from unittest.mock import Mock

from makoredis.admin.tools.follow import main
from makoredis.copying.from_redis import follow, replay
from makoredis.copying.loader import evictions
from makoredis.copying.standby import following


def test_a_target_that_is_loading_is_named(monkeypatch, capsys):
    monkeypatch.setattr(following, "is_meant", lambda *addresses: False)
    monkeypatch.setattr(follow, "ReplicaFeed", lambda *arguments: None)
    monkeypatch.setattr(replay, "Target", lambda address: Mock(ask=lambda *words: b"loading:1"))
    monkeypatch.setattr(evictions, "member_addresses", lambda address: [])
    assert main(["127.0.0.1:1", "--port", "2"]) == 1
    assert "LOADING" in capsys.readouterr().err
