"""Who sends snapshots while the store cannot be read: after a full disk it is closed until it can be opened anew."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.checkpoints.snapshots import SnapshotSender
from makoredis.consensus.core import ChunkRequest
from makoredis.storage.engine import Engine, LevelDbEngine
from makoredis.storage.errors import DiskFull
from makoredis.storage.store import open_store


def test_a_snapshot_waits_until_the_store_is_open_again(tmp_path: Path) -> None:
    is_full = False

    def open_engine(path: Path, create: bool) -> Engine:
        if is_full:
            raise DiskFull("no space")
        return LevelDbEngine(path, create=create)

    place = tmp_path / "data"
    store = open_store(place, cluster="test", node_id=NodeId(1), now_ms=0, ballast_bytes=0, open_engine=open_engine)
    asked: list[str] = []
    checkpoints: Any = SimpleNamespace(is_running=False, request=lambda: asked.append("checkpoint"))
    host = SimpleNamespace(shard=ShardId(0), announce=lambda: None, now=lambda: 1.0)
    host.snapshot = SimpleNamespace(disputed=set())
    sender = SnapshotSender(cast("Any", host), store, checkpoints)
    is_full = True
    with pytest.raises(DiskFull):
        store.reopen()
    sender.request(ChunkRequest(1, NodeId(2), None, 0, 1000))
    assert sender.active_count == 1 and not asked
    is_full = False
    store.reopen()
    sender.tick()
    assert asked == ["checkpoint"], "it can be read again; there is none yet"
    store.close()
