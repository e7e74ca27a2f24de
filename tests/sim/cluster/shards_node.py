"""A simulated node with several shards: the real `Server` and `Shards`, on a disk and between connections of memory."""

from random import Random
from typing import Any, ClassVar

from makoredis.base.ids import NodeId
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.batched_disk import JointDisk
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.shards import Shards
from makoredis.data.keyspace import Keyspace
from resp.encode import encode_command
from tests.sim.cluster.chaos import Socket
from tests.sim.cluster.node import Process, SimulatedNode, SimulatedServer
from tests.sim.cluster.test_blocking import World

SHARDS = 3
GATHERING_US = 1_000
"""The next turn is not later while an entry waits for more."""
SPARING_US = 3_000
"""So long messages wait for others if nothing happens."""


class ShardsNode(SimulatedNode):
    def __init__(self, process: "ShardsProcess", settings: NodeSettings) -> None:
        super().__init__(process, settings)
        rng = Random(process.rng.random())
        slots = SlotMap(settings.shards, settings.first_shards)
        space = self.host.space

        def make_space() -> Keyspace:
            return Keyspace(len(space.by_id), space.config)

        self.shards = shards = Shards(settings.id, self.incarnation, slots, make_space, self.outbox.send, rng)
        shards.send_soon = self.outbox.send_soon
        shards.peers = self._peers
        disk = JointDisk(self.disk, self.outbox.flush)
        shards.write_logs = disk.write_all
        shards.flush_peers = self.outbox.flush
        shards.leaders.is_connected = self.is_connected
        shards.sessions.close_processes(process.lives)
        process.lives.append(self.incarnation)
        heartbeat_us = int(settings.tick_seconds * 1e6)
        shards.set_patience(heartbeat_us, settings.election_ticks * heartbeat_us)
        for shard in slots.shards:
            core, log = self.load_core(process, shard)
            replica = ShardReplica(
                shard, core, log, disk, self.outbox.send_group, shards.snapshot, self._run_part, rng, 250_000
            )
            replica.writes_directly = True
            replica.now = self.now
            replica.gathering.seconds = 0.002
            shards.add(replica)


class FakeEpoll:
    """Takes note of who is to be read."""

    def __init__(self) -> None:
        self.events: dict[int, int] = {}

    def register(self, fd: int, events: int) -> None:
        self.events[fd] = events

    modify = register

    def unregister(self, fd: int) -> None:
        self.events.pop(fd, None)

    def close(self) -> None:
        """Nothing to close."""


class ShardsServer(SimulatedServer):
    def __init__(self, process: Any, node: Any) -> None:
        super().__init__(process, node)
        self.reactor.epoll.close()
        self.reactor.epoll = FakeEpoll()  # type: ignore[assignment]
        self.reactor.sessions.clear()

    def begin_turn(self) -> None:
        super().begin_turn()
        if self.node.shards is not None:
            self.node.shards.set_time(self.wall_us, self.node.now())


class ShardsProcess(Process):
    """One node, through all its lives."""

    node_class: type[Any] = ShardsNode
    server_class = ShardsServer
    own_settings: ClassVar[dict[str, Any]] = {"shards": SHARDS}

    def __init__(self, world: Any, id: NodeId, members: tuple[NodeId, ...]) -> None:
        super().__init__(world, id, members)
        self.lives: list[int] = []

    def turn(self) -> None:
        super().turn()
        reactor = self.server.reactor
        if reactor._resumed or reactor._deferred:
            self.deliver(self._go_on)
        elif self.node.is_gathering():
            self.world.clock.after(GATHERING_US, lambda: self.deliver(self._go_on))
        elif self.node.outbox.is_sparing():
            self.world.clock.after(SPARING_US, lambda: self.deliver(self.node.outbox.hurry))

    def _go_on(self) -> None:
        """The next turn follows at once."""
        reactor = self.server.reactor
        deferred, reactor._deferred = reactor._deferred, []
        for go_on in deferred:
            go_on()

    def _on_tick(self) -> None:
        for peer in self.transport.links:
            self.transport.dial(peer)
        server = self.server
        self.node.account_time()
        self.node.host.propose()
        if self.node.shards is not None:
            self.node.shards.tick()
        self.node._state()
        server.forwarding.tick()
        if server.router is not None:
            server.router.tick()
        server.expiry.run()
        server.blocking.expire(server.now_ms)
        server.pause.end_if_over()


class ShardsWorld(World):
    """Three of them, on a network that loses nothing unless somebody is isolated."""

    isolated: NodeId | None = None
    process_class = ShardsProcess

    def is_reachable(self, sender: NodeId, to: NodeId) -> bool:
        return self.isolated not in (sender, to)

    def isolate(self, process: ShardsProcess) -> None:
        self.isolated = process.id
        for other in self.processes.values():
            if other is not process:
                other.transport.hang_up(process.id)
                process.transport.hang_up(other.id)

    def member(self, *, leads: bool) -> ShardsProcess:
        """A node that leads the group of all nodes, or does not."""
        return next(each for each in self.processes.values() if each.node.host.is_leader == leads)


class Client:
    """A connection, with what came from it."""

    def __init__(self, process: ShardsProcess) -> None:
        self.process = process
        self.replies = b""
        self.socket: Any = Socket(self._note)
        self.session = process.server.new_session(self.socket, "client:1", "node:1")
        process.server.reactor.begin(self.session)

    def _note(self, data: bytes) -> None:
        self.replies += data

    def say(self, *requests: list[bytes]) -> None:
        """Without any: it has shut down its side."""
        self.socket.input = b"".join(map(encode_command, requests))
        reactor = self.process.server.reactor
        self.process.deliver(lambda: reactor._readable(self.session, reactor._gathered))
