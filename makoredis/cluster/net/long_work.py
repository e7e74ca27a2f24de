"""Tracks which peers are busy with one long command, or exchange one long message with this node.

Each command and each message is timed by itself. Many short ones in a row are ordinary load, and must not look like
one long one, or a stuck request on a busy cluster would never reach its deadline (docs/adr/0006).
"""

from collections.abc import Hashable

from makoredis.base.ids import NodeId

COMMAND = "command"
"""This names the work that a peer's keepalives show. A message is named by its direction and number."""


class LongWork:
    """Holds the start and the expiry of each piece of work, in monotonic seconds."""

    def __init__(self) -> None:
        self._spans: dict[tuple[NodeId, Hashable], tuple[float, float]] = {}

    def note(self, peer: NodeId, work: Hashable, now: float, seconds: float) -> None:
        """Records that a piece of work goes on, and may do so for `seconds` without another sign."""
        began, expires = self._spans.get((peer, work), (now, now))
        self._spans[peer, work] = (began if now <= expires else now, max(expires, now + seconds))

    def end(self, peer: NodeId, work: Hashable) -> None:
        self._spans.pop((peer, work), None)

    def busy_peers(self, now: float, seconds_min: float) -> set[int]:
        """Returns the peers with a piece of work that has lasted for `seconds_min`, and forgets the expired ones."""
        self._spans = {name: span for name, span in self._spans.items() if now <= span[1]}
        return {peer for (peer, _), (began, _) in self._spans.items() if now - began >= seconds_min}
