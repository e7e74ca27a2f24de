"""Job queues under faults: every element that was pushed is popped exactly once, and no consumer waits beside one."""

from collections import Counter
from functools import partial
from random import Random

import pytest

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.batch_messages import ForgetWaiter
from makoredis.txn.replica.dedup_table import AskedLast
from makoredis.txn.shard.in_place import InPlace
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies
from tests.sim.seeds import few_of

QUEUES = ("a", "{a}2", "c")
POPS = ("BLPOP a {}", "BLPOP c {}", "BLPOP a {{a}}2 {}", "BLPOP c a {}", "BLMPOP {} 2 {{a}}2 c LEFT")
SEEDS_MAX = 40


class Queues:
    def __init__(self, seed):
        self.rng, self.world = Random(seed), SpreadWorld()
        self.world.message_us = self.rng.choice((100, 2000))
        self.consumers = [self.world.send(at % 3 + 1, "PING") for at in range(9)]
        self.asked = [1] * len(self.consumers)
        self.pushers, self.pushed = [], []

    def consume(self, timeouts):
        for at, client in enumerate(self.consumers):
            if len(replies(client)) == self.asked[at]:
                self.asked[at] += 1
                client.say(self.rng.choice(POPS).format(self.rng.choice(timeouts)).encode().split())

    def push(self):
        values = [f"job{len(self.pushed) + at}" for at in range(self.rng.randint(1, 3))]
        self.pushed += values
        commands = [f"RPUSH {self.rng.choice(QUEUES)} {value}" for value in values]
        commands = ["MULTI", *commands, "EXEC"] if self.rng.random() < 0.3 else commands
        self.pushers.append((self.world.send(self.rng.randint(1, 3), *commands), len(commands)))

    def disturb(self):
        world, rng = self.world, self.rng
        one, other = (world.node(number) for number in rng.sample((1, 2, 3), 2))
        fault = rng.choice(("isolate", "hang up", "hang up", "transfer", "unblock"))
        if fault == "isolate":
            world.isolate(one)
            world.run(rng.choice((100, 1200)))
            world.heal()
        elif fault == "hang up":
            one.hang_up(other.id)
        elif fault == "transfer":
            one.deliver(partial(self.transfer, one.node.shards.replicas[ShardId(rng.choice((2, 3)))], other.id))
        else:
            client = rng.choice(self.consumers)
            world.send(client.process.id, f"CLIENT UNBLOCK {client.session.id}")

    @staticmethod
    def transfer(replica, node):
        if replica.is_serving() and not replica.core.is_transferring():
            replica.transfer_leadership(NodeId(node))

    def run(self):
        world, rng = self.world, self.rng
        for _ in range(60):
            self.consume(("0", "0.003", "0.02"))
            world.run(rng.choice((0, 1, 3)))
            if rng.random() < 0.6:
                self.push()
                world.run(rng.choice((0, 1, 1, 5)))
            if rng.random() < 0.25:
                self.disturb()
        world.run(4000)
        for _ in range(10):
            self.consume(("0",))
            world.run(100)
        world.run(1500)
        self.check()

    def check(self):
        assert all(len(replies(client)) == count for client, count in self.pushers), "a push has no reply"
        left = {queue: self.world.ask(1, f"LRANGE {queue} 0 -1") for queue in QUEUES}
        answers = [reply for client in self.consumers for reply in replies(client)[1:] if reply is not None]
        errors = [reply for reply in answers if isinstance(reply, Exception)]
        popped = [reply[1] for reply in answers if reply not in errors]
        found = Counter(value if isinstance(value, str) else value[0] for value in popped + sum(left.values(), []))  # noqa: RUF017
        assert not found - Counter(self.pushed), "an element was popped twice"
        unknown = sum(str(error).startswith("UNKNOWN") for error in errors)
        assert len(self.pushed) - len(found) <= unknown, "an element is lost"
        for process in self.world.processes.values():
            for waiter in process.server.waiting.waiters():
                assert not any(left[key.decode()] for _, key in waiter.names()), "a consumer waits beside an element"


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", few_of(300, 3))
def test_each_element_is_popped_once(seed):
    Queues(seed).run()


class Bursts(Queues):
    """One push wakes many idle consumers, and a fault meets their tries."""

    def run(self):
        world, rng = self.world, self.rng
        for _ in range(12):
            self.consume(("0", "0", "0.06"))
            world.run(50)
            values = [f"job{len(self.pushed) + at}" for at in range(rng.randint(2, 4))]
            self.pushed += values
            self.pushers.append((world.send(rng.randint(1, 3), ["RPUSH", rng.choice(QUEUES), *values]), 1))
            world.run_until(world.clock.now + rng.randrange(12 * world.message_us))
            if rng.random() < 0.6:
                self.disturb()
        world.run(4000)
        self.check()


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", few_of(300, 3))
def test_each_element_of_a_burst_is_popped_once(seed):
    Bursts(seed).run()


def lose_the_end_of_a_wait():
    """The leader has had the retry that ends a parked pop, but never hears that its client waits no more."""
    queues = Queues(0)
    world = queues.world
    world.node(3).node.inbox.receivers[ForgetWaiter] = lambda sender, message: None
    queues.consumers[0].say([b"BLPOP", b"a", b"0"])
    world.run(20)
    world.send(1, f"CLIENT UNBLOCK {queues.consumers[0].session.id}")
    world.until(lambda: len(replies(queues.consumers[0])) == 2)
    queues.pushed.append("job")
    world.ask(3, "RPUSH a job")
    world.run(100)
    queues.check()


def run_with_faults():
    """Seed 2 comes first only to save time."""
    for seed in (*range(2, SEEDS_MAX), 0, 1):
        Queues(seed).run()


def test_a_pop_that_was_recalled_gets_nothing():
    lose_the_end_of_a_wait()


MUTATIONS = {
    "forget-served-waiter": (InPlace, "add_answer", lambda *arguments: None, run_with_faults),
    "serve-recalled-waiter": (AskedLast, "is_last", lambda *arguments: True, lose_the_end_of_a_wait),
}


@pytest.mark.parametrize("name", MUTATIONS)
@pytest.mark.long
def test_a_broken_rule_is_noticed(name, monkeypatch):
    *mutation, story = MUTATIONS[name]
    monkeypatch.setattr(*mutation)
    with pytest.raises(AssertionError, match="an element is lost"):
        story()
