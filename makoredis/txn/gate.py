"""A gate is what a reply waits for: it opens when everything the reply shows is final."""

from collections.abc import Sequence


class Waiter:
    """Somebody with replies behind gates."""

    def release(self) -> None:
        """A gate it waits for has opened."""


class Gate(Waiter):
    """One point of a shard's log that replies wait for. A gate may itself wait for others."""

    __slots__ = ("is_open", "is_void", "waiters")

    def __init__(self) -> None:
        self.is_open = False
        self.is_void = False
        """What it stands for was taken back: it never opens."""
        self.waiters: list[Waiter] = []

    def open(self) -> None:
        """Lets everybody through, now and from now on."""
        self.is_open = True
        waiters, self.waiters = self.waiters, []
        for waiter in waiters:
            waiter.release()


class JointGate(Gate):
    """Opens when all of its parts are open."""

    __slots__ = ("parts",)

    def __init__(self, parts: Sequence[Gate]) -> None:
        super().__init__()
        self.parts = list(parts)
        """This has at least those that are closed."""
        for part in parts:
            part.waiters.append(self)

    def release(self) -> None:
        """One of the parts has opened."""
        parts = self.parts
        while len(parts) > 0 and parts[-1].is_open:
            parts.pop()
        if not self.is_open and len(parts) == 0:
            self.open()


def void(gate: Gate) -> list[Gate]:
    """What `gate` stands for was taken back. Returns it and all that will not open for that reason."""
    gate.is_void = True
    gates = [gate]
    for waiter in gate.waiters:
        if isinstance(waiter, JointGate) and not waiter.is_void:
            gates += void(waiter)
    return gates
