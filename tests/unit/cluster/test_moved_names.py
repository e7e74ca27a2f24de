"""A node's name moves to another process, while the old one hangs and its machine keeps the connections."""

from contextlib import closing

from makoredis.base.record import changed
from makoredis.cluster.net import names
from tests.cluster.processes import wait_for
from tests.unit.cluster.test_proof import End, settle


def test_the_name_is_dialled_again_when_the_new_process_calls(monkeypatch):
    peer, old, new = End(1), End(2), End(2)
    with closing(peer.transport), closing(old.transport), closing(new.transport):
        new.transport.hello = changed(new.transport.hello, incarnation=8, peer_port=old.address[1])
        new.unwatch(new.transport.callers._listener.fileno())
        new.transport.callers._listener.close()
        new.transport.callers.listen("127.0.0.2", old.address[1])

        def is_connected_to(end):
            peer.transport.tick()
            settle(peer, end)
            return peer.transport.is_up(2) and peer.transport.callers.has(2) and end.transport.callers.has(1)

        for end, host in (old, "127.0.0.1"), (new, "127.0.0.2"):
            monkeypatch.setattr(names, "locate", lambda name, host=host: host)
            peer.transport.set_peers({2: ("pod", old.address[1])})
            end.transport.set_peers({1: peer.address})
            wait_for(lambda end=end: is_connected_to(end), f"both connections with {host} are up", 5)
