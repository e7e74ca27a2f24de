"""Active expiry: keys and fields past their deadline are deleted though nobody asks for them."""

from time import perf_counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from makoredis.server.server import Server


class ActiveExpiry:
    """Decides when `Router.expire_keys` runs."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self.is_on = True
        """DEBUG SET-ACTIVE-EXPIRE."""

    def may_delete(self) -> bool:
        """While nothing can or may be written, a key past its deadline is hidden instead of deleted."""
        return self.server.node.full_disk.refusal is None and not self.server.pause.is_on()

    def next_due_ms(self) -> int | None:
        """When there may be something to be deleted next by this node; None: nothing is scheduled."""
        node = self.server.node
        if not self.is_on:
            return None
        led = [replica.participant for replica in node.shards.replicas.values()]
        spaces = [participant.space for participant in led if participant is not None]
        return min((due for space in spaces if (due := space.next_due()) is not None), default=None)

    def run(self) -> None:
        """Deletes what is due, a bounded number of keys at a time."""
        server = self.server
        if not self.is_on or not self.may_delete():
            return
        started = perf_counter()
        server.router.expire_keys()
        seconds = perf_counter() - started
        server.stats.expiry_seconds += seconds
        server.note_spike("expire-cycle", int(1000 * seconds))
