"""A client that shuts down its side of the connection, as `nc -N` does, still gets its replies."""

import socket

from tests.cluster.processes import ServerProcess


def test_the_commands_behind_migrate_run(makoredis_server: ServerProcess) -> None:
    with socket.socket() as refusing, socket.create_connection(("127.0.0.1", makoredis_server.port), 30) as client:
        refusing.bind(("127.0.0.1", 0))
        migrate = b"MIGRATE 127.0.0.1 %d half-closed 0 5000" % refusing.getsockname()[1]
        client.sendall(b"SET half-closed 1\r\n%s\r\nDEL half-closed\r\n" % migrate)
        client.shutdown(socket.SHUT_WR)
        with client.makefile("rb") as replies:
            assert [line.split()[0] for line in replies] == [b"+OK", b"-IOERR", b":1"]
