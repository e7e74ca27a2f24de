"""Files that replace older ones."""

import os
from pathlib import Path

import pytest

from makoredis.base.files import UNSYNCED_BYTES_MAX, open_large, replace_file


def test_a_file_is_on_the_disk_before_it_has_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else a power cut leaves an empty one on some file systems."""
    file = tmp_path / "users.acl"
    file.write_text("old")
    file.chmod(0o600)
    seen = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: seen.append((file.read_text(), os.fstat(descriptor).st_size)))
    replace_file(file, b"newer")
    assert seen[0] == ("old", 5) and seen[1][0] == "newer"
    assert (file.read_text(), file.stat().st_mode & 0o777, os.listdir(tmp_path)) == ("newer", 0o600, ["users.acl"])


@pytest.mark.parametrize("piece", [1000, 1 << 20, 3 * UNSYNCED_BYTES_MAX])
def test_a_large_file_is_synced_as_it_grows(tmp_path, monkeypatch, piece):
    content, synced = os.urandom(2 * UNSYNCED_BYTES_MAX + 5), []
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: synced.append(os.fstat(descriptor).st_size))
    with open_large(tmp_path / "backup", "x+", 0o600) as file:
        for at in range(0, len(content), piece):
            file.write(content[at : at + piece])
        file.seek(0)
        assert file.read() == content
    assert synced == [UNSYNCED_BYTES_MAX, 2 * UNSYNCED_BYTES_MAX]
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600
