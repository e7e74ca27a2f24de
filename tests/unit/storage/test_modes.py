"""The operator's modes stay, and the files that have passwords are private."""

import os
import stat

import pytest

from .conftest import open_test_store


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def modes_after_a_start(path):
    open_test_store(path).close()
    return [stat.S_IMODE((path / name).stat().st_mode) for name in (".", "db", "synced")]


def test_a_new_directory_is_private(data_path):
    assert modes_after_a_start(data_path) == [0o700, 0o700, 0o600]


def test_an_existing_directory_keeps_its_mode(data_path):
    data_path.mkdir(0o755)
    assert modes_after_a_start(data_path) == [0o755, 0o700, 0o600]
    (data_path / "db").chmod(0o755)  # as earlier versions left them
    (data_path / "synced").chmod(0o644)
    assert modes_after_a_start(data_path) == [0o755, 0o700, 0o600]
    (data_path / "db").chmod(0o750)
    assert modes_after_a_start(data_path) == [0o755, 0o750, 0o600]
