"""Checks the bound on remains for clients that come and go, and for keys that nobody uses again.

It is the soak in the simulation, without faults: rounds of the same requests on new names, with a count after each.
"""

from collections import Counter
from itertools import count, product
from math import inf
from typing import Any

from tests.sim.cluster.sockets import WRITABLE, ClientSocket
from tests.sim.cluster.waits import KINDS, MESSAGE_MS, Group, Waits
from tests.sim.cluster.world import MS, Client, Connection, World, replies
from tests.swarm.remains import QUIET_SECONDS, holdings, rising
from tests.swarm.weights import VISITS, commands_of

VISITORS = 3
EXPIRING, EXPIRY_MS = 2000, 1000
"""This many keys, and as many fields, expire at once. They are gone within this time."""
CONTENDERS = (
    "MSET {a}hot 1 {b}hot 1 {a}# 1 {b}# 1",
    "MGET {a}hot {b}# {c}#",
    "MULTI; INCR {b}hot; INCR {a}#; INCR {c}#; EXEC",
    "WATCH {a}hot {a}#; WATCH {b}#; MULTI; INCR {b}hot; INCR {b}#; EXEC",
    "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])\" 3 {a}hot {b}# {a}#",
    "EVAL \"redis.call('INCR', ARGV[1]) return redis.call('INCR', ARGV[2])\" 1 {a}# {b}hot {b}#",
    "COPY {a}hot {b}#; RENAME {b}# {a}#",
    "MSET {a}hot 1 {a}# 1; MSET {b}hot 1 {b}# 1",
    "SET {c}# 1; DBSIZE",
)
"""A client of each node sends each of these at about the same time, so that new keys wait beside hot ones."""
HARD, SOFT, SOFT_SECONDS = 16_000, 4000, 1
OUTPUT_LIMITS = ((HARD, 0), (0, SOFT), (HARD, SOFT))
OUTPUTS = {
    "SUBSCRIBE #": "PUBLISH # LONG",
    "HELLO 3; PSUBSCRIBE #*": "PUBLISH # LONG",
    "SSUBSCRIBE #": "SPUBLISH # LONG",
    "HELLO 3; CLIENT TRACKING ON BCAST PREFIX #": "SET #LONG 1",
    "PING": "ECHO LONG",
    "MONITOR": "ECHO LONG",
}
"""A client sends the first and stops reading. Then the second gives it output."""
HABITS = ("gets no more", "gets a little more", "catches up")
STEP_MS = 400


class FullSocket(ClientSocket):
    """The server's end of a connection whose client reads only at times."""

    is_full = False

    def events(self) -> int:
        return super().events() & ~(WRITABLE * self.is_full)

    def send(self, data: bytes) -> int:
        if self.is_full:
            raise BlockingIOError
        return len(data)


class Idler(Connection):
    """A client that leaves some output unread. Its `habit` says what follows in each further step."""

    def __init__(self, process: Any, name: str, greeting: str, size: int, habit: str) -> None:
        super().__init__(FullSocket(process, bytearray().extend))
        self.name, self.greeting, self.size, self.habit = name, greeting, size, habit
        self.say(*commands_of(greeting.replace("#", name)))

    def get_output(self, sender: Connection, *, is_first: bool) -> None:
        self.socket.is_full = True
        if size := self.size if is_first or self.habit == "catches up" else int(self.habit == "gets a little more"):
            words = OUTPUTS[self.greeting].replace("#", self.name).replace("LONG", "x" * size).encode().split()
            (self if words[0] == b"ECHO" else sender).say(words)

    def catch_up(self) -> None:
        self.socket.is_full = self.habit != "catches up"
        self.process.notify(self.socket.fd)

    def check(self, limits: dict[str, tuple[int, int]], unread_ms: int) -> None:
        """A node looks at a client without new output once a second."""
        hard, soft = limits["pubsub" if "SUBSCRIBE" in self.greeting else "normal"]
        due_ms = 1000 * SOFT_SECONDS if 0 < soft < self.size and self.habit != "catches up" else inf
        first_ms, last_ms = (0, 0) if 0 < hard < self.size else (due_ms, due_ms + 1100)
        is_open, what = self.socket.fd in self.process.files, f"{self.greeting}, {self.size} bytes, {self.habit}"
        assert not is_open or unread_ms <= last_ms, f"unread output stays for {unread_ms} ms: {what}: {limits}"
        assert is_open or unread_ms > first_ms, f"a client is closed within its limits: {what}: {limits}"


class Visitors(Waits):
    """One run of three rounds, or of up to eight while something grows."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        super().__init__(seed, shards or (3, 3, 3, 1)[seed % 4])

    def _draw_groups(self) -> list[Group]:
        return [Group(kind, 2, pause_ms=60) for kind in self.rng.sample([*KINDS], 4)]

    def story(self) -> str:
        return f"{self.drawn['shards']} shards: {self.drawn['groups']}"

    def run(self) -> None:
        """Raises: AssertionError."""
        settings = {"shards": self.drawn["shards"], "log_bytes_keep": 4096, "spreads_leaders": True}
        settings |= {"tick_seconds": 0.25, "quiesce_seconds": 5}  # the quiet times cost little
        if self.drawn["shards"] > 1 and self.rng.random() < 0.5:  # then some nodes lack a shard
            settings |= {"size": 4, "replication_factor": 3}
        self._begin(world := World(self.rng.getrandbits(30), **settings))
        world.message_us, self.names = MESSAGE_MS * MS, count()
        counts: list[Counter[str]] = []
        while len(counts) < 3 or (rising(counts) and len(counts) < 8):
            for group in self.drawn["groups"]:
                self._add(group, group.pause_ms * MS * group.size)
            self._visit()
            self._contend()
            self._stop_reading(len(counts))
            self._check_expiry(EXPIRING if not counts else 10)
            self._ask(1, "FLUSHALL", ["ACL", "DELUSER", *self.users])
            world.run(500)
            for process in world.up():
                self._ask(process.id, "BGREWRITEAOF")
            world.run(1000 * QUIET_SECONDS)
            counts.append(sum(map(holdings, world.up()), Counter()))
        assert not rising(counts), f"something grows with every round: {rising(counts)}"

    def _ask(self, node: int, *requests: str | list[str]) -> None:
        client = self.world.send(node, *requests)
        self.world.until(lambda: len(replies(client)) == len(requests))
        assert not any(isinstance(each, Exception) for each in replies(client)), client.replies
        client.close()

    def _visit(self) -> None:
        """Visitors mostly follow one another, and sometimes overlap. The steady clients leave with the last."""
        world, rng, present, self.users = self.world, self.rng, [], []
        for text in rng.sample(VISITS * VISITORS, len(VISITS) * VISITORS):
            commands = commands_of(text.replace("#", f"visitor{next(self.names)}:"))
            self.users += [words[2].decode() for words in commands if words[:2] == [b"ACL", b"SETUSER"]]
            present.append(world.send(rng.choice(world.members), *([*map(bytes.decode, each)] for each in commands)))
            world.run(rng.choice((0, 3, 30, 30)))
            while present and rng.random() < 0.8:
                present.pop(0).close()
        for client in self.clients:
            client.is_leaving = True
        for client in present + self.clients:
            client.close()
        self.clients.clear()

    def _contend(self) -> None:
        world, waiting = self.world, []
        for text, process in self.rng.sample([*product(CONTENDERS, world.up())], len(CONTENDERS) * len(world.up())):
            commands = commands_of(text.replace("#", f"contender{next(self.names)}"))
            waiting.append(Client(process, [*commands, [b"ECHO", b"the end"]]))
            world.run(self.rng.choice((0, 1, 3)))
        for client in waiting:
            world.until(lambda client=client: b"the end" in client.replies)
            client.close()

    def _stop_reading(self, turn: int) -> None:
        """In three rounds, each class of clients meets each form of `client-output-buffer-limit`."""
        world, rng = self.world, self.rng
        limits = {kind: OUTPUT_LIMITS[(turn + at) % 3] for at, kind in enumerate(("normal", "pubsub"))}
        value = " ".join(f"{kind} {hard} {soft} {SOFT_SECONDS}" for kind, (hard, soft) in limits.items())
        self._limit_output(value)
        idlers = [
            Idler(rng.choice(world.up()), f"idler{next(self.names)}:", greeting, size, habit)
            for greeting in OUTPUTS
            for size, habit in zip((SOFT // 2, 2 * SOFT, 2 * SOFT, 2 * SOFT, 2 * HARD), rng.sample(HABITS, 3) * 2)
            if greeting != "MONITOR" or size > HARD  # a monitor also gets the commands of the others
        ]
        sender = Client(rng.choice(world.up()))
        world.run(STEP_MS)
        for step in range(1000 * (SOFT_SECONDS + 2) // STEP_MS):
            for idler in idlers:
                idler.get_output(sender, is_first=not step)
            world.run(STEP_MS - 20)
            for idler in idlers:
                idler.check(limits, (step + 1) * STEP_MS - 20)
                idler.catch_up()
            world.run(20)
        for client in (sender, *idlers):
            client.close()
        self._limit_output("normal 0 0 0 pubsub 0 0 0")

    def _limit_output(self, value: str) -> None:
        for process in self.world.up():
            self._ask(process.id, ["CONFIG", "SET", "client-output-buffer-limit", value])

    def _check_expiry(self, number: int) -> None:
        """Only the nodes' own tables are read, because a command could delete what it finds expired."""
        world, names = self.world, [f"expiring{next(self.names)}" for _ in range(number)]
        pairs = [word for name in names for word in (name, "1")]
        fields = ["HSETEX", "expiring", "PX", "300", "FIELDS", str(number), *pairs]
        self._ask(1, ["MSETEX", str(number), *pairs, "PX", "300"], fields)
        world.run(300 + EXPIRY_MS)
        databases = [each for process in world.up() for space in process.node.spaces() for each in space.used()]
        left = {name for name in ["expiring", *names] for each in databases if each.stored(name.encode()) is not None}
        assert not left, f"expired keys pile up: {len(left)} of {number} are left"
