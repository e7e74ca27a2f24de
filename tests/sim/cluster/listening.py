"""Publishers, subscribers and caching clients (`tests.feed_history`) under `faults`."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

from tests.feed_history import NOTIFY, Cache, History, Peer, Publisher, Subscriber
from tests.sim.cluster import faults
from tests.sim.cluster.faults import connect
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS, Connection

NOTIFIED = partial(Subscriber, of_keys=True)


class Client:
    """Drives one connection after the other: a new one whenever the last has ended."""

    def __init__(self, world: "World", make_peer: Callable[[History, Random], Peer], number: int) -> None:
        self.world = world
        self.make_peer = make_peer
        self.rng = Random(f"listening {world.seed} {number}")
        self.connection: Connection | None = None
        world.clock.after(self.rng.randint(0, 500 * MS), self._connect)

    def _connect(self) -> None:
        process = self.world.pick(self.rng)
        if self.make_peer is NOTIFIED and not self.world.is_configured:
            process = self.world.processes[self.world.members[-1]]
        if process is None or not process.is_up:
            self.world.clock.after(100 * MS, self._connect)
            return
        self.peer = peer = self.make_peer(self.world.history, self.rng)
        self.connection = connect(process, lambda data: peer.is_open and peer.receive(data), self.rng)
        self.connection.socket.on_close = partial(self._ended, peer)
        if requests := [each for each in peer.first_requests() if each is not NOTIFY or self.world.is_configured]:
            self.connection.say(*requests)
        self._speak(peer)

    def _speak(self, peer: Peer) -> None:
        if peer.is_open and not self.world.is_over:
            if requests := peer.next_requests():
                self.connection.say(*requests)
            self.world.clock.after(self.rng.randint(1, 30) * MS, partial(self._speak, peer))

    def crashed(self, process: Process) -> None:
        if self.connection is not None and self.connection.process is process:
            self._ended(self.peer)

    def _ended(self, peer: Peer) -> None:
        if peer.is_open:
            peer.is_open, self.connection = False, None
            self.world.clock.after(self.rng.randint(1, 50) * MS, self._connect)


class World(faults.World):
    """One run."""

    milliseconds = 2500

    def __init__(self, seed: int, shards: int | None = None, *, is_configured: bool = False, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.history = History(lambda: self.clock.now)
        self.is_configured = is_configured or seed % 2 == 0
        """Whether all nodes start with `notify-keyspace-events`; otherwise only the last one does."""
        for process in self.processes.values() if self.is_configured else [self.processes[self.members[-1]]]:
            process.parameters[NOTIFY[2].decode()] = NOTIFY[3].decode()

    def _make_clients(self) -> list[Any]:
        makers = [Publisher, Subscriber, NOTIFIED, Cache] * 3
        return [Client(self, make_peer, number) for number, make_peer in enumerate(makers)]

    def _faults(self) -> list[Callable[[], None]]:
        return [*super()._faults(), self._subscribe, self._subscribe]

    def _subscribe(self) -> None:
        """One more subscriber, perhaps at a node that lags."""
        make_peer = self.rng.choice((Subscriber, NOTIFIED))
        self.clients.append(Client(self, make_peer, len(self.clients)))

    def _await_answers(self) -> None:
        def waiting() -> list[Peer]:
            publishers = [each for each in self.history.publishers if each.unanswered]
            subscribers = [each for each in self.history.subscribers if each.confirmed is None]
            return [each for each in (*publishers, *subscribers) if each.is_open]

        self._settle(lambda: not waiting())
        assert not waiting(), f"in peace somebody is not answered: {waiting()}"

    def _check(self) -> None:
        self.run_until(self.clock.now + 1000 * MS)  # slow sockets take the rest
        spaces = self.copies()[0]
        written = {key for key in self.history.written_keys() if any(space.by_id[0].get(key) for space in spaces)}
        problems = self.history.problems(written)
        assert not problems, problems[:3]

    def story(self) -> str:
        return f"{super().story()} {self.history.counts()}"
