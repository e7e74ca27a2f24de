"""A client of a server that runs in the test's own thread."""

import socket
import time
from collections.abc import Callable, Sequence

from makoredis.server.server import Server
from resp.encode import encode_command

Command = Sequence[bytes]


def start_up(server: Server, is_ready: Callable[[], bool]) -> None:
    """Runs turns and ticks until a new server is ready."""
    deadline = time.monotonic() + 60
    while not is_ready():
        assert time.monotonic() < deadline and server.node.full_disk.refusal is None, server.node.full_disk.refusal
        server.begin_turn()
        server.node.tick()
        server.end_turn()  # as the timer does: there may be no event
        server.reactor.turn()


class Client:
    """A connection to a server that has turns only when it is asked to."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(0.01)
        theirs.setblocking(False)
        server.reactor.doors.admit(theirs, "")
        self.session = server.by_id[max(server.by_id)]

    def send(self, commands: Sequence[Command]) -> None:
        self.socket.sendall(b"".join(map(encode_command, commands)))

    def receive(self) -> bytes:
        """All there is to be read, once the server has answered everything that does not wait for keys."""
        server, deadline = self.server, time.monotonic() + 60
        while server.reactor.turn(0.001) or server.requests.is_asking():
            assert time.monotonic() < deadline
        try:
            return self.socket.recv(1 << 20)
        except TimeoutError:
            return b""

    def ask(self, *commands: Command) -> bytes:
        self.send(commands)
        return self.receive()

    def say(self, *lines: str) -> bytes:
        """`ask` with commands as text."""
        return self.ask(*(line.encode().split() for line in lines))
