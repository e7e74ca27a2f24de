"""A tool that cannot do all of its work says so by its status."""

import os
from argparse import Namespace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Failed
from makoredis.copying.feed import printing
from makoredis.copying.from_redis.rdb_import import Contents


def test_an_import_that_leaves_out_an_index_fails_after_the_keys(tmp_path, monkeypatch):
    (file := tmp_path / "dump.rdb").write_bytes(b"REDIS0011")
    contents = Contents(5, 0, 0, {}, 1, SimpleNamespace(aux={}))
    monkeypatch.setattr(rdb_tool, "import_contents", Mock(return_value=contents))
    monkeypatch.setattr(rdb_tool, "compare_kind", Mock())
    with pytest.raises(Failed, match=r"5 keys imported .* 1 indexes or dictionaries were left out"):
        rdb_tool.import_file(Mock(), file, replaces=False)


def test_a_feed_does_not_begin_an_output_file_that_it_could_not_resume(tmp_path, monkeypatch):
    feed = Mock()
    with (tmp_path / "output").open("a") as output:
        monkeypatch.setattr("sys.stdout", output)
        monkeypatch.setattr(printing, "open", Mock(side_effect=PermissionError(13, os.strerror(13))), raising=False)
        with pytest.raises(Failed, match="right to read it"):
            printing._print_changes(feed, Namespace(position_file=tmp_path / "position"))
    assert not feed.start.called
