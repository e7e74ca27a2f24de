"""COMMAND and COMMAND DOCS are encoded once, in small steps."""

import pytest

from makoredis.server.commands import introspection
from resp.encode import encode
from tests.unit.server.clients import Client


def whole(client, *lines):
    data = client.say(*lines, "ECHO last")
    while not data.endswith(b"$4\r\nlast\r\n"):
        data += client.receive()
    return data.removesuffix(b"$4\r\nlast\r\n")


@pytest.mark.parametrize("line", ["COMMAND", "COMMAND DOCS"])
@pytest.mark.parametrize("is_queued", [False, True])
def test_each_protocol_gets_its_own_reply(server, line, is_queued):
    client, names = Client(server), introspection._top_level(server)
    described = introspection._described(server, names, is_docs=line != "COMMAND")
    for protocol in (2, 3, 2, 3):
        client.say(f"HELLO {protocol}")
        data = whole(client, "MULTI", line, "EXEC") if is_queued else whole(client, line)
        assert data == b"+OK\r\n+QUEUED\r\n*1\r\n" * is_queued + encode(described, protocol)


def test_other_clients_are_served_while_the_first_reply_is_built(server):
    asking, other = Client(server), Client(server)
    asking.send([[b"COMMAND"]])
    server.reactor.turn()
    other.send([[b"PING"]])
    server.reactor.turn()
    assert other.socket.recv(100) == b"+PONG\r\n" and not server.routes.descriptions
    asking.socket.close()
    assert whole(other, "COMMAND").startswith(b"*%d\r\n" % len(introspection._top_level(server)))
