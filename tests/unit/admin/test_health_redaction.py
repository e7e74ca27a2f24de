"""The routes without a login name no keys."""

from unittest.mock import Mock

import pytest

from makoredis.cluster.verify.findings import damage_sentence
from makoredis.storage.layout import describe_key
from makoredis.web.cluster_view import ClusterView


@pytest.mark.parametrize("key", [b"secret", b"'secret", b"secret\"'secret", b"\xff\nsecret\\", b"secret" * 100])
def test_reasons_name_no_keys(key: bytes) -> None:
    plain = "this node's disk and the shards' leaders are slow"
    row = describe_key(b"k" + bytes(8) + key)
    reasons = [damage_sentence(1, [(0, key), (2, key)], 2), f"node 2 is damaged ({row}: checksum mismatch)", plain]
    view = ClusterView(Mock(), Mock())
    view._add({"node": 1, "nodes": [], "reasons": reasons}, [])
    shown = view._overview["reasons"]
    assert "secret" not in str(shown)
    assert shown[0].endswith("DEL or SET replaces it") and shown[1].endswith("mismatch)") and shown[2] == plain
