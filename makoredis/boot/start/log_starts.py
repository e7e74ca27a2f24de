"""Learns from the leaders where their logs start, so that a start can leave out a replay (`cluster.hosting.replay`).

A leader repeats its call to a node that is down, and each hello has its log starts. This process only listens, and
refuses every call. The result is a hint: a wrong or a missing one costs time, and nothing else.
"""

from contextlib import suppress

from makoredis.base.config import ConfigError
from makoredis.base.uptime import uptime_seconds
from makoredis.boot.start.peer_calls import TICK_SECONDS, PeerCalls
from makoredis.cluster.net.messages import Credentials, Hello, Refusal
from makoredis.cluster.net.transport import BACKOFF_SECONDS_MAX
from makoredis.cluster.settings import NodeSettings

WAIT_SECONDS = BACKOFF_SECONDS_MAX + 5 * TICK_SECONDS
"""Every running peer calls within this time."""


def hear_log_starts(settings: NodeSettings, cluster_id: str, shards: set[int]) -> dict[int, int]:
    """Returns `Hello.log_starts` of the leaders that call in time. It waits only for those of `shards`."""
    return _Listener(settings, Credentials(cluster_id)).run(shards)


class _Listener(PeerCalls):
    def __init__(self, settings: NodeSettings, credentials: Credentials) -> None:
        super().__init__(settings, credentials)
        self._starts: dict[int, int] = {}

    def run(self, shards: set[int]) -> dict[int, int]:
        until = uptime_seconds() + WAIT_SECONDS
        with suppress(ConfigError), self._listening(stops_with_stdin=False):  # the node reports a port that is taken
            while not shards <= self._starts.keys() and uptime_seconds() < until:
                self._handle_events()
        return self._starts

    def screen(self, hello: Hello) -> Refusal | None:
        if hello.credentials.cluster_id == self._credentials.cluster_id:
            self._starts |= hello.log_starts
        return Refusal("")
