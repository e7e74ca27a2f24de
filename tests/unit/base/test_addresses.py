"""Addresses are written and read alike, and a name may stand for one of either kind."""

import socket
import time
from typing import Any

import pytest

from makoredis.base.addresses import address_text, locate, read_address
from makoredis.cluster.net.names import Lookup


@pytest.mark.parametrize("host", ["10.0.0.1", "::1", "fd00::2", "node-1.example"])
def test_what_is_written_can_be_read(host: str) -> None:
    assert read_address(address_text(host, 6380)) == (host, 6380)


def test_how_they_are_written() -> None:
    assert address_text("::1", 16380) == "[::1]:16380"
    assert address_text("10.0.0.1", 16380) == "10.0.0.1:16380"


@pytest.mark.parametrize("text", ["", "host", ":1", "[]:1", "host:", "host:0", "host:65536", "host:-1", "host:²"])
def test_what_is_none(text: str) -> None:
    with pytest.raises(ValueError, match="is not host:port"):
        read_address(text)


@pytest.mark.parametrize(
    ("places", "taken"), [(["fd00::2"], "fd00::2"), (["fd00::2", "10.0.0.2"], "10.0.0.2"), (["10.0.0.2"], "10.0.0.2")]
)
def test_names_of_hosts(monkeypatch: pytest.MonkeyPatch, places: list[str], taken: str) -> None:
    def answer(name: str, port: None, family: int = 0, type: int = 0) -> list[tuple[Any, ...]]:
        found = [(socket.AF_INET6 if ":" in place else socket.AF_INET, type, 6, "", (place, 0)) for place in places]
        return [each for each in found if family in (0, each[0])]

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    assert locate("node-2") == taken
    lookup = Lookup("node-2")
    deadline = time.monotonic() + 60
    while not (lookup.address or lookup.failure):
        assert time.monotonic() < deadline
        time.sleep(0.001)
    assert lookup.address == taken
