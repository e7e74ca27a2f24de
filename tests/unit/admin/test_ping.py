"""Whether a server answers, without its options or certificates."""

import socket
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from makoredis.boot import ping


@pytest.fixture
def serve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str, Callable[[socket.socket], None]], None]:
    """Has one connection served by a function, at the address that the file names."""

    def start(kind: str, answer: Callable[[socket.socket], None]) -> None:
        listener = socket.create_server(("127.0.0.1", 0))

        def run() -> None:
            connection, _ = listener.accept()
            with connection, listener:
                answer(connection)

        threading.Thread(target=run, daemon=True).start()
        path = tmp_path / "address"
        path.write_text(f"127.0.0.1 {listener.getsockname()[1]} {kind}\n", encoding="utf-8")
        monkeypatch.setenv(ping.ADDRESS_FILE, str(path))

    return start


def test_who_answers_is_there(serve: Callable[..., None]) -> None:
    serve("plain", lambda connection: connection.sendall(b"+PONG\r\n" if connection.recv(100) == b"PING\r\n" else b"?"))
    assert ping.main() == 0


def test_who_answers_something_else_is_not(serve: Callable[..., None]) -> None:
    serve("plain", lambda connection: connection.sendall(b"HTTP/1.0 400\r\n"))
    assert ping.main() == 1


def test_who_hangs_up_on_silence_speaks_tls(serve: Callable[..., None]) -> None:
    serve("tls", lambda connection: None)
    assert ping.main() == 0


def test_who_does_nothing_is_not_there(serve: Callable[..., None], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ping, "SECONDS", 0.05)
    done = threading.Event()
    serve("tls", lambda connection: done.wait(60))  # type: ignore[arg-type, return-value]
    assert ping.main() == 1
    done.set()
