"""Checks after every turn of a simulated node that has an older release beside it.

* The feature level rises only by `finalize`.
* Nothing of the new level reaches a node that has not recorded it.
"""

from functools import partial
from types import SimpleNamespace
from typing import Any

from makoredis.base.errors import Fatal
from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import wire_encode
from makoredis.cluster.net.inbound import Receiver
from tests.sim.cluster.node import Process
from tests.swarm.connection import try_to_ask

NEW_FORM = "{new-level}"
"""This key stands for what only the new release reads. It is written through each node that gets to the new level."""
WRITE_SHARE, WRITES_MAX = 0.02, 50
"""While another node lacks the level, it is written again after this share of the turns."""


class LevelChecker:
    """Watches one node."""

    def __init__(self, owner: Any) -> None:
        self.owner, self.driver, self.process = owner, owner.driver, owner.process
        self._node, self._write_count, self._rng = None, 0, owner.driver.plan.rng(f"new form {owner.id}")
        self.process.turn = self._turn

    def look(self) -> None:
        node = self.process.node
        if node is not self._node:
            self._node, inbox = node, node.inbox  # compiled, it cannot be patched
            methods = {name: getattr(inbox, name) for name in vars(Receiver) if not name.startswith("_")}
            methods["peer_message"] = partial(self._receive, inbox.peer_message)
            if node.transport is not None:
                node.transport.callers.receiver = SimpleNamespace(**methods)
        if node.levels.active == LEVEL_MAX and (not self._write_count or self._writes_again()):
            self._write_count += 1
            if len(self.driver.nodes) > 1:  # a lone node needs no operator
                assert self.driver.may_be_finalized, f"the level has risen by itself: node {self.owner.id}"
                self.driver.spawn(try_to_ask, self.owner, "MULTI", f"SET {NEW_FORM} 1", f"DEL {NEW_FORM}", "EXEC")
            self.driver.may_be_finalized = True

    def _writes_again(self) -> bool:
        is_drawn = self._write_count < WRITES_MAX and self._rng.random() < WRITE_SHARE
        return is_drawn and any(each.is_old or 0 < each.levels()[0] < LEVEL_MAX for each in self.driver.nodes)

    def _receive(self, handle: Any, sender: int, message: Any, *more: Any) -> None:
        if self.driver.may_be_finalized and self.process.node.levels.active < LEVEL_MAX:
            assert NEW_FORM.encode() not in wire_encode(message), f"a new form has reached node {self.owner.id}"
        handle(sender, message, *more)

    def _turn(self) -> None:
        """A node that has stepped back too late has to stop. Its operator then starts the new release again."""
        try:
            Process.turn(self.process)
        except Fatal as refusal:
            if not (self.owner.is_old and self.driver.may_be_finalized and f"level {LEVEL_MAX}" in str(refusal)):
                raise
            self.owner.kill()
            self.owner.is_old = False
            self.driver.spawn(self.owner.start)
