"""The server takes over a connection of the loading phase only between two requests."""

import socket
from contextlib import ExitStack
from unittest.mock import Mock

from makoredis.boot.start.loading import LOADING, Loading
from makoredis.server.config.config import Config
from resp.encode import encode_command


def test_a_connection_with_half_a_request_is_closed():
    """The server would take the rest for inline commands, and run the value."""
    request, loading, doors, lengths = encode_command([b"SET", b"key", b"FLUSHALL"]), Loading(Config()), Mock(), {}
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        loading.add(listener, has_tls=False)
        with loading:
            for length in range(len(request)):
                client = stack.enter_context(socket.create_connection(listener.getsockname(), 30))
                client.sendall(request + request[:length])
                assert client.recv(100) == LOADING
                lengths[client.getsockname()] = length
        loading.hand_over(doors)
        kept = [stack.enter_context(call.args[0]) for call in doors.admit.call_args_list]
        assert [lengths[each.getpeername()] for each in kept] == [0]
