"""A feed's snapshot and SYNC fail if they would lack a damaged key."""

from contextlib import nullcontext
from io import BytesIO
from unittest.mock import Mock

import pytest

from makoredis.client.wire import Failed
from makoredis.commands.glob import matcher
from makoredis.copying.feed.feed import Feed
from makoredis.copying.loader import to_rdb
from makoredis.copying.loader.backup_file import BackupFile
from makoredis.copying.loader.replay import ShardLoader
from makoredis.data.markers import Marked
from tests.sim.cluster.placement.test_placed_backup import Reader
from tests.sim.cluster.world import World


@pytest.fixture
def backup(monkeypatch) -> BackupFile:
    """Whoever reads it finds the key `bad` damaged."""

    class Loader(ShardLoader):
        def replica(self, knowledge):
            replica = super().replica(knowledge)
            replica.space.database(0).put_cold(b"bad", Marked("it cannot be decoded"))
            return replica

    world = World(size=1)
    world.ask(1, "SET good 1")
    tool = Reader(world, 1)
    tool.begin()
    monkeypatch.setattr("makoredis.copying.loader.replay.ShardLoader", Loader)
    return tool.download()


@pytest.mark.parametrize("form", ["pieces", "items"])
@pytest.mark.parametrize("pattern", [None, b"b*", b"g*"])
def test_a_snapshot_names_a_wanted_key(backup, form, pattern):
    feed = Mock(_download=lambda _: backup, _wanted=pattern and matcher(pattern))
    outcome = nullcontext() if pattern == b"g*" else pytest.raises(Failed, match="damaged key 'bad' in db 0; DEL")
    with outcome, Feed.snapshot(feed) as snapshot:
        list(getattr(snapshot, form)())


def test_sync_names_the_key(backup, monkeypatch):
    monkeypatch.setattr(to_rdb, "BackupFile", lambda _: backup)
    system = Mock(argv=["", "8.8.0"], stdout=Mock(buffer=BytesIO()))
    monkeypatch.setattr(to_rdb, "sys", system)
    assert to_rdb.main() == 2
    assert "damaged key 'bad' in db 0; DEL" in str(system.stderr.write.call_args_list)
