"""Checks the bounds on traffic and remains for replication and the disk, with megabytes of log and little data.

A seed draws the sizes of values and logs, and some *spells*. In each, one node is away or has a slow disk while
clients overwrite a few keys. The logs of the random test fit into one message, so it sees no such excess.
"""

from collections import Counter
from functools import partial
from random import Random
from typing import Any

from makoredis.base.record import wire_encode
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.net.messages import Consensus
from makoredis.consensus.core import ElectionRule
from makoredis.server.transfer.archives import FIRST_LOOK_SECONDS, HoldRequest
from tests.sim.cluster.world import MS, Client, World, replies
from tests.swarm.remains import disk_remains

MIB = 1 << 20
KEYS = 16
SLACK_BYTES = 3 * MIB
"""A leader may send a message or two before it hears where a follower's log ends."""
QUEUED_BYTES = 100 * MIB
"""A slow disk's log grows by this much while a checkpoint passes through the full queue several times."""
SHORT_ENTRIES, CATCH_UP_MESSAGES_MAX = 100, 25
"""A replica that lacks this many short entries gets at most this many messages, and one for each heartbeat."""
SPELLS = ("crash", "crash", "crash", "isolate", "isolate", "hang", "slow disk")


def _leads(process: Any) -> bool:
    return process.group(1).is_leader


class Traffic:
    """One run. Each spell ends with a rest, at which the disks hold no more than they need."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        self.rng = rng = Random(f"traffic {seed}")
        self.drawn = {
            "value_bytes": rng.choice((50_000, 200_000)),
            "spells": rng.choices(SPELLS, k=3),
            "election_rule": rng.choice([*ElectionRule]),
            "log_bytes_keep": rng.choice((4096, 4096, 4096, 2 * MIB, 64 * MIB)),
            "log_bytes_per_checkpoint": rng.choice((4, 16, 32, 32)) * MIB,
        } | focus
        self.received, self.messages, self.events = Counter[int](), Counter[int](), list[str]()

    def story(self) -> str:
        return f"{self.drawn}: {'; '.join(self.events)}"

    def run(self) -> None:
        """Raises: AssertionError."""
        settings = {name: value for name, value in self.drawn.items() if name.startswith(("log", "election"))}
        self.world = world = World(self.rng.getrandbits(30), **settings)
        self.clock, world.message_us = world.clock, MS
        for process in world.up():
            self._count_at(process)
        for spell in self.drawn["spells"]:
            self._load_without_a_fault()
            if self.rng.random() < 0.3:
                self._abandon_a_hold()
            victim = world.member(leads=self.rng.random() < 0.6)
            self.events.append(f"{spell} of node {victim.id}")
            self._slow_down(victim) if spell == "slow disk" else self._keep_away(victim, spell)
            self._rest()
        self._catch_up_behind_a_new_leader()

    def _count_at(self, process: Any) -> None:
        def count(step: Any, sender: int, message: Consensus) -> None:
            self.received[process.id] += len(message.encoded)
            self.messages[process.id] += 1
            step(sender, message)

        receivers = process.node.inbox.receivers
        receivers[Consensus] = partial(count, receivers[Consensus])

    def _restart(self, process: Any) -> None:
        if process.is_up:
            process.crash()
        process.start()
        self._count_at(process)

    def _write(self, size: int, value_bytes: int, absent: Any = None) -> int:
        """Overwrites the keys with about so many bytes, four at a time. Returns the exact number."""
        world, rounds = self.world, max(1, size // value_bytes // 4)
        for _ in range(rounds):
            nodes = [each for each in world.up() if each is not absent]
            node = max(nodes, key=_leads)
            texts = [["SET", f"key{self.rng.randrange(KEYS)}", "v" * value_bytes] for _ in range(4)]
            clients = [world.send(node.id, each) for each in texts]
            world.until(lambda clients=clients: all(each.replies for each in clients))
            assert all(replies(each) == ["OK"] for each in clients), f"a write fails: {[*map(replies, clients)]}"
            for client in clients:
                client.close()
        return 4 * rounds * value_bytes

    def _load_without_a_fault(self) -> None:
        self._write(KEYS * self.drawn["value_bytes"], self.drawn["value_bytes"])
        self.world.run(500)
        for process in self.rng.sample(self.world.up(), self.rng.choice((0, 1, 3, 3))):
            process.deliver(process.node.keepers.request)
        self.world.run(500)
        self.received.clear()
        written = self._write(self.rng.choice((1, 8, 14)) * MIB, self.drawn["value_bytes"])
        self.world.run(200)
        assert max(self.received.values()) < 1.2 * written, f"writes are sent again: {self.received} for {written}"
        self._store_commit_index()

    def _abandon_a_hold(self) -> None:
        """An archiver or a consumer places a hold and leaves. The hold lapses at its limit, and then keeps no log."""
        hold, name = Hold(MIB, is_consumer=self.rng.random() < 0.5), f"reader{len(self.events)}"
        for process in self.world.up():
            Client(process).say([b"MAKO", b"ARCHIVE", b"HOLD", wire_encode(HoldRequest("", name, hold, name))])
        self.events.append("a hold is abandoned")
        for _ in range(2):
            self._write(3 * MIB, self.drawn["value_bytes"])
            for process in self.world.up():
                process.deliver(process.node.keepers.request)
            self.world.run(2000)
        holds = [each for process in self.world.up() for each in process.node.keepers.retention.holds.values()]
        assert holds and all(each.has_lapsed for each in holds), f"a hold outlasts its limit: {holds}"

    def _store_commit_index(self, absent: Any = None) -> None:
        """A node stores that index only with a later entry, and after a restart it needs all that is behind it."""
        for _ in range(2):
            self._write(0, 1, absent)
            self.world.run(500)

    def _keep_away(self, victim: Any, spell: str) -> None:
        world, rng = self.world, self.rng
        {"crash": victim.crash, "hang": victim.pause, "isolate": partial(world.isolate, victim)}[spell]()
        others = [each for each in world.up() if each is not victim]
        lacking = self._write(rng.choice((0, 1, 3, 6)) * MIB, self.drawn["value_bytes"], victim)
        if rng.random() < 0.4:  # then the leader sends a snapshot, which the third node's log can overtake
            (leader := max(others, key=_leads)).deliver(leader.node.keepers.request)
        self._store_commit_index(victim)
        for process in rng.sample(others, rng.choice((0, 2))):
            self._restart(process)
        world.run(2000)
        self.received.clear()
        world.heal()
        victim.resume() if victim.is_up else self._restart(victim)
        attempts = rng.choice((1, 2))
        if attempts > 1:
            world.until(lambda: self.received[victim.id] > min(lacking, MIB) // 2)
            (leader := max(others, key=_leads)).crash()
            world.run(rng.choice((0, 2000, 2000)))
            self._restart(leader)
            self.events.append(f"node {leader.id} restarts in the catch-up")
        world.run(3000)
        self._await_rest()
        data_bytes = sum(len(each) for key, each in victim.rows.by_key.items() if key[:1] != b"l")
        sent, allowed = self.received[victim.id], attempts * (1.2 * lacking + data_bytes) + SLACK_BYTES
        self.events.append(f"it lacks {lacking} bytes and gets {sent} of {allowed:.0f}")
        assert sent <= allowed, f"a returning replica is sent far more than it lacks: {sent} bytes for {lacking}"

    def _catch_up_behind_a_new_leader(self) -> None:
        """A new leader has to find the end of the victim's log, which may have entries that were never committed."""
        world, rng = self.world, self.rng
        world.isolate(victim := world.member(leads=rng.random() < 0.5))
        others = [each for each in world.up() if each is not victim]
        for _ in range(SHORT_ENTRIES // 2 * _leads(victim)):
            world.send(victim.id, "SET lost 1")
            world.run(2)
        for _ in range(SHORT_ENTRIES):
            client = world.send(max(others, key=_leads).id, "SET short 1")
            world.until(lambda client=client: client.replies)
            client.close()
        successor, leader = sorted(others, key=_leads)
        if rng.random() < 0.5:
            leader.deliver(partial(leader.group(1).transfer_leadership, successor.id))
        else:
            self._restart(leader)
        world.run(2000)
        world.until(lambda: any(map(_leads, others)))
        index, began_us = max(each.group(1).applied_index for each in others), self.clock.now
        self.messages.clear()
        world.heal()
        world.until(lambda: victim.group(1).applied_index >= index)
        sent, allowed = self.messages[victim.id], CATCH_UP_MESSAGES_MAX + (self.clock.now - began_us) // (50 * MS)
        self.events.append(f"node {victim.id} catches up with {sent} messages of {allowed}")
        assert sent <= allowed, f"a catch-up takes many round trips: {sent} messages for {SHORT_ENTRIES} entries"

    def _slow_down(self, victim: Any) -> None:
        """The others commit without the victim, so its queue stays full."""
        usual_us, victim.disk_us, victim.write_bytes_max = victim.disk_us, (90 * MS, 90 * MS), 2 * MIB
        longest, allowed = 0, 2 * self.drawn["log_bytes_per_checkpoint"] + QUEUED_BYTES
        for _ in range(allowed // (8 * MIB) + 6):
            self._write(8 * MIB, MIB // 2)
            lengths = {each.id: each.group(1).log_size.bytes for each in self.world.up()}
            longest = max(longest, *lengths.values())
            assert longest <= allowed, f"a log outgrows its checkpoints: {lengths}"
        self.events.append(f"a log has {longest} bytes of {allowed}")
        victim.disk_us = usual_us
        self._write(4 * KEYS * self.drawn["value_bytes"], self.drawn["value_bytes"])

    def _await_rest(self) -> None:
        world = self.world
        world.until(lambda: world.is_led() and len({each.group(1).applied_index for each in world.up()}) == 1, 5000)

    def _rest(self) -> None:
        self.world.run(3000)
        self._await_rest()
        if any(disk_remains(each) == ["log that a checkpoint holds"] for each in self.world.up()):
            self.world.run(int(1000 * FIRST_LOOK_SECONDS))  # a crash may have interrupted its truncation
        left = {each.id: found for each in self.world.up() if (found := disk_remains(each))}
        assert not left, f"something is left on a disk: {left}"
