"""Checks the times of docs/guarantees.md in any deployment, with low limits, and beside faults that last.

Consecutive seeds take the faults in turn. A fault excuses errors and waits only for its time. From then on, while it
still lasts, every client whose node and shards are healthy is served about as quickly as before. When it has ended,
that holds for all clients, and when they have left, the nodes rest.
"""

from collections import defaultdict
from functools import partial
from itertools import combinations
from statistics import median
from typing import Any, ClassVar

import hiredis

from tests.sim.cluster import deployments
from tests.sim.cluster.health import health
from tests.sim.cluster.sequences import Sequences
from tests.sim.cluster.waits import (
    ALL_KEYS,
    COMPANIONS,
    GREETINGS,
    LOCKS_ALL_KEYS,
    ONE_SHARD,
    SEVERAL_SHARDS,
    WAIT_MS,
    WAIT_MS_PER_CLIENT,
    Client,
    Group,
    Waits,
)
from tests.sim.cluster.world import MS

FAULTS = {
    "lost majority": 2500,
    "slow disk": 4500,
    "hang": 1300,
    "second failover": 1300,
    "isolation": 1300,
    "slow link": 300,
    "crash": 1300,
    "cut link": 5000,
    "hung disk": 4500,
    "deafness": 4500,
}
"""Each fault excuses errors and waits for this many milliseconds."""
ORDER = (*FAULTS, "lost majority", "hang", "second failover")
_WITHOUT_WITNESS = tuple(each for each in deployments.LAYOUTS if each != "a witness")
LAYOUTS = {"lost majority": ("five nodes",), "cut link": ("three nodes", "five voters")}
LAYOUTS |= {"second failover": _WITHOUT_WITNESS, "slow link": _WITHOUT_WITNESS}
"""Beside a witness, an entry has only two copies. So the leader waits for the other, and only that can succeed it."""
SPARING = ("hang", "crash", "isolation", "slow disk", "hung disk")
"""These faults excuse no wait for a single key whose leader is healthy."""
RETURN_MS, JUDGED_MS, REST_MS = 1500, 1300, 1000
"""A node's return excuses as much as a failover. Each phase is judged for longer than any request may wait."""
GRACE_MS = 600
"""A short timeout may end a wait that is within its bound, as when a new leader waits before it relies on a witness."""
SLOWER_MAX, SLOWER_MS = 3, 30
"""A group's median wait may grow by this factor, and by these milliseconds."""
BUSIER_MAX = 3
"""The nodes' turns, and the bytes that they send, may grow by this factor."""
TURNS_AT_REST_MAX = 500
"""A node takes at most this many turns a second when no client is left. Five nodes need about 200 for heartbeats."""
COUNTING = (
    "INCR A",
    "INCR B",
    "GET A",
    "MGET A B",
    "INCR A; INCR B; GET A",
    "MULTI; INCR A; INCR B; EXEC",
    "EVAL both 2 A B",
    "EVAL both 1 A B",
)
NO_EFFECT = ("CLUSTERDOWN", "TRYAGAIN", "LOADING")


class Tally(Client):
    """Counts in two keys of its own, and goes on after errors. It knows which pairs of counts are possible."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        keys = self.run.rng.sample(self.keys, 2) if len(self.keys) > 1 else self.keys * 2
        own = f"tally{self.process.id}-{self.session.id}"
        self.names = {name: f"{each[0]}{own}{name}" for name, each in zip("AB", keys)}
        self.possible, self.steps = {(0, 0)}, [""] * self.due

    def _send(self) -> None:
        line = self.run.rng.choice(COUNTING)
        self.steps = ["", "", "", "EXEC A B"] if "EXEC" in line else line.split(";")
        self.text = " ".join(self.names.get(word, word) for word in line.replace(";", " ;").split())
        self._say_text()

    def _check(self, reply: Any) -> None:
        words = self.steps.pop(0).split()
        if not words:
            return
        used = [at for at, name in enumerate("AB") if name in words]
        added = [at in used and "GET" not in words[0] for at in (0, 1)]
        after = {(one + added[0], other + added[1]) for one, other in self.possible}
        if isinstance(reply, hiredis.ReplyError):
            assert str(reply).startswith((*NO_EFFECT, "UNKNOWN")), f"an outage has a wrong error: {reply}: {self.text}"
            self.possible |= after if str(reply).startswith("UNKNOWN") else set()
        else:
            counts = [int(each or 0) for each in (reply if isinstance(reply, list) else [reply])]
            self.possible = {pair for pair in after if [pair[at] for at in used] == counts}
            assert self.possible, f"a count is impossible: {counts}, and not of {after}: {words} in {self.text}"


class Hardships(Waits):
    """One run: a calm, a fault that outlasts its excuse, the return of its victims, and a rest."""

    CLIENTS: ClassVar = Sequences.CLIENTS | {"tally": Tally}

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards)
        rng, fault = self.rng, focus.get("fault", ORDER[seed % len(ORDER)])
        counts = {"lost majority": (5,), "slow link": (1, 2)}.get(fault, (1, 3, 3, 3))
        self.drawn = {
            "fault": fault,
            "shards": shards or rng.choice(counts),
            "settings": deployments.draw_settings(rng, LAYOUTS.get(fault, (*deployments.LAYOUTS,))),
            "limits": deployments.draw_limits(rng),
            "timeout_ms": (timeout_ms := rng.choice((200, 300, 300, 1000, 30_000, 30_000))),
            "message_ms": rng.choice((1, 2, 6)) if timeout_ms > 300 else 1,
            "has_worked": rng.random() < 0.8,
        } | focus
        if fault == "lost majority":  # a script that escalates needs all shards
            self.drawn["limits"].pop("fetching.RUNS_MAX", None)
        self.drawn.setdefault("groups", self._draw_clients())
        self.victims, self.lost, self.excused_us = list[Any](), set[int](), 0
        self.spared, self.turns, self.costs = list[Client](), 0, dict[str, int]()
        self.is_struck = False
        self.waits_us = defaultdict[Group, list[int]](list)

    def _draw_clients(self) -> list[Group]:
        """Blocking commands lose their connection at a request's timeout, so they come only with the usual one."""
        rng, is_patient = self.rng, self.drawn["timeout_ms"] == 30_000
        several = [each for each in SEVERAL_SHARDS if each != "queue"]
        kinds = [*rng.sample(several, 2), rng.choice([*ONE_SHARD, *ALL_KEYS])]
        if self.drawn["settings"].get("witnesses"):  # WAIT counts no witness, so it would outlast the fault
            kinds = [each for each in kinds if each != "wait"]
        kinds += rng.sample(["optimistic", "collecting", "owning", *["queue", "timed", "caching"] * is_patient], 2)
        kinds += [each for kind in kinds for each in COMPANIONS.get(kind, ())]
        greetings = {kind: rng.choice(GREETINGS) for kind in kinds} | {"caching": "CLIENT TRACKING ON"}
        groups = [Group(kind, 1 if kind in ALL_KEYS else 2, greetings[kind], pause_ms=100) for kind in kinds]
        groups += [Group("tally", 6, pause_ms=25), Group("tally", 2, is_apart=True, pause_ms=60)]
        apart = (rng.choice(several), rng.choice(("read", "write")))
        return groups + [Group(kind, 2, is_apart=True, pause_ms=60) for kind in apart]

    def run(self) -> None:
        """Raises: AssertionError."""
        drawn = self.drawn
        with deployments.lowered(drawn["limits"]):
            world = deployments.begin(self.rng.getrandbits(30), drawn["shards"], drawn["settings"], drawn["message_ms"])
            self.world, self.clock, self.shards = world, world.clock, range(1, drawn["shards"] + 1)
            world.turned = self._count_turn
            self._prepare()
            for group in drawn["groups"]:
                self._add(group, group.pause_ms * MS * group.size)
            usual = self._judge(JUDGED_MS)
            self._strike()
            self._judge_after(FAULTS[drawn["fault"]], usual)
            self._check_slow_node()
            self._heal()
            self._judge_after(RETURN_MS, usual)
            self._check_rest()

    def _prepare(self) -> None:
        """Gives the nodes their past, and chooses the victims."""
        world, rng = self.world, self.rng
        for process in world.up() if self.drawn["has_worked"] else ():
            process.deliver(partial(process.stall, 0.22))
        world.run(300)
        for process in deployments.servers(world):
            process.parameters["request-timeout-ms"] = timeout = str(self.drawn["timeout_ms"])
            assert world.ask(process.id, f"CONFIG SET request-timeout-ms {timeout}") == "OK"
        self.victims = [world.leader(rng.choice(self.shards)) if rng.random() < 0.8 else rng.choice(world.up())]
        if self.drawn["fault"] == "slow link":  # a leader keeps its place behind slow links
            self.victims = [rng.choice([each for each in world.up() if each not in map(world.leader, self.shards)])]
        if self.drawn["fault"] == "lost majority":
            pairs = {pair: self._lost_with(pair) for pair in combinations(world.up(), 2)}
            fewest = min(len(each) for each in pairs.values() if each)
            self.victims = [*rng.choice([pair for pair, lost in pairs.items() if len(lost) == fewest])]
            self.lost = self._lost_with(self.victims)

    def _lost_with(self, nodes: Any) -> set[int]:
        return {shard for shard in self.shards if all(each.has_group(shard) for each in nodes)}

    def _place(self, group: Group, victim: Any) -> tuple[list[int], list[Any]]:
        """The transactions of a node with slow links delay those of others (protocol.md), so it has no clients."""
        avoids_victims = group.is_apart or group.kind in ("queue", "timed") or self.drawn["fault"] == "slow link"
        world, avoids = self.world, self.victims if avoids_victims else []
        shards = [each for each in self.shards if not (group.is_apart and each in self.lost)]
        if group.is_bystander():
            shards = [each for each in shards if world.leader(each) not in self.victims] or shards
        return shards, [each for each in deployments.servers(world) if each not in avoids]

    # -- faults

    def _strike(self) -> None:
        world, rng, fault, victim = self.world, self.rng, self.drawn["fault"], self.victims[0]
        self._rush()
        self.is_struck, self.excused_us = True, self.clock.now + FAULTS[fault] * MS
        self._pace(1)
        if fault in SPARING and all(each.group.kind not in LOCKS_ALL_KEYS for each in self.clients):
            has_others = any(world.leader(each) is not victim for each in self.shards)
            self.spared = [each for each in self.clients if each.group.is_bystander() and has_others]
        others = [(victim.id, each) for each in victim.peers()]
        if fault in ("slow disk", "hung disk"):
            victim.rows.delay_us = (rng.choice((150, 300)) if fault == "slow disk" else 3600_000) * MS
        elif fault == "slow link":
            world.slow |= {each: 150 * MS for way in others for each in (way, way[::-1])}
        elif fault == "cut link":
            world.cut(way := rng.choice(others), way[::-1], is_noticed=rng.random() < 0.5)
            self.victims = []
        elif fault in ("isolation", "deafness"):
            world.cut(*[way[::-1] for way in others], *others * (fault == "isolation"), is_noticed=rng.random() < 0.5)
        else:
            for each in self.victims:
                self._stop(each, fault)
        if fault == "second failover":
            self._strike_successor(victim)

    def _rush(self) -> None:
        """The tallies hardly pause for a moment, so that the fault meets requests in every state."""
        self.excused_us = self.clock.now + RETURN_MS * MS
        for client in (each for each in self.clients if isinstance(each, Tally)):
            client.pause_us = 5 * MS
        self.world.run(self.rng.randint(200, 250))

    def _stop(self, victim: Any, fault: str) -> None:
        """The victim's last messages to some peers may be lost, while the others get theirs."""
        if self.rng.random() < 0.7:
            peers = victim.peers()[self.rng.randrange(2) :: 2]
            self.world.cut(*[(victim.id, each) for each in peers], is_noticed=False)
            self.world.run(15)
            self.world.cuts.clear()
        victim.pause() if fault == "hang" or (fault != "crash" and self.rng.random() < 0.5) else victim.crash()

    def _strike_successor(self, first: Any) -> None:
        """The first victim returns, and a node stops that has just won one of its shards."""
        world, terms = self.world, {(each, at): each.group(at).core.state.term for each, at in self._leaderships()}

        def successors() -> list[Any]:
            return [each for each, at in self._leaderships() if (each, at) not in terms]

        end_us = self.clock.now + 1500 * MS
        self.excused_us = end_us + 2000 * MS
        world.until(lambda: successors() or self.clock.now > end_us)
        second = self.rng.choice(successors() or [each for each in world.up() if each is not first])
        world.run(self.rng.choice((0, 3, 10, 30)))
        self._stop(second, "")
        self._revive(first)
        self.victims = [second]
        self.excused_us = self.clock.now + 2000 * MS

    def _leaderships(self) -> list[tuple[Any, int]]:
        holders = [(each, at) for at in self.shards for each in self.world.holders(at)]
        return [(each, at) for each, at in holders if each.group(at).is_leader]

    def _revive(self, victim: Any) -> None:
        victim.rows.delay_us = 0
        victim.resume() if victim.is_up else victim.start()

    def _heal(self) -> None:
        self.world.heal()
        for victim in self.victims:
            self._revive(victim)
        self.victims, self.lost, self.spared = [], set(), []
        self.jobs.clear()  # a reply to one of the victims' clients may be lost

    # -- the oracle

    def _is_judged(self, client: Client) -> bool:
        """Returns whether a client is connected, and has a healthy node and healthy shards."""
        is_open = client.process.is_up and client.process.files.get(client.socket.fd) is client.socket
        is_hopeless = client.process in self.victims or (self.lost and not client.group.is_apart)
        return is_open and not (self.is_struck and is_hopeless) and not (client.is_leaving and not client.due)

    def _count_turn(self, process: Any) -> None:
        self.turns += 1

    def may_refuse(self, client: Client) -> bool:
        return not self._is_judged(client) or client.sent_us < self.excused_us + GRACE_MS * MS

    def note_answer(self, client: Client) -> None:
        super().note_answer(client)
        if self._is_judged(client) and client.sent_us > self.excused_us and client.group.kind not in ("queue", "timed"):
            self.waits_us[client.group].append(self.clock.now - client.sent_us)

    def _judge_after(self, excused_ms: int, usual: dict[Group, float]) -> None:
        self.excused_us = max(self.excused_us, self.clock.now + excused_ms * MS)
        self._pace(4)
        self._watch((self.excused_us - self.clock.now) // MS - 300)
        self._pace(1)
        self._watch(300)
        for group, waited_ms in self._judge(JUDGED_MS).items():
            assert waited_ms <= SLOWER_MAX * usual.get(group, waited_ms) + SLOWER_MS * self.drawn["message_ms"], (
                f"requests stay slow: {waited_ms:.0f} ms after {usual[group]:.0f} ms for {group}"
            )

    def _pace(self, factor: int) -> None:
        """Clients send less while they are excused, which saves CPU time."""
        for client in self.clients:
            client.pause_us = factor * client.group.pause_ms * MS * client.group.size

    def _judge(self, milliseconds: int) -> dict[Group, float]:
        """Returns the median wait of each group, in milliseconds."""
        self.waits_us.clear()
        self.turns = self.world.sent_bytes = 0
        self._watch(milliseconds)
        is_probed = any(each.rows.delay_us for each in self.victims)  # each heartbeat may repeat a short probe
        for name, cost in {"turns": self.turns, "bytes": 0 if is_probed else self.world.sent_bytes}.items():
            usual = self.costs.setdefault(name, cost)
            assert cost <= BUSIER_MAX * usual, f"the nodes stay busy: {cost} {name} after {usual}"
        return {group: median(waits) / MS for group, waits in self.waits_us.items() if len(waits) > 4}

    def _watch(self, milliseconds: int, excused_ms: int = 0, spares_bystanders: bool = False) -> None:
        usual_ms = WAIT_MS + WAIT_MS_PER_CLIENT * len(self.clients)
        for _ in range(milliseconds // 50):
            self.world.run(50)
            for client in filter(self._is_judged, self.clients):
                waited_ms = (self.clock.now - max(client.waiting_since_us(), self.excused_us)) // MS
                assert waited_ms <= usual_ms, f"a request waits too long: {waited_ms} ms for {client.text[:200]}"
            for client in self.spared:
                waited_ms = (self.clock.now - client.waiting_since_us()) // MS
                assert waited_ms <= 2 * WAIT_MS, f"a bystander waits too long: {waited_ms} ms for {client.text}"

    def _check_slow_node(self) -> None:
        if self.drawn["fault"] in ("slow disk", "hung disk") and not self.victims[0].settings.is_witness:
            led = [at for each, at in self._leaderships() if each in self.victims]
            assert not led, f"a slow node keeps its leaderships: {led}"
            _, reasons = health(self.world, self.victims[0].id)
            assert "its disk" in str(reasons), f"health does not name a slow node: {reasons}"

    def _check_rest(self) -> None:
        world = self.world
        for client in filter(self._is_judged, self.clients):
            client.is_leaving = True
            client.close()
        world.run(REST_MS)
        self.turns = 0
        world.run(REST_MS // 2)
        rate = 2000 * self.turns // REST_MS // len(world.up())
        assert rate <= TURNS_AT_REST_MAX, f"the nodes do not rest: each takes {rate} turns a second"
        left = {each.id: len(each.node.shards.coordinator) for each in world.up()}
        assert not any(left.values()), f"transactions are left: {left}"
