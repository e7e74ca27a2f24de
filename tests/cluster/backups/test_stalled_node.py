"""A node that stalls at the beginning of a backup is waited for until the backup's deadline."""

import socket
import time
from contextlib import suppress
from threading import Thread
from unittest.mock import Mock

from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Wire
from makoredis.copying.from_redis import export
from makoredis.copying.loader.download import begin_backup
from resp.parser import RequestParser
from tests.cluster.processes import WAIT_SECONDS


def reply_slowly(sock):
    parser = RequestParser()
    with sock, suppress(OSError):
        while data := sock.recv(1024):
            for request in parser.parse(data):
                time.sleep(0.05)
                sock.sendall(b"*2\r\n+shards\r\n:1\r\n" if request[-1] == b"BEGIN" else b":1\r\n")


def test_a_late_reply_is_not_taken_for_the_next_one():
    """An archiver's connection has a shorter timeout than its backup."""
    ours, theirs = socket.socketpair()
    Thread(target=reply_slowly, args=(theirs,), daemon=True).start()
    with ours:
        assert begin_backup(Wire(ours, 0.01), time.monotonic() + WAIT_SECONDS) == {"shards": 1}


def test_a_backup_begins_without_a_checkpoint_that_does_not_end():
    wire = Mock(ask=lambda *words: [b"shards", 1] if words[-1] == b"BEGIN" else 0)
    assert begin_backup(wire, time.monotonic() + 0.3) == {"shards": 1}


def test_an_export_from_a_hung_node_keeps_its_timeout(tmp_path, monkeypatch):
    monkeypatch.setattr(export, "PIECE_SECONDS_MIN", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as hung:
        began, port = time.monotonic(), str(hung.getsockname()[1])
        assert rdb_tool.main(["export", str(tmp_path / "keys.rdb"), "--port", port, "--timeout", "0.1"]) == 1
    assert time.monotonic() - began < WAIT_SECONDS
