"""Generated scenes with blocked clients on three simulated nodes, against redis-server.

Clients block one after the other, on keys of any shards. Then one client pushes and looks at the keys, in a pipeline or
command by command. Everybody must get the replies that Redis gives.
"""

import socket
from random import Random

import hiredis
import pytest

from resp.encode import encode_command
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, Client, replies

KEYS = ["a", "b", "c", "{a}1", "{b}1", "{c}1"]
PUSH = "redis.call('incr', KEYS[2]) return redis.call('rpush', KEYS[1], ARGV[1])"


class Scene:
    """Redis serves all waiters of a key before those of the keys that these push to. In another shard the latter
    may be served sooner, so there a scene has either several elements per push, or chains of waiters."""

    def __init__(self, rng):
        self.rng, self.number = rng, 0
        keys = rng.sample(KEYS, 4)
        self.has_chains = rng.random() < 0.5
        self.is_one_shard = self.has_chains and rng.random() < 0.3
        keys = ["{a}" + key for key in keys] if self.is_one_shard else keys
        self.keys, self.awaited = keys, keys if self.has_chains else keys[:2]
        self.waiters = [self._waiter() for _ in range(rng.randint(1, 5))]
        self.steps = [self._push(), *(rng.choice((self._push, self._look))() for _ in range(rng.randint(1, 5)))]
        self.steps += [[["LRANGE", key, "0", "-1"]] for key in keys]
        self.is_pipeline = rng.random() < 0.7

    def commands(self):
        return [command for step in self.steps for command in step]

    def _waiter(self):
        rng = self.rng
        some = rng.sample(self.awaited, rng.randint(1, 2))
        target = rng.choice([key for key in self.keys[0 if self.has_chains else 2 :] if key != some[0]])
        move = ["BLMOVE", some[0], target, "LEFT", rng.choice(("LEFT", "RIGHT")), "0"]
        return rng.choice((move, move, ["BLPOP", *some, "0"], ["BLMPOP", "0", str(len(some)), *some, "RIGHT"]))

    def _push(self):
        rng, key = self.rng, self.rng.choice(self.awaited)
        count = 1 if self.has_chains and not self.is_one_shard else rng.randint(1, 3)
        elements = [f"e{self.number + at}" for at in range(count)]
        self.number += len(elements)
        push, other = ["RPUSH", key, *elements], "{%s}n" % rng.choice("abc")  # noqa: UP031
        block = [["MULTI"], push, ["INCR", other], ["EXEC"]]
        return rng.choice(([push], [push], block, [["EVAL", PUSH, "2", key, other, elements[0]]]))

    def _look(self):
        return [[self.rng.choice(("LPOP", "LLEN", "DEL")), self.rng.choice(self.keys)]]


def words(command):
    return [word.encode() for word in command]


class RedisClient:
    def __init__(self, path):
        self.socket, self.reader = socket.socket(socket.AF_UNIX), hiredis.Reader(encoding="latin-1")
        self.socket.connect(str(path))

    def send(self, command):
        self.socket.sendall(encode_command(words(command)))

    def read(self):
        while (reply := self.reader.gets()) is False:
            self.reader.feed(self.socket.recv(65536))
        return reply

    def ask(self, *command):
        self.send(command)
        return self.read()


def in_redis(path, scene):
    """The pusher's replies, and each waiter's or None."""
    pusher, waiters, ids = RedisClient(path), [], []
    pusher.ask("FLUSHALL")
    for command in scene.waiters:
        waiters.append(RedisClient(path))
        ids.append(str(waiters[-1].ask("CLIENT", "ID")))
        waiters[-1].send(command)
        while " flags=b" not in pusher.ask("CLIENT", "LIST", "ID", ids[-1]):
            continue
    pushed = [pusher.ask(*command) for command in scene.commands()]
    for id in ids:
        pusher.ask("CLIENT", "UNBLOCK", id)
    found = pushed, [waiter.read() for waiter in waiters]
    pusher.ask("FLUSHALL")
    for client in (pusher, *waiters):
        client.socket.close()
    return found


def in_makoredis(world, scene):
    rng, waiters = scene.rng, []
    world.slow = {(one, other): rng.choice((0, 0, 3 * MS, 10 * MS)) for one in world.members for other in world.members}
    world.ask(1, "FLUSHALL")
    for command in scene.waiters:
        waiters.append(world.send(rng.randint(1, 3), command))
        world.run(120)
    pusher, commands = Client(world.node(rng.randint(1, 3))), scene.commands()
    for sent in [commands] if scene.is_pipeline else [[command] for command in commands]:
        due = len(replies(pusher)) + len(sent)
        pusher.say(*map(words, sent))
        world.until(lambda: len(replies(pusher)) == due)  # noqa: B023
    world.run(120)
    found = replies(pusher), [next(iter(replies(waiter)), None) for waiter in waiters]
    for client in (pusher, *waiters):
        client.close()
    world.run(50)
    return found


class TwoPushes(Scene):
    """Each block pushes to two keys of one shard, and writes to another shard. Keys are named in one order,
    because Redis 7.0 pops from the key that became ready, and 7.2 from the first with an element."""

    def __init__(self, rng):
        super().__init__(rng)
        self.keys = keys = ["{c}x", "{c}y", "{c}z"]
        self.waiters = [["BLPOP", *sorted(rng.sample(keys, rng.randint(1, 2))), "0"] for _ in range(rng.randint(3, 6))]
        pushes = [[["RPUSH", key, f"{key}{number}"] for key in sorted(rng.sample(keys, 2))] for number in range(2)]
        self.steps = [[["MULTI"], *each, ["INCR", "a"], ["EXEC"]] for each in pushes]
        self.steps += [[["LRANGE", key, "0", "-1"]] for key in keys]


def compare(path, seeds, kind=Scene):
    scenes = [kind(Random(seed)) for seed in seeds]
    expected = [in_redis(path, scene) for scene in scenes]  # before the simulation replaces the system
    world = SpreadWorld()
    for seed, scene, wanted in zip(seeds, scenes, expected):
        assert in_makoredis(world, scene) == wanted, f"seed {seed}: {scene.waiters} {scene.commands()}"


@pytest.mark.redis
@pytest.mark.parametrize("first", [0, *(pytest.param(first, marks=pytest.mark.release) for first in (15, 30))])
def test_blocked_clients_are_served_as_in_redis(redis_server, first):
    compare(redis_server, range(first, first + 15))


@pytest.mark.redis
def test_waiters_keep_their_order_behind_a_block_with_several_pushes(redis_server):
    compare(redis_server, range(12), TwoPushes)


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("first", range(100, 600, 25))
def test_many_scenes(redis_server, first):
    compare(redis_server, range(first, first + 25))
