"""Checks the bounds on waits, attempts and overload, with clients that send again as soon as they have their replies.

A seed draws a deployment and a few *groups* of clients. Each group has one kind of request, and uses the shared keys
or keys of its own. The bursts of the random test are too short to starve a request, or to overload a node.
"""

import cProfile
from collections import Counter
from itertools import count
from random import Random
from typing import Any, ClassVar, NamedTuple
from unittest.mock import patch

import hiredis

from tests.sim.cluster import cores
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.world import MS, Connection, World

_SCRIPTS = {
    "transfer": "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])",
    "undeclared": "redis.call('DECR', KEYS[1]) return redis.call('INCR', ARGV[1])",
    "rotate": "redis.call('INCR', KEYS[1]) return redis.call('LMOVE', KEYS[2], KEYS[2], 'LEFT', 'RIGHT')",
    "draw": "local n = math.random(#ARGV) redis.call('INCR', ARGV[n]) return {'drawn', n}",
    "grow": "redis.call(ARGV[1], KEYS[2] or ARGV[3], unpack(ARGV, 4)) redis.call('INCR', KEYS[1]) "
    "return redis.call(ARGV[2], KEYS[2] or ARGV[3])",
    "gather": "local all = {} for at, key in ipairs(ARGV) do all[at] = redis.call('GET', key) end return all",
    "both": "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2] or ARGV[1])}",
    "purge": "for _, key in ipairs(redis.call('KEYS', 'cache:*')) do redis.call('DEL', key) end",
}
ONE_SHARD = {
    "read": "GET A",
    "write": "INCR A",
    "hot script": "EVAL transfer 2 A A",
    "hot key": "EVAL transfer 2 HOT HOT",
    "new keys": "SET cache:NEW 1 PX 500",
    "publish": "PUBLISH news 1",
    "wait": "INCR A; WAIT 1 0",
}
SEVERAL_SHARDS = {
    "block": "MULTI; DECR A; INCR B; EXEC",
    "pipeline": "DECR A; INCR B; GET A",
    "watch": "WATCH A; WATCH B; MULTI; DECR A; INCR B; EXEC",
    "MSET": "MSET A 1 B 1",
    "MGET": "MGET A B",
    "script": "EVAL transfer 2 A B",
    "undeclared": "EVAL undeclared 1 A B",
    "move": "LMOVE Alist Blist LEFT RIGHT",
    "hot key and list": "EVAL rotate 2 HOT Blist",
    "draw": "EVAL draw 1 HOT EACH",
    "queue": "BLPOP Ajobs Bjobs 0",
}
ALL_KEYS = {"scan": "SCAN 0 COUNT 1000", "size": "DBSIZE", "purge": "EVAL purge 0", "keys": "MULTI; KEYS none; EXEC"}
LOCKS_ALL_KEYS = ("size", "purge", "keys")
"""Such a transaction has every other client's keys while it is undecided. If its coordinator is lost, that lasts for a
while. If only a participant is lost, it lasts for the prepare timeout, which is half an election timeout."""
KINDS = ONE_SHARD | SEVERAL_SHARDS | ALL_KEYS | {"producer": "RPUSH Ajobs 1"}
"""`A` and `B` are keys of two shards, `HOT` is always the same key, and `EACH` is a key of each shard."""
COMPANIONS = {"queue": ["producer"], "purge": ["new keys"], "hot key and list": ["hot key", "move"]}
"""A kind brings the clients whose keys it needs."""
GREETINGS = ("PING", "PING", "CLIENT TRACKING ON", "CLIENT NO-TOUCH ON")
MESSAGE_MS = 2
WAIT_MS, WAIT_MS_PER_CLIENT = 300, 25
"""Without a fault, a request may wait for one request of each other client. Such a request takes half of this."""
ATTEMPTS_MAX = 4
"""A request over several shards takes at most this many attempts on average."""
FAULTS = {"hang": (2, 0), "crash": (2, 0), "hung disk": (2, 4000), "cut link": (4, 4000)}
"""Requests that a fault touches may wait longer by these election timeouts and milliseconds (docs/guarantees.md)."""
CALM_MS, AFTERMATH_MS = 2500, 1500


class Group(NamedTuple):
    kind: str
    size: int
    greeting: str = "PING"
    keys: int = 1
    """It has this many keys in each shard."""
    is_apart: bool = False
    """Its keys are its own, and not in the victim's shard."""
    pause_ms: int = 3
    """The group sends at most one request in this time, on average."""

    def is_bystander(self) -> bool:
        """Returns whether its requests need nothing of the victim, and share no group commit with those that do."""
        return self.is_apart and self.kind in ("read", "write", "hot script")


class Client(Connection):
    def __init__(self, run: "Waits", process: Any, group: Group, keys: list[list[str]], pause_us: int) -> None:
        super().__init__(ClientSocket(process, self._hear))
        self.run, self.group, self.keys, self.pause_us = run, group, keys, pause_us
        self.reader = hiredis.Reader(encoding="latin-1", notEnoughData=...)
        self.is_leaving, self.queues = False, list[str]()
        self.due, self.sent_us, self.text = 2, run.clock.now, group.greeting
        self.say([b"HELLO", b"3"], group.greeting.encode().split())

    def _send(self) -> None:
        rng, keys = self.run.rng, self.keys
        one, other = map(rng.choice, rng.sample(keys, 2) if len(keys) > 1 else keys * 2)
        names = {"HOT": keys[0][0], "EACH": " ".join(each[0] for each in keys), "cache:NEW": f"cache:{rng.random()}"}
        names |= {name + end: key + end for name, key in zip("AB", (one, other)) for end in ("", "list", "jobs")}
        self.text = " ".join(names.get(word, word) for word in KINDS[self.group.kind].replace(";", " ;").split())
        self._say_text()

    def _say_text(self) -> None:
        commands = [[_SCRIPTS.get(word, word).encode() for word in each.split()] for each in self.text.split(";")]
        self.queues = [word for word in self.text.split() if word.endswith("jobs")]
        self.due, self.sent_us = len(commands), self.run.clock.now
        self.say(*commands)

    def _hear(self, data: bytes) -> None:
        run = self.run
        self.reader.feed(data)
        for reply in iter(self.reader.gets, ...):
            if isinstance(reply, hiredis.ReplyError):
                assert run.may_refuse(self), f"a request is refused: {reply}: {self.text}"
            elif isinstance(reply, list) and reply[:1] == ["invalidate"]:
                self._invalidate(reply[1])
                continue
            elif isinstance(reply, list) and reply[:1] == ["drawn"] and not self.group.is_apart:
                run.draws[reply[1]] += 1
            elif self.queues:
                run.note_job(*((reply[0], -1) if isinstance(reply, list) else (self.queues[0], 1)))
            self.due -= 1
            self._check(reply)
            if not self.due:
                run.note_answer(self)
                if not self.is_leaving:
                    run.clock.after(run.rng.randint(1, 2 * self.pause_us), self._send)

    def _check(self, reply: Any) -> None:
        """A plain client takes any reply."""

    def _invalidate(self, keys: list[str] | None) -> None:
        """A plain client has no cache."""

    def waiting_since_us(self) -> int:
        """A worker waits only while one of its queues has a job."""
        run = self.run
        if self.due and self.group.kind == "queue" and self.queues:
            filled = [run.filled_us[each] for each in self.queues if run.jobs[each] > 0]
            return max(self.sent_us, min(filled, default=run.clock.now))
        return self.sent_us if self.due else run.clock.now


class Waits:
    """One run: a calm, and with three nodes often a fault and another calm."""

    CLIENTS: ClassVar[dict[str, type[Client]]] = {}
    """The clients of these kinds make their own requests, and check the replies."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        self.rng = rng = Random(f"waits {seed}")
        self.drawn = {
            "shards": shards or rng.choice((1, 3, 3, 3)),
            "fault": rng.choice(("", "", "", "hang", "hang", *FAULTS)),
            "election_ms": rng.choice((500, 500, 2000)),
            "groups": self._draw_groups(),
        } | focus
        self.answered, self.draws, self.jobs = Counter[str](), Counter[int](), Counter[str]()
        self.filled_us, self.clients, self.victim = dict[str, int](), list[Client](), None

    def _draw_groups(self) -> list[Group]:
        rng, keys = self.rng, self.rng.choice((1, 1, 3))
        kinds = rng.sample([*SEVERAL_SHARDS, *ALL_KEYS], rng.choice((1, 2, 3)))
        kinds += [each for kind in kinds for each in COMPANIONS.get(kind, ())] + rng.sample([*ONE_SHARD], 1)
        sizes = {kind: 1 if kind in ALL_KEYS else rng.choice((2, 6, 18)) for kind in kinds}
        pauses = dict.fromkeys(kinds, (1, 3, 3, 30)) | {"producer": (20, 150, 600)}  # a later push hides a sleeper
        groups = [Group(kind, size, rng.choice(GREETINGS), keys) for kind, size in sizes.items()]
        groups = [each._replace(pause_ms=rng.choice(pauses[each.kind])) for each in groups]
        return [*groups, Group(rng.choice(("read", "write", "hot script")), 2, keys=3, is_apart=True)]

    def story(self) -> str:
        return str(self.drawn)

    def may_refuse(self, client: Client) -> bool:
        return client.process is self.victim

    def note_answer(self, client: Client) -> None:
        self.answered[client.group.kind] += 1

    def note_job(self, queue: str, change: int) -> None:
        if self.jobs[queue] <= 0:
            self.filled_us[queue] = self.clock.now
        self.jobs[queue] += change

    def _begin(self, world: World) -> None:
        self.world, self.clock, self.shards = world, world.clock, range(1, self.drawn["shards"] + 1)
        world.until(lambda: world.is_led() and len(set(map(world.leader, self.shards))) == min(3, len(self.shards)))

    def _place(self, group: Group, victim: Any) -> tuple[list[int], list[Any]]:
        """Returns the shards of a group's keys, and the nodes that its clients may connect to."""
        world, avoids_victim = self.world, group.is_apart or group.kind in ("queue", "timed")
        shards = [each for each in self.shards if not (group.is_apart and world.leader(each) is victim)] or [1]
        return shards, [each for each in world.up() if each is not victim or not avoids_victim]

    def _add(self, group: Group, pause_us: int, victim: Any = None) -> list[Client]:
        world, shard_of = self.world, self.world.node(1).node.shards.slots.shard_of
        tags = _tags(shard_of, self.shards)
        shards, nodes = self._place(group, victim)
        owner = group.is_apart + group.is_bystander()
        keys = [[f"{{{tags[each]}}}{owner}-{at}" for at in range(group.keys)] for each in shards]
        for key in (key for each in keys for key in each) if "list" in KINDS.get(group.kind, "") else ():
            filler = world.send(1, f"RPUSH {key}list" + " 1" * 100)
            world.until(lambda filler=filler: filler.replies)
            filler.close()
        new = self.CLIENTS.get(group.kind, Client)
        clients = [new(self, self.rng.choice(nodes), group, keys, pause_us) for _ in range(group.size)]
        self.clients += clients
        return clients

    def run(self) -> None:
        """Raises: AssertionError."""
        drawn = self.drawn
        settings = {"shards": drawn["shards"], "election_ticks": drawn["election_ms"] // 50, "spreads_leaders": True}
        self._begin(world := World(self.rng.getrandbits(30), **settings))
        world.message_us, victim = MESSAGE_MS * MS, self.rng.choice(world.up())
        for group in drawn["groups"]:
            self._add(group, group.pause_ms * MS * group.size, victim)
        self._watch(CALM_MS)
        self._check_counts()
        if drawn["fault"]:
            self._endure(victim)

    def _watch(self, milliseconds: int, excused_ms: int = 0, spares_bystanders: bool = False) -> None:
        usual_ms, spared_ms = WAIT_MS + WAIT_MS_PER_CLIENT * len(self.clients), 2 * WAIT_MS
        if excused_ms and any(each.group.kind in LOCKS_ALL_KEYS for each in self.clients):
            spared_ms = max(spared_ms, WAIT_MS + self.drawn["election_ms"] // 2)
        for _ in range(milliseconds // 50):
            self.world.run(50)
            for client in (each for each in self.clients if each.process is not self.victim):
                is_spared = client.group.is_bystander() and (spares_bystanders or not excused_ms)
                waited_ms = (self.clock.now - client.waiting_since_us()) // MS
                what = "a worker sleeps beside a job" if client.group.kind == "queue" else "a request waits too long"
                assert waited_ms <= (spared_ms if is_spared else usual_ms + excused_ms), (
                    f"{what}{' beside a fault' * bool(excused_ms)}: {waited_ms} ms for {client.text} of {client.group}"
                )

    def _check_counts(self) -> None:
        attempts = sum(each.node.shards.coordinator.attempts for each in self.world.up())
        requests = sum(number for kind, number in self.answered.items() if kind not in ONE_SHARD) + len(self.clients)
        requests += self.answered["scan"] * len(self.shards)  # it is a transaction in each shard
        assert attempts <= ATTEMPTS_MAX * requests, f"requests take many attempts: {attempts} for {self.answered}"
        if self.draws.total() >= 40 * len(self.shards):
            is_fair = all(3 * len(self.shards) * self.draws[each] > self.draws.total() for each in self.shards)
            assert is_fair, f"a script's random numbers favour some shards: {self.draws}"

    def _endure(self, victim: Any) -> None:
        world, fault, self.victim = self.world, self.drawn["fault"], victim
        elections, further_ms = FAULTS[fault]
        excused_ms = elections * self.drawn["election_ms"] + further_ms + WAIT_MS
        spares_bystanders = fault != "cut link" and (len(self.shards) > 1 or world.leader() is not victim)
        spares_bystanders &= all(one.group.kind not in LOCKS_ALL_KEYS for one in self.clients if one.process is victim)
        for client in self.clients:
            client.pause_us *= 3
        if self.rng.random() < 0.7 and victim.node.shards.coordinator.attempts:
            world.until(lambda: len(victim.node.shards.coordinator) or self.rng.random() < 0.001)
        if fault == "cut link":
            other = self.rng.choice(victim.peers())
            world.cut((victim.id, other), (other, victim.id), is_noticed=self.rng.random() < 0.5)
        elif fault == "hung disk":
            victim.rows.delay_us = 3600_000 * MS
        else:
            victim.pause() if fault == "hang" else victim.crash()
        self._watch(excused_ms + WAIT_MS + WAIT_MS_PER_CLIENT * len(self.clients) + 800, excused_ms, spares_bystanders)
        self.jobs.clear()  # a reply to one of the victim's clients may be lost
        world.heal()
        victim.rows.delay_us = 0
        victim.resume() if victim.is_up else victim.start()
        self._watch(AFTERMATH_MS, excused_ms)


def _tags(shard_of: Any, shards: range) -> dict[int, int]:
    return {shard: next(at for at in count() if shard_of(b"%d" % at) == shard) for shard in shards}


class _Metered(cores.Cluster):
    """Its turns take simulated time by the calls that they make, so a seed repeats exactly."""

    def __init__(self, shards: int) -> None:
        self.calibrate = list
        super().__init__(shards)


class Overload(Waits):
    """One run with far more clients than the nodes can serve. The rate must not collapse, and must return."""

    FEW, MANY = 100, 2000
    US_PER_EVENT = 0.2
    """A call or a return takes this long. That is a slow machine, on which fewer clients are too many."""
    SHARE_MIN = 0.5

    def _draw_groups(self) -> list[Group]:
        kind = self.rng.choice(("block", "block", "watch", "script", "MSET", "pipeline", "undeclared", "write"))
        return [Group(kind, self.FEW, keys=self.rng.choice((3000, 3000, 3)))]

    def run(self) -> None:
        """Raises: AssertionError."""
        events = count()
        with (
            patch.object(cores, "cpu_us", lambda: next(events) * self.US_PER_EVENT),
            cProfile.Profile(events.__next__, 1.0),
        ):
            self._begin(_Metered(self.drawn["shards"]))
            self._overload(*self.drawn["groups"])

    def _overload(self, group: Group) -> None:
        def terms() -> list[int]:
            return [self.world.node(1).group(each).core.state.term for each in self.shards]

        self._add(group, MS)
        usual, before = self._rate(200, 400), terms()
        further = self._add(group._replace(size=self.MANY), MS)
        self.rates = usual, loaded = usual, self._rate(1000, 2000)
        assert loaded >= self.SHARE_MIN * usual, f"the rate collapses under load: from {usual:.0f} to {loaded:.0f}"
        for client in further:
            client.is_leaving = True
        self.rates += (after := self._rate(2000, 400),)
        assert after >= self.SHARE_MIN * usual, f"the rate does not return: from {usual:.0f} to {after:.0f}"
        assert terms() == before, f"load alone has caused an election: terms {before}, then {terms()}"

    def _rate(self, skipped_ms: int, measured_ms: int) -> float:
        self.world.run(skipped_ms)
        before = self.answered.total()
        self.world.run(measured_ms)
        return 1000 * (self.answered.total() - before) / measured_ms
