"""`timeout` is for clients. The sessions of MIGRATE, SYNC and a worker's supervisor may be silent for longer."""

import socket

from makoredis.server.server import Server
from tests.unit.server.test_reactor import connect


def test_the_servers_own_sessions_are_not_closed_as_idle(server: Server) -> None:
    server.set_parameters([("timeout", "1")])
    _, client = connect(server)
    ours, theirs = socket.socketpair()
    with theirs:
        server.reactor.adopt(ours, 0)
        (own,) = (each for each in server.by_id.values() if each is not client)
        for session in (client, own):
            session.connection.touch(server.clock.steady - 2)
        server.reactor.check_clients()
        assert client.closed_reason == "idle" and own.closed_reason is None
