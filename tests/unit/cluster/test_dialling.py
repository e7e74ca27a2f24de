"""A call that cannot even be begun."""

import os
import resource
import socket
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.messages import PROTOCOL_VERSION, Hello
from makoredis.cluster.net.transport import BACKOFF_SECONDS_MAX, WRITABLE, Transport
from tests.unit.cluster.test_transport import Peers


def test_a_peer_is_dialled_later_if_no_more_files_may_be_opened() -> None:
    peers: Any = Peers()
    now = [5.0]
    transport = Transport(
        Hello(PROTOCOL_VERSION, "test", 1, 7, 0), peers, peers, peers, lambda: now[0], PeerClocks(250, int), admits=bool
    )
    with socket.create_server(("127.0.0.1", 0)) as listener:
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        next_file = os.dup(listener.fileno())
        os.close(next_file)
        resource.setrlimit(resource.RLIMIT_NOFILE, (next_file, limits[1]))
        try:
            transport.set_peers({NodeId(2): listener.getsockname()})
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        assert peers.said == ["cannot dial node 2: Too many open files"]
        now[0] += BACKOFF_SECONDS_MAX
        transport.tick()
        with listener.accept()[0]:
            [on_event] = peers.events.values()
            on_event(WRITABLE)
            assert transport.is_up(NodeId(2))
            transport.close()
