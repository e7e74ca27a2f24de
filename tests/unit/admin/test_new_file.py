"""A new file in an older one's place: whole, or not at all, also if two write it at once."""

from pathlib import Path

import pytest

from makoredis.client.wire import Failed
from makoredis.copying.new_file import written_beside


def test_two_at_once_do_not_mix(tmp_path: Path) -> None:
    path = tmp_path / "backup"
    with written_beside(path) as first:
        first.write_text("first")
        with pytest.raises(Failed, match="another process is writing it"), written_beside(path):
            raise AssertionError
        assert first.read_text() == "first"
    assert path.read_text() == "first"
    with written_beside(path) as second:
        second.write_text("second")
    assert path.read_text() == "second"


def test_a_failure_leaves_the_older_one(tmp_path: Path) -> None:
    path = tmp_path / "backup"
    path.write_text("older")
    path.with_name("backup.new").write_text("of a process that was killed")
    with pytest.raises(KeyboardInterrupt), written_beside(path) as new:
        new.write_text("half")
        raise KeyboardInterrupt
    assert [file.name for file in tmp_path.iterdir()] == ["backup"] and path.read_text() == "older"
