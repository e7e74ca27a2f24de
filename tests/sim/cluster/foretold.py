"""Clients with keys of their own, so that every reply can be foretold (`oracle`), on nodes with one shard or several
under faults; all of it from one seed. Then peace, in which all must be answered, every node has the same, and nothing
is left over.

Whose node dies goes on elsewhere with other keys. Of what it had not heard of, the first requests may have taken
effect, and none without those before it.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from math import inf
from random import Random
from typing import Any
from unittest.mock import patch

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import NodeId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.consensus.types import Configuration
from makoredis.server.net.session import Session
from resp.encode import encode_command
from tests.sim.cluster import chaos
from tests.sim.cluster.all_requests import AllRequests
from tests.sim.cluster.chaos import MS, Socket
from tests.sim.cluster.node import EPOCH_US, Process, SimulatedNode
from tests.sim.cluster.oracle import Asked, Oracle, State, state_of, without_times
from tests.sim.cluster.own_requests import CLOCKS_DIFFER_MS, WAITING, OwnRequests, Words, food_for
from tests.sim.cluster.shards_node import ShardsProcess
from tests.sim.consensus.network import Clock

MOMENT_US = 20 * MS
UNANSWERED_MAX = 40
PATIENCE_MS = 15_000
READ, WRITE = 1, 4
"""What an epoll says."""
NILS = (b"*-1\r\n", b"_\r\n")
PUSH_ONCE = b"if redis.call('SETNX', KEYS[2], 1) == 1 then redis.call(unpack(ARGV)) end return 1"
LIMITS: dict[str, tuple[float, ...]] = {
    "cluster.group.distance.FAR_SECONDS": (0,),
    "cluster.group.distance.SAMPLES": (1,),
    "cluster.directory.slot_migration.BATCH_KEYS": (1, 3),
    "cluster.group.replica.ENTRY_TRANSACTIONS_WAIT": (1, 4),
    "server.batching.batcher.CAUTION_SECONDS": (0.01,),
    "server.batching.multi_shard.CONTENDED_SECONDS": (0,),
    "server.batching.multi_shard.GROUP_BYTES_MAX": (100, 1000),
    "server.batching.multi_shard.GROUP_COMMANDS_MAX": (2, 5),
    "server.batching.multi_shard.QUEUE_SECONDS_MAX": (0,),
    "server.batching.request.COMMANDS_MAX": (1, 3),
    "server.batching.request.LOGGED_BYTES_MAX": (10, 100),
    "server.batching.request.REPLY_BYTES_MAX": (10, 200),
    "server.batching.request.REQUEST_BYTES_MAX": (40, 300),
    "server.batching.request.SECONDS_MAX": (-1,),
    "server.net.reactor.OUTPUT_BYTES_PAUSE": (10, 300),
    "server.net.reactor.READ_BYTES": (20, 200),
    "server.net.reactor.REMOTE_BYTES_MAX": (100, 3000),
    "server.net.reactor.REQUESTS_PER_LOOK": (1, 3),
    "server.crossshard.delta_fetch.ELEMENTS_PER_CHANGE": (0,),
    "server.crossshard.delta_fetch.WEIGHT_MIN": (0, 2),
    "server.crossshard.group_commit.GROWTHS_MAX": (0, 1),
    "server.crossshard.group_commit.NAMES_MAX": (2, 8),
    "server.crossshard.group_commit.SECONDS_MAX": (-1,),
    "server.crossshard.group_commit.SETBACKS_MAX": (0, 2),
    "server.crossshard.group_commit.WAVE_PATIENCE": (0,),
    "server.jobs.pipelines.BYTES_MAX": (40, 300),
    "server.request.constants.PIPELINE_SECONDS_MAX": (-1,),
    "server.jobs.pipelines.STEPS_FIRST": (2, 4),
    "server.jobs.performing.CUT_BYTES": (10, 200),
    "server.request.in_flight.REDIRECTIONS_MAX": (0, 1),
    "server.jobs.jobs.RUNS_MAX": (1, 2),
    "server.jobs.jobs._NAMES_PER_TURN": (1, 5),
    "server.crossshard.workspace.WEIGHT_MIN": (0, 2),
    "txn.shard.slot_migration.SCAN_KEYS": (1, 3),
    "txn.shard.history.CHANGES_MAX": (1, 5),
    "txn.shard.history.KEYS_MAX": (1, 3),
    "txn.shard.history.LAG_MAX_US": (0,),
    "txn.shard.participant.LAG_MAX_US": (0,),
    "txn.commit.two_phase.REFUSED_MAX": (2, 10),
    "txn.state.replica.STEP_EFFECTS": (1, 5),
    "txn.shard.write_times.WRITES_MAX": (2, 20),
}
"""What may be much lower in a run, so that it is reached."""


@contextmanager
def low_limits(rng: Random) -> Iterator[list[str]]:
    """Some are."""
    with ExitStack() as stack:
        chosen = [name for name in LIMITS if rng.random() < 0.25]
        for name in chosen:
            stack.enter_context(patch(f"makoredis.{name}", rng.choice(LIMITS[name])))
        yield chosen


def nothing() -> None:
    """There is something in a socket."""


class SlowSocket(Socket):
    """Takes and gives less than there is, now and then."""

    def __init__(self, on_data: Callable[[bytes], None], rng: Random) -> None:
        super().__init__(on_data)
        self.rng = rng
        self.slowness = rng.choice((0.0, 0.0, 0.2))
        self.has_ended = False
        """Whether its client has shut down its side."""
        self.on_close = nothing

    def is_readable(self) -> bool:
        return bool(self.input) or self.has_ended

    def recv(self, size: int) -> bytes:
        if self.rng.random() < self.slowness:
            size = min(size, self.rng.randint(1, 100))
        data, self.input = self.input[:size], self.input[size:]
        if not data and not self.has_ended:
            raise BlockingIOError
        return data

    def close(self) -> None:
        self.on_close()

    def send(self, data: bytes) -> int:
        if self.rng.random() < self.slowness:
            data = data[: self.rng.randint(0, 30)]
        return super().send(data)

    def sendmsg(self, chunks: list[bytes]) -> int:
        return self.send(b"".join(chunks))


class Connection:
    """To one node."""

    def __init__(self, process: "ForetoldProcess", on_data: Callable[[bytes], None], rng: Random) -> None:
        self.process = process
        self.socket: Any = SlowSocket(on_data, rng)
        self.session: Session = process.server.new_session(self.socket, "client:1", "node:1")
        process.server.reactor.begin(self.session)

    def send(self, requests: list[Words]) -> None:
        self.socket.input += b"".join(map(encode_command, requests))
        self.process.deliver(nothing)

    def close(self) -> None:
        process, session = self.process, self.session
        process.deliver(lambda: process.server.reactor.close(session, "gone"))


class Client:
    """Sends more while it waits for replies, and compares them byte by byte."""

    def __init__(self, world: "World", number: int) -> None:
        self.world = world
        self.number = number
        self.rng = Random(f"client {world.seed} {number}")
        self.life = 0
        self.unanswered: list[Words] = []
        self.connect()

    def connect(self) -> None:
        """To any node, with new keys."""
        process = self.world.pick(self.rng)
        if process is None:
            self.world.clock.after(100 * MS, self.connect)
            return
        self.life += 1
        requests_of = AllRequests if self.number % 2 else OwnRequests
        self.requests = requests_of(b"%d.%d" % (self.number, self.life), self.rng, self.world.now_ms)
        self.data = self.foretold = b""
        """What has come, and what is left of the reply that is expected."""
        self.asked = Asked(self.world.oracle)
        self.connection: Connection | None = Connection(process, partial(self._hear, self.life), self.rng)
        self._think()

    def crashed(self, process: Process) -> None:
        if self.connection is not None and process is self.connection.process:
            self._give_up()
            self.world.clock.after(self.rng.randint(1, 50) * MS, self.connect)

    def _give_up(self) -> None:
        """What is unanswered has taken effect up to some request."""
        self.connection = None
        keys, space = self.requests.keys, self.world.oracle.space
        states = [state_of(space, keys)]
        may_fail = False
        for request in self.unanswered[1 if self.foretold else 0 :]:  # a part of the first one's reply may have come
            may_fail |= request == [b"EXEC"] and bool(self.asked.session.watched)
            self.asked.ask(request)
            states.append(state_of(space, keys))
        self.unanswered = []
        if may_fail:
            states = []  # it may have failed in vain, and nobody has heard of it
        self.world.ended.append((self.requests.name, keys, states))

    def _think(self) -> None:
        """Some go together."""
        pause_us = int(self.rng.expovariate(1 / (20 * MS)))
        if self.rng.random() < self.world.togetherness:
            pause_us += -(self.world.clock.now + pause_us) % MOMENT_US
        self.world.clock.after(pause_us, partial(self._speak, self.life))

    def _speak(self, life: int) -> None:
        if life != self.life or self.connection is None or self.world.is_over:
            return
        if self.rng.random() < 0.003:
            self.connection.close()
            self._give_up()
            self.connect()
            return
        if self.rng.random() < 0.01 and not any(request[0] in WAITING for request in self.unanswered):
            self._shut_down(self.connection)
            return
        is_patient = self.rng.random() < self.world.togetherness  # who waits for nothing is served with others
        if len(self.unanswered) < (1 if is_patient else UNANSWERED_MAX):
            now, requests = self.world.clock.now, self.requests
            self.send(requests.some() if now % MOMENT_US else requests.alike(Random(f"{self.world.seed} {now}")))
        self._think()

    def _shut_down(self, connection: Connection) -> None:
        """Its side; it is answered all the same, and then hung up on."""

        def closed() -> None:
            if self.connection is connection:
                silent = [self.asked.ask(request) for request in self.unanswered]
                assert not any(silent), f"client {self.requests.name!r} was hung up on: {self.unanswered}"
                self.unanswered = []
                self._give_up()
                self.connect()

        connection.socket.has_ended, connection.socket.on_close = True, closed
        connection.process.deliver(nothing)

    def send(self, requests: list[Words]) -> None:
        assert self.connection is not None
        self.unanswered += requests
        self.connection.send(requests)
        for request in requests:
            if food := food_for(request):
                self.world.clock.after(self.rng.randint(0, 100) * MS, Feeder(self.world, food).push)

    def _hear(self, life: int, data: bytes) -> None:
        if life != self.life or self.connection is None:
            return
        self.data += data
        while self.data:
            if not self.foretold:
                assert self.unanswered, f"client {self.requests.name!r} got {self.data[:200]!r} for nothing"
                if self.unanswered[0] == [b"EXEC"] and any(nil[:-1].startswith(self.data) for nil in NILS):
                    return  # whether it has failed is not known yet
                self.foretold = self._foretell(self.unanswered[0])
            size = min(len(self.data), len(self.foretold))
            if self.data[:size] != self.foretold[:size]:
                raise AssertionError(
                    f"client {self.requests.name!r} of node {self.connection.process.id} got {self.data[:200]!r} "
                    f"instead of {self.foretold[:200]!r} for {self.unanswered[:3]}"
                )
            self.data, self.foretold = self.data[size:], self.foretold[size:]
            if not self.foretold:
                self.unanswered.pop(0)
                self.world.answered += 1

    def _foretell(self, request: Words) -> bytes:
        if request == [b"EXEC"] and self.asked.session.watched and self.data.startswith(NILS):
            self.asked.ask([b"DISCARD"])  # it may fail in vain
            return next(nil for nil in NILS if self.data.startswith(nil))
        return self.asked.ask(request)


class Feeder:
    """Pushes an element that somebody waits for, once, however often its node dies."""

    def __init__(self, world: "World", push: Words) -> None:
        self.world = world
        self.request = [b"EVAL", PUSH_ONCE, b"2", push[1], b"fed " + push[1], *push]
        self.is_done = False

    def push(self) -> None:
        """Again and again, until it is answered."""
        process = self.world.pick(self.world.rng)
        if not self.is_done and process is not None:
            self.connection = Connection(process, self._hear, Random(1))
            self.connection.send([self.request])
        if not self.is_done:
            self.world.clock.after(2000 * MS, self.push)

    def _hear(self, data: bytes) -> None:
        assert data == b":1\r\n", data
        self.is_done = True


class ForetoldProcess(ShardsProcess):
    """Looks after its clients as an epoll has it do."""

    def start(self) -> None:
        self.own_settings = {"shards": self.world.shards}  # type: ignore[misc]
        if self.world.shards == 1:
            self.node_class = SimulatedNode
        super().start()
        for replica in self.node.shards.replicas.values() if self.node.shards is not None else ():
            replica.is_synchronous = self.world.is_synchronous

    def turn(self) -> None:
        self.inbox.append(self._look_at_sockets)
        super().turn()
        if any(self._ready()):
            self.deliver(nothing)

    def _ready(self) -> Iterator[tuple[Session, int]]:
        reactor: Any = self.server.reactor
        for fd, session in list(reactor.sessions.items()):
            event = reactor.epoll.events[fd] & ((READ if session.sock.is_readable() else 0) | WRITE)
            if event:
                yield session, event

    def _look_at_sockets(self) -> None:
        reactor = self.server.reactor
        for session, event in self._ready():
            if event & READ:
                reactor._readable(session, reactor._gathered)
            if event & WRITE:
                session.want_flush()


class World(chaos.World):
    """One run."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        """
        Args:
            shards: so many, instead of one to four as the seed says.
        """
        self.seed = seed
        self.rng = Random(f"foretold {seed}")
        self.clock = Clock()
        self.cuts = set()
        self.slow = {}
        self.is_over = self.has_lulls = False
        self.answered = 0
        self.low: list[str] = []
        self.faults: Counter[str] = Counter()
        self.ended: list[tuple[bytes, list[bytes], list[State]]] = []
        """Whose keys are not used any more, and what may be stored there; nothing: that is not known."""
        self.shards = self.rng.randint(1, 4) if shards is None else shards
        self.is_synchronous = seed % 7 == 6
        self.togetherness = self.rng.choice((0.1, 0.5, 0.95))
        """How often clients speak at the same moments."""
        self.fault_ms = self.rng.choice((60, 200, 400))
        """The longest time between two."""
        self.members = tuple(map(NodeId, range(1, self.rng.choice((3, 3, 3, 4, 5)) + 1)))
        self.oracle = Oracle(self.clock)
        self.processes: dict[NodeId, Any] = {
            node: ForetoldProcess(self, node, self.members) for node in self.members
        }
        self.clients: list[Any] = []
        for process in self.processes.values():
            process.start()
            process.disk.delay_us = self.rng.choice(((100, 2_000), (1_000, 20_000)))
            process.turn_us = self.rng.choice(((10, 300), (100, 2_000), (500, 5_000)))
            self._set_clock(process)

    def now_ms(self) -> int:
        return (EPOCH_US + self.clock.now) // MS

    def pick(self, rng: Random) -> ForetoldProcess | None:
        """A node that is up; where clients do much together, often the same."""
        up = [process for process in self.processes.values() if process.is_up]
        return rng.choice(up[:1] if rng.random() < self.togetherness - 0.3 else up) if up else None

    def run(self, milliseconds: int = 1500) -> None:
        """Raises: AssertionError that names the seed."""
        with low_limits(self.rng) as self.low:
            try:
                self._settle(self._are_led)
                self.clients = self._make_clients()
                faults = [fault for fault in self._faults() if self.rng.random() < 0.5] or [nothing]
                end = self.clock.now + milliseconds * MS
                while self.clock.now < end:
                    self._run_until(self.clock.now + self.rng.randint(5, self.fault_ms) * MS)
                    fault = self.rng.choice((self._relieve, self.rng.choice(faults)))
                    self.faults[fault.__name__] += 1
                    fault()
                self._make_peace()
                self._check()
            except AssertionError as error:
                raise AssertionError(f"seed {self.seed}: {error}") from error

    def _make_clients(self) -> list[Any]:
        return [Client(self, number) for number in range(self.rng.choice((3, 6, 10)))]

    # -- faults

    def _faults(self) -> list[Callable[[], None]]:
        return [
            self._crash_one,
            self._crash_all,
            self._isolate,
            self._break_connection,
            self._pause,
            self._slow_down,
            self._transfer,
            self._change_members,
            self._move_slots,
            self._set_clocks,
        ]

    def _relieve(self) -> None:
        self.rng.choice((self._restart, self._resume, self._heal))()

    def _set_clocks(self) -> None:
        for process in self.processes.values():
            self._set_clock(process)

    def _set_clock(self, process: Process) -> None:
        process.skew_us = self.rng.choice((0, self.rng.randint(0, CLOCKS_DIFFER_MS // 2 * MS)))

    def _crash_one(self) -> None:
        process = self._pick(is_up=True)
        if process is not None:
            process.crash()

    def _leading(self) -> tuple[Process, Any] | None:
        """Who leads a group."""
        up = [process for process in self.processes.values() if process.is_up and not process.is_paused]
        groups = [(process, group) for process in up for group in process.node.groups().values()]
        found = [(process, group) for process, group in groups if group.is_leader]
        return self.rng.choice(found) if found else None

    def _transfer(self) -> None:
        found = self._leading()
        if found is not None:
            process, group = found
            target = self.rng.choice(list(process.transport.links))
            process.deliver(partial(_try, lambda: group.transfer_leadership(target)))

    def _change_members(self) -> None:
        """A majority of all keeps its vote."""
        found = self._leading()
        if found is not None and isinstance(found[1], ShardReplica):
            process, replica = found
            some = self.rng.sample(self.members, self.rng.randint(len(self.members) // 2 + 1, len(self.members)))
            others = [node for node in self.members if node not in some and self.rng.random() < 0.5]
            process.deliver(partial(_try, lambda: _change(replica, some, others)))

    def _move_slots(self) -> None:
        process = self.pick(self.rng)
        if process is not None:
            first, last = sorted(self.rng.sample(range(16384), 2))
            request = b"MAKO MOVE SLOTS %d %d TO %d" % (first, last, self.rng.randint(1, self.shards))
            Connection(process, lambda data: None, self.rng).send([request.split()])

    def _make_peace(self) -> None:
        self.is_over = True
        self._heal()
        self._resume()
        for process in self.processes.values():
            if not process.is_up:
                process.start()
        self._run_until(self.clock.now + 100 * MS)  # who has lost its node connects anew
        self._await_answers()
        for process in self.processes.values():
            if process.node.shards is not None:
                process.node.shards.freshness.read_at = inf  # as if somebody read there: idle shards follow the others
        self._settle(lambda: not self._left())

    def _await_answers(self) -> None:
        for client in self.clients:
            if not client.connection.socket.has_ended:
                client.send([[b"CLIENT", b"REPLY", b"ON"], [b"PING"]])
        self._settle(lambda: not any(client.unanswered for client in self.clients))
        waiting = [(client.requests.name, client.unanswered[:3]) for client in self.clients if client.unanswered]
        assert not waiting, f"in peace somebody is not answered: {waiting}"

    def _settle(self, is_done: Callable[[], bool]) -> None:
        """Goes on until something is so, or has had time enough to be."""
        latest = self.clock.now + PATIENCE_MS * MS
        while not is_done() and self.clock.now < latest:
            self._run_until(self.clock.now + 50 * MS)
            if self.is_over:
                self._restore_members()

    def _restore_members(self) -> None:
        """All get their votes back; who was away has to catch up first."""
        for process in self.processes.values():
            shards = process.node.shards
            for replica in () if shards is None else shards.replicas.values():
                current = replica.core.status().configuration
                others = [node for node in self.members if node not in current.voters]
                if replica.is_leader and others:
                    is_known = set(others) == set(current.learners)
                    target = (self.members, ()) if is_known else (current.voters, others)
                    process.deliver(partial(_try, partial(_change, replica, *target)))

    # -- checks

    def _are_led(self) -> bool:
        groups = [process.node.groups() for process in self.processes.values()]
        return all(any(each[shard].is_settled() for each in groups) for shard in groups[0])

    def _left(self) -> list[str]:
        """What is unfinished."""
        left = [] if self._are_led() else ["not all groups are led"]
        for process in self.processes.values():
            for shard, group in process.node.groups().items():
                is_behind = group.applied_index < max(
                    each.node.groups()[shard].applied_index for each in self.processes.values()
                )
                left += [f"node {process.id} is behind in group {shard}"] * is_behind
            left += [f"node {process.id} has unfinished entries"] * bool(process.node.host.executor.pending_count)
        nodes = [process.node.shards for process in self.processes.values() if process.node.shards is not None]
        watermarks = [ts for each in nodes for _, ts in each.knowledge.watermarks.values()]
        for each in nodes:
            for shard, replica in each.replicas.items():
                if replica.participant is not None:
                    status = replica.participant.status()
                    counts = {name: status[name] for name in ("pending", "prepared", "locks", "waiting", "outcomes")}
                    left += [f"shard {shard}: {counts}"] * any(counts.values())
            left += [f"node {each.node} coordinates"] * bool(len(each.coordinator))
            left += [f"node {each.node} has not heard of all shards"] * (len(each.knowledge.watermarks) < self.shards)
            left += [f"node {each.node} shows what is old"] * (each.snapshot.ts < max(watermarks, default=0))
        return left

    def _check(self) -> None:
        assert not self._left(), self._left()
        for client in self.clients:
            client._give_up()
        nodes = [process.node for process in self.processes.values()]
        for name, keys, states in self.ended:
            found = [self._found(each, keys) for each in nodes]
            assert all(each == found[0] for each in found), f"the nodes differ in the keys of {name!r}"
            left, expected = without_times(found[0]), [without_times(state) for state in states]
            assert not states or left in expected, f"{name!r} has left {_difference(left, expected)}"

    def story(self) -> str:
        """What it was like."""
        counts = {"nodes": len(self.members), "shards": self.shards, "answered": self.answered}
        return f"{counts} {dict(self.faults)} {self.low}"

    @staticmethod
    def _found(node: Any, keys: list[bytes]) -> State:
        state: State = {}
        for space in node.spaces():
            more = state_of(space, keys)
            assert not state.keys() & more.keys(), f"in several shards: {state.keys() & more.keys()}"
            state |= more
        return state


def _difference(found: Any, expected: list[Any]) -> str:
    """What is most like it, and where that differs."""
    told = []
    for state in expected:
        keys = [key for key in found.keys() | state.keys() if found.get(key) != state.get(key)]
        told.append([(key, found.get(key), state.get(key)) for key in keys])
    return f"something else (key, found, expected): {min(told, key=len)}"


def _change(replica: ShardReplica, voters: Any, learners: Any) -> None:
    replica.core.propose_configuration(Configuration(tuple(sorted(voters)), learners=tuple(sorted(learners))))


def _try(action: Callable[[], object]) -> None:
    with suppress(Retryable, ClientError):
        action()
