"""What makoctl says while it waits for a node."""

import json
import socket
import ssl
import threading
import time

import pytest

from makoredis.admin.ctl import makoctl
from makoredis.client import node_client
from makoredis.client.wire import Address, plain
from resp.replies import BigNumber, Boolean, Double, Error, Map, SetReply, Simple, Verbatim
from tests.certificates import Authority


def client_of(port: int, seconds: float = 60.0) -> makoctl.Client:
    return makoctl.Client(Address("127.0.0.1", port, "default", ""), seconds)


def test_whoever_waits_long_is_told_once_what_for(capsys: pytest.CaptureFixture[str]) -> None:
    client = client_of(1)
    client._tell("Connection refused")
    assert capsys.readouterr().err == ""
    client.began -= node_client.NOTICE_SECONDS
    client._tell("Connection refused")
    client._tell("Connection refused")
    said = capsys.readouterr().err.splitlines()
    assert len(said) == 1
    assert said[0].startswith("makoctl: 127.0.0.1:1: Connection refused; waiting for up to ")


def test_a_node_that_takes_the_connection_and_does_not_answer(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was stopped, or its machine hangs. When it goes on it answers, to the same request."""
    monkeypatch.setattr(node_client, "NOTICE_SECONDS", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        is_told = threading.Event()

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(1024)
                is_told.wait(60)
                connection.sendall(b"%0\r\n")
                connection.recv(1024)
                connection.sendall(b"+OK\r\n")

        server = threading.Thread(target=serve)
        server.start()
        client = client_of(listener.getsockname()[1])
        tell = client._tell

        def tell_and_go_on(reason: str) -> None:
            tell(reason)
            is_told.set()

        monkeypatch.setattr(client, "_tell", tell_and_go_on)
        assert client.call("PING") == "OK"
        client.close()
        server.join()
    assert "no response yet; waiting for up to " in capsys.readouterr().err


def test_a_change_that_was_sent_and_not_answered_may_still_take_place() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            for _ in range(2):
                connection, _address = listener.accept()
                with connection:
                    connection.recv(1024)
                    connection.sendall(b"%0\r\n")
                    while connection.recv(1024):
                        pass

        server = threading.Thread(target=serve)
        server.start()
        for words, kind, text in (
            (("MAKO", "REMOVE", "3"), makoctl.NotYet, "the change may or may not take effect; check with"),
            (("MAKO", "STATUS"), makoctl.Failure, "timed out"),
        ):
            client = client_of(listener.getsockname()[1], 0.2)
            with pytest.raises(makoctl.Failure, match=text) as caught:
                client.call(*words)
            assert caught.type is kind
        server.join()


def test_a_certificate_that_is_not_trusted_is_no_matter_of_patience(authority: Authority) -> None:
    served = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    served.load_cert_chain(*authority.issue("server"))
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with connection, pytest.raises(ssl.SSLError):
                served.wrap_socket(connection, server_side=True)

        server = threading.Thread(target=serve)
        server.start()
        address = Address("127.0.0.1", listener.getsockname()[1], "default", "", ssl.create_default_context())
        client = makoctl.Client(address, 60.0)
        with pytest.raises(makoctl.Failure, match=r"its certificate is not trusted: .*; see --cacert"):
            client.call("PING")
        assert time.monotonic() - client.began < 30
        server.join()


def test_every_kind_of_reply_can_be_shown() -> None:
    members = SetReply([Verbatim(b"txt", b"x"), Double(0.5)])
    reply = Map([(b"a", [Simple("OK"), Error("ERR no"), 1, None]), (b"b", members)])
    shown = {"a": ["OK", "ERR no", 1, None], "b": ["x", 0.5]}
    assert plain(reply) == shown
    assert plain([Boolean(True), BigNumber(1 << 70)]) == [True, 1 << 70]
    assert json.loads(json.dumps(plain(reply))) == shown
