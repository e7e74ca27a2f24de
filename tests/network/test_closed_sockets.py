"""A node asks nothing of a socket that may be closed."""

import socket
import struct
from contextlib import suppress

from makoredis.boot.start.loading import Loading
from makoredis.server.config.config import Config
from makoredis.server.config.places import Places
from makoredis.server.net.listeners import Listeners
from makoredis.server.sessions.connection import is_local
from tests.cluster.processes import Commands


def test_a_node_with_a_unix_socket_stops_cleanly(tmp_path_factory):
    folder = tmp_path_factory.mktemp("u")
    with Commands(folder) as commands:
        server = commands.new().start("--durability", "memory", "--unixsocket", str(folder / "s")).ready()
        assert server.stop() == 0
    assert not (folder / "s").exists()


def test_a_stopping_node_still_reports_its_addresses(tmp_path_factory):
    """Metrics and reports ask for them after the listeners are closed."""
    doors = Loading(Config())
    listeners = Listeners(doors, 1)
    listeners.move(Places(["127.0.0.1"], 0))
    listeners.open_unix(str(tmp_path_factory.mktemp("u") / "s"), 0)
    before = listeners.described(), listeners.bound_address()
    for listener in list(doors._listeners):
        doors.remove(listener)
    assert (listeners.described(), listeners.bound_address()) == before


def test_a_connection_that_was_reset_is_not_local():
    """Each tick asks this for a command that waits for the metadata leader, and an error there ends the node."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        with listener.accept()[0] as accepted:
            assert is_local(accepted)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.close()
            with suppress(ConnectionResetError):
                accepted.recv(1)
            assert not is_local(accepted)
