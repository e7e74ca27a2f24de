"""A request of a standby's first copy has no effect once the copy has given up on it."""

from contextlib import closing, suppress
from unittest.mock import MagicMock

from makoredis.client.wire import Address, Refused
from makoredis.copying.standby import copying
from makoredis.copying.standby.connection import Standby
from makoredis.data.rdb.file import Entry
from makoredis.server.transfer.standby import Mark


def test_a_flush_on_an_abandoned_connection_is_refused(monkeypatch, new_server):
    server = new_server()
    server.start()
    standby, write = Standby(Address("127.0.0.1", server.port, "default", ""), 10), copying.Load.write

    def write_beside_a_hung_node(load, requests):
        hung, load.target._client._wire = load.target.wire(), None
        write(load, requests)
        with closing(hung), suppress(Refused):
            hung.ask(b"FLUSHALL")

    monkeypatch.setattr(copying.Load, "write", write_beside_a_hung_node)
    monkeypatch.setattr(copying, "_items", lambda _: [Entry(0, b"key", b"value", 0, 0)])
    monkeypatch.setattr(copying, "Writer", MagicMock())
    mark = Mark(b"", "source:1", "history", "consumer", 15, is_copying=True)
    assert copying.copy(MagicMock(takeovers=b""), standby, mark, MagicMock(), refusal="") == 1
    standby.set_mark(None)  # the mocked writer has stored no position, so the keys are hidden
    assert server.client().get("key") == b"value"
