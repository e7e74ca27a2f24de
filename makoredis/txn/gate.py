"""A gate is what a reply waits for: it opens when everything the reply shows is final."""

from collections.abc import Sequence


class Waiter:
    """An object that waits at a gate, such as a batch with its replies."""

    def release(self) -> None:
        """Is called when a gate at which this object waits opens."""


class Gate(Waiter):
    """Holds replies back until the transactions that they show are final. A gate may itself wait at other gates."""

    __slots__ = ("is_open", "is_void", "waiters")

    def __init__(self) -> None:
        self.is_open = False
        self.is_void = False
        """Whether the gate's transaction was rolled back, so that the gate never opens."""
        self.waiters: list[Waiter] = []

    def open(self) -> None:
        """Opens the gate for good, and releases its waiters."""
        self.is_open = True
        waiters, self.waiters = self.waiters, []
        for waiter in waiters:
            waiter.release()


class JointGate(Gate):
    """A gate that opens when several other gates, its parts, have all opened."""

    __slots__ = ("parts",)

    def __init__(self, parts: Sequence[Gate]) -> None:
        super().__init__()
        self.parts = list(parts)
        """The gates that this gate still waits for, and perhaps some that have opened."""
        for part in parts:
            part.waiters.append(self)

    def release(self) -> None:
        """Is called when one of the gates that this gate waits for opens. Opens this gate if that was the last."""
        parts = self.parts
        while len(parts) > 0 and parts[-1].is_open:
            parts.pop()
        if not self.is_open and len(parts) == 0:
            self.open()


def void(gate: Gate) -> list[Gate]:
    """Marks a gate as void after a rollback, so that it never opens. A reply that needs several gates waits at a joint
    gate, and those that need this gate become void too. Returns the gate and all those joint gates."""
    gate.is_void = True
    gates = [gate]
    for waiter in gate.waiters:
        if isinstance(waiter, JointGate) and not waiter.is_void:
            gates += void(waiter)
    return gates
