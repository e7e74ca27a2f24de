"""Nodes on a simulated network, and clients for tests that tell a story."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any
from unittest.mock import Mock

import hiredis

from makoredis.base.ids import NodeId
from makoredis.data.keyspace import Keyspace
from makoredis.placement.model import Labels
from resp.encode import encode_command
from tests.sim.cluster.node import Process, settings_for
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.system import System
from tests.sim.consensus.network import Clock

MS = 1000
"""Microseconds."""
Words = list[bytes]


def in_turn(size: int, **labels: str | list[str]) -> dict[NodeId, Labels]:
    """Labels for nodes 1 to `size`, which take the values in turn: `in_turn(6, zone="abc")`."""
    return {
        NodeId(at + 1): Labels(**{name: values[at % len(values)] for name, values in labels.items()})
        for at in range(size)
    }


class Network:
    """Nodes that are not started yet. It ends the simulation before it."""

    process_class = Process
    message_us = 100
    window_bytes = 1 << 30
    """What may be in flight on a connection."""
    sent_bytes = 0
    """The nodes have sent one another this much."""

    def __init__(self, seed: object, size: int, **settings: Any) -> None:
        """
        Args:
            settings: fields of `NodeSettings`.
        """
        System.shut_down()
        self.clock = Clock()
        self.rng = Random(seed)
        self.cuts: set[tuple[int, int]] = set()
        """Sender and receiver between which nothing gets through."""
        self.slow: dict[tuple[int, int], int] = {}
        """The same where it takes so much longer."""
        self.members = members = tuple(map(NodeId, range(1, size + 1)))
        self.processes = {node: self.process_class(self, settings_for(node, members, **settings)) for node in members}
        self.dead: dict[NodeId, Process] = {}
        """Nodes that never return. They are in neither `members` nor `processes`."""
        self.strangers: dict[NodeId, Process] = {}
        """What runs at the address of a member that is down. It is not in `processes`."""
        self._settings = settings

    def add_node(self, labels: Labels | None = None, **settings: Any) -> Process:
        """Starts a node with the next id and `join: true`. It waits for `add_command`."""
        process = self.new_node(labels, **settings)
        process.start()
        return process

    def new_node(self, labels: Labels | None = None, **settings: Any) -> Process:
        """Returns such a node, which is not started yet."""
        node = NodeId(max(self.processes | self.dead) + 1)
        known = {each: at for process in self.processes.values() for each, at in process.settings.labels.items()}
        own = {"members": (), "witnesses": (), "labels": known | {node: labels or Labels()}}
        self.members += (node,)
        process = self.processes[node] = Process(
            self, settings_for(node, self.members, **self._settings | own | settings)
        )
        process.parameters = dict(self.node(self.members[0]).parameters)
        return process

    def add_command(self, node: NodeId) -> str:
        host, port = self.node(node).settings.listen
        return f"MAKO ADD {node} {host}:{port}"

    def kill(self, process: Process) -> None:
        """For good."""
        if process.is_up:
            process.crash()
        self.members = tuple(node for node in self.members if node != process.id)
        self.dead[process.id] = self.processes.pop(process.id)

    def delay_us(self, sender: NodeId, to: NodeId) -> int:
        return self.message_us + self.slow.get((sender, to), 0)

    def is_reachable(self, sender: NodeId, to: NodeId) -> bool:
        return (sender, to) not in self.cuts

    def crashed(self, process: Process) -> None:
        """For worlds whose clients connect again."""

    def damaged(self, process: Process, error: Exception) -> None:
        """Damage has ended a process. That is a failure, unless a world expects it."""
        raise error

    def turned(self, process: Process) -> None:
        """For worlds that check something after every turn."""

    def cut(self, *ways: tuple[int, int], is_noticed: bool = True) -> None:
        """Unless it is noticed, the connections stay up and deliver nothing."""
        self.cuts.update(ways)
        for sender, to in ways if is_noticed else ():
            self.node(sender).hang_up(to)

    def isolate(self, process: Process) -> None:
        self.cut(*[way for other in process.peers() for way in ((process.id, other), (other, process.id))])

    def deafen(self, process: Process) -> None:
        """The others still hear this node."""
        self.cut(*[(other, process.id) for other in process.peers()])

    def heal(self) -> None:
        self.cuts.clear()
        self.slow.clear()

    def run_until(self, time_us: int) -> None:
        clock = self.clock
        while clock.next_at <= time_us:
            clock.run_next()
        clock.now = max(clock.now, time_us)  # a pause within a turn may have gone further

    def node(self, number: int) -> Any:
        return self.processes[NodeId(number)]

    def up(self) -> list[Process]:
        return [process for process in self.processes.values() if process.is_up]

    def is_led(self) -> bool:
        """Whether every group has a leader that has applied its predecessors' entries."""
        groups = [process.node.shards.groups for process in self.up()]
        shards = {*groups[0], *self.up()[0].node.shards.slots.shards}
        return all(any(shard in each and each[shard].is_settled() for each in groups) for shard in shards)

    def holders(self, group: int = 1) -> list[Process]:
        """The running nodes that have a replica."""
        return [process for process in self.up() if process.has_group(group)]

    def copies(self) -> list[list[Keyspace]]:
        """Whole copies of the data: each has one replica of every shard, and every replica is in one of them."""
        storing = [process for process in self.up() if not process.settings.is_witness]
        shards = [
            [each.node.shards.snapshot.local[shard].space for each in storing if each.has_group(shard)]
            for shard in self.up()[0].node.shards.slots.shards
        ]
        return [[spaces[at % len(spaces)] for spaces in shards] for at in range(max(map(len, shards)))]


class World(Network):
    """Three nodes with one shard, on a network that loses nothing unless it is cut."""

    shards = 1

    def __init__(self, seed: int = 1, size: int = 3, **settings: Any) -> None:
        super().__init__(seed, size, **{"shards": self.shards} | settings)
        for process in self.processes.values():
            process.start()
        self.until(self.is_ready)
        self.run(600)

    def is_ready(self) -> bool:
        return self.is_led()

    def run(self, milliseconds: int) -> None:
        self.run_until(self.clock.now + milliseconds * MS)

    def until(self, is_so: Callable[[], object], milliseconds: int = 20_000) -> None:
        """Goes on, event by event, until something is so."""
        end = self.clock.now + milliseconds * MS
        while not is_so():
            assert self.clock.next_at <= end, "it has not happened in time"
            self.clock.run_next()

    def leader(self, group: int = 1) -> Any:
        return next(each for each in self.holders(group) if each.group(group).is_leader)

    def follower(self, group: int = 1) -> Any:
        return next(each for each in self.holders(group) if not each.group(group).is_leader)

    def stranger(self, group: int = 1) -> Any:
        """A node without a replica of the shard."""
        return next(each for each in self.up() if not each.has_group(group))

    def join(self, labels: Labels | None = None, **settings: Any) -> Process:
        """Starts another node, and has the cluster add it. Replicas may still be moving afterwards."""
        asked, process = self.up()[0], self.add_node(labels, **settings)
        reply = self.ask(asked.id, self.add_command(process.id))
        assert not isinstance(reply, hiredis.ReplyError), reply
        return process

    def member(self, *, leads: bool) -> Any:
        """A node that leads the first shard, or does not."""
        return self.leader() if leads else self.follower()

    def count_transactions(self, shard: int = 1) -> Callable[[], int]:
        """Returns a function that says how many the shard's present leader has executed since this call."""
        pending = self.leader(shard).group(shard).participant.pending
        pending.execute = counter = Mock(wraps=pending.execute)
        return lambda: counter.call_count

    def transfer(self, to: Process, group: int = 1) -> None:
        leader = self.leader(group)
        leader.deliver(partial(leader.group(group).transfer_leadership, to.id))

    def send(self, number: int, *requests: str | list[str]) -> "Client":
        """Has a new client of a node send requests: their words, or these with blanks between."""
        words = [request.split() if isinstance(request, str) else request for request in requests]
        return Client(self.node(number), [[word.encode() for word in each] for each in words])

    def ask(self, number: int, *requests: str | list[str]) -> Any:
        """The same, and waits for the last reply."""
        client = self.send(number, *requests)
        for _ in range(2000):
            self.run(5)
            if len(found := replies(client)) == len(requests):
                return found[-1]
        raise AssertionError(f"no answer to {requests}")


class ShardsWorld(World):
    """The same with three shards."""

    shards = 3


class Connection:
    """Of a client to a node."""

    def __init__(self, socket: ClientSocket) -> None:
        self.socket: Any = socket
        running = System.current  # a client may connect during the turn in which another node closes its connection
        self.process = System.current = socket.process
        self.session = self.process.server.new_session(socket, "client:1", "node:1")
        self.process.server.reactor.begin(self.session)
        System.current = running

    def say(self, *requests: Words) -> None:
        """Without any: it shuts down its side."""
        self.socket.feed(b"".join(map(encode_command, requests)))

    def close(self) -> None:
        self.process.deliver(partial(self.process.server.reactor.close, self.session, "gone"))


class Client(Connection):
    """A connection, with what came from it."""

    def __init__(self, process: Process, requests: list[Words] | None = None) -> None:
        super().__init__(ClientSocket(process, self._note))
        self.replies = b""
        self._began_us = self._heard_us = process.world.clock.now
        if requests:
            self.say(*requests)

    def _note(self, data: bytes) -> None:
        self.replies += data
        self._heard_us = self.process.world.clock.now

    def waited_ms(self) -> int:
        """From connecting to the last reply."""
        return self._heard_us // MS - self._began_us // MS


def replies(client: Client) -> list[Any]:
    """All that have come, parsed."""
    reader, found = hiredis.Reader(encoding="latin-1"), []
    reader.feed(client.replies)
    while (reply := reader.gets()) is not False:
        found.append(reply)
    return found


def requests(text: str) -> list[Words]:
    """Those with ` / ` between them."""
    return [line.encode().split() for line in text.split(" / ")]


def ask(world: World, process: Process, text: str) -> bytes:
    """All that a new client hears in half a second."""
    client = Client(process, requests(text))
    world.run(500)
    return client.replies
