"""Function libraries for clients that take each master for one with libraries of its own, as in a Redis Cluster.

Such a client sends FUNCTION LOAD, DELETE and RESTORE to all masters. The first does it for all nodes here, so the
others would hear that the library exists, or is not there. Whoever runs these commands therefore remembers for a while
through which nodes the same was asked: once through each it succeeds. Who asks twice through one node hears the error.
"""

from collections.abc import Callable, Iterable
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.cluster.node import Node
from makoredis.data.access import Access
from makoredis.data.rdb.payload import restore_libraries
from makoredis.server.lookup.routes import Routes

SAME_SECONDS = 60.0
"""So long after the first a request through another node is taken for the same client's."""

Request = tuple[bytes, ...]


class SameLibraries:
    """Lets those commands succeed once through each node. Forgotten with the leadership: then the error is told."""

    def __init__(self, node: Node, routes: Routes) -> None:
        self.node = node
        self.routes = routes
        self.asking_node: int = self.node.settings.id
        """The node whose client is served now."""
        self._done: dict[tuple[str, Request], tuple[float, set[int], Any]] = {}
        """By command and arguments, oldest first: when it took place (monotonic seconds), through which nodes it was
        asked since, and the reply."""
        self._wrap("FUNCTION|LOAD", lambda *words: words[-1:])
        self._wrap("FUNCTION|DELETE", lambda name: ())
        self._wrap("FUNCTION|RESTORE", lambda payload, *policy: restore_libraries(payload))

    def _wrap(self, name: str, wanted: Callable[..., Iterable[bytes]]) -> None:
        """
        Args:
            wanted: the sources that are there when a command with these arguments has taken place.
        """
        route = self.routes.by_name[name]
        handler = route.handler

        def run(access: Access, *words: bytes) -> Any:
            node, now = self.asking_node, self.node.now()
            while self._done and now - next(iter(self._done.values()))[0] > SAME_SECONDS:
                del self._done[next(iter(self._done))]
            try:
                reply = handler(access, *words)
            except ClientError:
                _, nodes, reply = self._done.get((name, words), (0.0, {node}, None))
                if node in nodes or not set(wanted(*words)).issubset(access.space.libraries.values()):
                    raise
                nodes.add(node)
                return reply
            self._done.pop((name, words), None)
            self._done[name, words] = (now, {node}, reply)
            return reply

        route.handler = run
