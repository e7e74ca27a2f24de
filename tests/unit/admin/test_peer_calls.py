"""A node that waits for its peers before it opens guards its peer port too."""

import socket

import pytest

from makoredis.boot.start import peer_calls
from makoredis.cluster.net.messages import Credentials
from makoredis.cluster.settings import NodeSettings


@pytest.mark.parametrize("is_own", [True, False])
def test_on_loopback_only_the_own_system_user_is_admitted_without_a_secret(is_own, monkeypatch):
    monkeypatch.setattr(peer_calls, "is_own_user", lambda sock: is_own)
    waiting = peer_calls.PeerCalls(NodeSettings(1, listen=("127.0.0.1", 0)), Credentials())
    with waiting._listening(stops_with_stdin=False) as transport, socket.socket() as sock:
        assert transport.callers._admits(sock) is is_own
