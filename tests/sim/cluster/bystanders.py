"""Clients under load that need nothing of one node, while that node hangs, dies or is slow. They must not notice.

The seed draws the deployment, the fault, the clients' requests and how hot their keys are. Other clients of the same
nodes may use the lost shard meanwhile, with keys of their own. Two limits of a watermark apply to these *users*
(protocol.md, "Limits"): their round trips to a slow node delay it, and a lost home holds it back for a while.
A *neighbour* of the bystanders uses only their shards, but shares its keys with a user on another node.
Bystanders that have *roamed* have used all shards until shortly before the fault. They pause while it begins, because a
request that shares a group commit with a user at that moment may wait for the election.
"""

from random import Random

import hiredis

from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.world import MS, Connection
from tests.sim.cluster.world import World as Cluster

FAULT_MS = 1200
WAIT_MS_MAX = 120
"""A quarter of the election timeout."""
WAIT_MS_MAX_BESIDE_USERS = 250
"""Their places hold the watermark back until their coordinator finds the shard late, or their prepare times out."""
WAIT_MS_LIMIT = 1500
"""Three election timeouts: the limit of protocol.md for a request that shares a group with an exposed one."""
RATE_SHARE_MIN = 0.6
TRANSFER = b"redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])"
REQUESTS = {
    "block": lambda one, other: [[b"MULTI"], [b"DECR", one], [b"INCR", other], [b"EXEC"]],
    "pipeline": lambda one, other: [[b"DECR", one], [b"INCR", other], [b"GET", one]],
    "watch": lambda one, other: [[b"WATCH", one], [b"WATCH", other], *REQUESTS["block"](one, other)],
    "script": lambda one, other: [[b"EVAL", TRANSFER, b"2", one, other]],
    "read": lambda one, other: [[b"MGET", one, other]],
    "command": lambda one, other: [[b"INCR", one]],
}


class Client(Connection):
    """Sends again when it has all replies."""

    def __init__(self, world, process, keys, kinds):
        super().__init__(ClientSocket(process, self._hear))
        self.world, self.keys, self.kinds, self.reader = world, keys, kinds, hiredis.Reader()
        self.answered = self.longest_us = self.resumes_us = 0
        self._send()

    def _send(self):
        rng, clock = self.world.rng, self.world.clock
        if clock.now < self.resumes_us:
            self.sent_us = self.resumes_us
            clock.after(self.resumes_us - clock.now + rng.randint(1, 20 * MS), self._send)
            return
        commands = REQUESTS[rng.choice(self.kinds)](*map(rng.choice, rng.sample(self.keys, 2)))
        self.due, self.sent_us = len(commands), self.world.clock.now
        self.say(*commands)

    def _hear(self, data):
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            assert not isinstance(reply, hiredis.ReplyError), reply
            self.due -= 1
        if not self.due:
            self.answered, self.longest_us = self.answered + 1, self.waited_us()
            self.world.clock.after(self.world.rng.randint(1, 20 * MS), self._send)

    def waited_us(self):
        return max(self.longest_us, self.world.clock.now - self.sent_us)


class World:
    """One run, with the bounds that all but about one seed in 200 keep."""

    may_share_a_wait = False

    def __init__(self, seed, shards=None, **focus):
        self.rng = rng = Random(f"bystanders {seed}")
        self.drawn = {
            "size": max(3, shards or rng.choice((3, 3, 4))),
            "factor": rng.choice((1, 3)),
            "fault": rng.choice(("hang", "crash", "slow")),
            "keys": rng.choice((1, 3, 100)),
            "users": rng.choice((0, 4)),
            "kinds": ["block", *rng.sample(sorted(REQUESTS), rng.randint(0, 3))],
            "has_neighbour": seed % 3 == 0,
            "have_roamed": False,
        } | focus
        self.kinds, size = self.drawn["kinds"], self.drawn["size"]
        self.cluster = Cluster(seed, size, shards=size, replication_factor=self.drawn["factor"], spreads_leaders=True)
        self.clock = self.cluster.clock

    def story(self):
        return str(self.drawn)

    def run(self):
        """Raises: AssertionError."""
        cluster, shards = self.cluster, range(1, self.drawn["size"] + 1)
        cluster.until(lambda: cluster.is_led() and len({cluster.leader(each) for each in shards}) == len(shards))
        lost = self.rng.choice(shards)
        victim, used = cluster.leader(lost), [each for each in shards if each != lost]
        nodes = [cluster.leader(each) for each in used[: self.rng.randint(1, 2)]]
        clients = [Client(self, self.rng.choice(nodes), self._keys("bystander", used), self.kinds) for _ in range(8)]
        without_homes = [kind for kind in self.kinds if kind not in ("script", "watch")]
        for _ in range(self.drawn["users"]):
            Client(self, self.rng.choice(nodes), self._keys("user", shards), without_homes)
        if self.drawn["has_neighbour"]:
            shared = [keys[:1] for keys in self._keys("shared", [*used, lost])]
            Client(self, nodes[0], shared[:-1], self.kinds)
            Client(self, cluster.leader(used[1]), [shared[0], shared[-1]], ["block"])
        has_users = self.drawn["users"] or self.drawn["has_neighbour"]
        own = clients[0].keys
        for client in clients if self.drawn["have_roamed"] else ():
            client.keys = self._keys("bystander", shards)
        cluster.run(100)
        usual = self._rate(clients, 300)
        if self.drawn["have_roamed"]:
            for client in clients:
                client.keys, client.resumes_us = own, self.clock.now + 250 * MS
            cluster.run(100)
        self._fail(victim)
        rate = self._rate(clients, FAULT_MS)
        waited_ms = max(client.waited_us() for client in clients) // MS
        if has_users and self.may_share_a_wait and waited_ms > WAIT_MS_MAX_BESIDE_USERS:
            cluster.run(WAIT_MS_LIMIT)
            waited_ms = max(client.waited_us() for client in clients) // MS
            assert waited_ms <= WAIT_MS_LIMIT, f"a bystander has waited for {waited_ms} ms"
            return
        wait_ms_max = WAIT_MS_MAX_BESIDE_USERS if has_users else WAIT_MS_MAX
        assert waited_ms <= wait_ms_max, f"a bystander has waited for {waited_ms} ms"
        if not (has_users and self.drawn["fault"] == "slow") and not self.drawn["have_roamed"]:
            assert rate >= RATE_SHARE_MIN * usual, f"the bystanders have {rate / usual:.2f} of their rate"

    def _keys(self, prefix, shards):
        """A list for each shard."""
        shard_of = self.cluster.node(1).node.shards.slots.shard_of
        names = [f"{prefix}:{number}".encode() for number in range(1000)]
        return [[name for name in names if shard_of(name) == shard][: self.drawn["keys"]] for shard in shards]

    def _rate(self, clients, milliseconds):
        before = sum(client.answered for client in clients)
        self.cluster.run(milliseconds)
        return (sum(client.answered for client in clients) - before) / milliseconds

    def _fail(self, victim):
        if self.drawn["fault"] == "slow":
            for other in victim.peers():
                self.cluster.slow[victim.id, other] = self.cluster.slow[other, victim.id] = 20 * MS
        else:
            victim.pause() if self.drawn["fault"] == "hang" else victim.crash()


class AnySeed(World):
    """One run, with the bounds that every seed must keep."""

    may_share_a_wait = True


class Roamers(World):
    """One run with bystanders that have roamed, beside users that go on."""

    def __init__(self, seed, shards=None, **focus):
        usual = {"have_roamed": True, "has_neighbour": False, "users": 4, "factor": 3, "kinds": ["block", "read"]}
        super().__init__(seed, shards, **usual | {"fault": ("hang", "crash")[seed % 2]} | focus)
