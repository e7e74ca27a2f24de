"""`server_cpulist`, as Redis writes it, and what systemd is told."""

import socket
from pathlib import Path

import pytest

from makoredis.boot.start.process import BadProcessors, processors, tell_systemd


@pytest.mark.parametrize(
    ("text", "expected"), [("0", {0}), ("0,2", {0, 2}), ("4-7", {4, 5, 6, 7}), ("0-7:2, 9", {0, 2, 4, 6, 9})]
)
def test_processors(text: str, expected: set[int]) -> None:
    assert processors(text) == expected


@pytest.mark.parametrize("text", ["all", "0-", "1-3:0", "1;2", ""])
def test_what_is_no_list_of_processors(text: str) -> None:
    with pytest.raises(BadProcessors, match="server_cpulist"):
        processors(text)


def test_systemd_is_told_if_it_asks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    tell_systemd("READY=1")
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        monkeypatch.setenv("NOTIFY_SOCKET", path)
        tell_systemd("STOPPING=1")
        assert systemd.recv(100) == b"STOPPING=1"
    tell_systemd("STOPPING=1")  # nobody listens any more: no reason to end
