"""Scripts of `readers` on long values. One client writes, and a read has to equal the model at one of its moments."""

from typing import Any
from unittest.mock import patch

from makoredis.data.config import DataConfig
from tests.sim.cluster.sockets import PeerSocket
from tests.sim.cluster.walks import Script
from tests.sim.cluster.world import Client, Words, replies
from tests.swarm.contents import short
from tests.swarm.replies import agrees, new_reader
from tests.swarm.twins import Copy

FILLS = (
    "RPUSH {a}list NEW",
    "RPUSH {b}list NEW",
    "XADD {a}stream ID f NEW",
    "HSET {b}hash NEW 1",
    "ZADD {a}zset AT NEW",
)
WRITES = (
    *FILLS,
    "LPUSH|RPUSH LIST NEW NEW",
    "LPOP|RPOP LIST 1|2|5",
    "LSET LIST AT NEW",
    "LINSERT LIST BEFORE|AFTER OLD NEW",
    "LREM LIST 0|1|-1 OLD",
    "LTRIM LIST 0|1|4 -1|-2",
    "LMOVE LIST LIST LEFT|RIGHT LEFT|RIGHT",
    "XDEL {a}stream AT AT",
    "XTRIM {a}stream MAXLEN 50|58",
    "HDEL {b}hash OLD OLD",
    "ZREM {a}zset OLD OLD",
    "ZINCRBY {a}zset 7 OLD",
)
READS = (
    "LRANGE LIST 0|0|AT -1|-1|-9",
    "LRANGE LIST 0|0|AT -1|-1|-9",
    "XRANGE {a}stream -|AT + COUNT 33|1000",
    "XREVRANGE {a}stream +|70 -|AT COUNT 33|1000",
    "HGETALL {b}hash",
    "ZRANGE {a}zset 0 -1 WITHSCORES",
)
OF_QUEUES = (
    "LMOVE {a}queue {b}other LEFT|RIGHT LEFT",
    "LMOVE {b}other {a}queue LEFT LEFT|RIGHT",
    "LMPOP 2 {b}none {a}queue LEFT|RIGHT COUNT 3",
    "XREAD COUNT 2 STREAMS {b}none {a}log 0 0",
    "XREADGROUP GROUP g c COUNT 2 STREAMS {b}log {a}log > >",
)
"""These commands need only the ends of a value, or the place of a group."""
LENGTH, QUEUE_LENGTH, QUEUE_ELEMENT_BYTES = 60, 300, 200


class LongValues:
    """A few values in two slots. One model has the writes that were answered, and another those that were sent."""

    def __init__(self, run: Any) -> None:
        self.run, self.rng, self.serial = run, run.rng, 0
        self.answered, self.sent = Copy(DataConfig()), Copy(DataConfig())
        self.open_reads: list[tuple[Words, list[Any]]] = []
        """Each has the replies that it may get."""

    def _words(self, line: str, length: int = 30) -> Words:
        def fill(word: str) -> str:
            self.serial += word == "NEW"
            blanks = {"NEW": f"{self.serial:0{length}}", "OLD": f"{rng.randint(0, self.serial):0{length}}"}
            blanks |= {"AT": str(rng.randrange(LENGTH // 2)), "LIST": rng.choice(("{a}list", "{b}list"))}
            return blanks.get(word, word)

        rng = self.rng
        words = [fill(rng.choice(word.split("|"))).encode() for word in line.split()]
        return [*words[:2], b"%d" % self.serial, *words[3:]] if words[0] == b"XADD" else words

    def fill(self) -> Script:
        commands = [self._words(line) for line in FILLS for _ in range(LENGTH)]
        for words in commands:
            self.sent.call(words)
            self.answered.call(words)
        yield commands

    def write(self) -> Script:
        while self.run.is_on:
            expected = self.sent.call(words := self._words(self.rng.choice(WRITES)))
            for read, allowed in self.open_reads:
                allowed.append(self.sent.call(read))
            reply = yield from self.run.ask(words)
            assert agrees("", expected, reply), f"a reply is wrong: {short(words)}: {short(reply)}, not {expected}"
            self.answered.call(words)

    def read(self) -> Script:
        while self.run.is_on:
            words = self._words(self.rng.choice(READS))
            self.open_reads.append(read := (words, [self.answered.call(words), self.sent.call(words)]))
            reply = yield from self.run.ask(words)
            self.open_reads = [each for each in self.open_reads if each is not read]
            is_right = any(agrees(words[0].decode(), each, reply) for each in read[1])
            assert is_right, f"a long reply is of no moment: {words}: {len(reply)} elements, {short(reply)}"

    def check_excerpts(self) -> None:
        """Sends commands over two shards on values that are too large to be copied. None may send most of a value."""
        world, sent_bytes, send = self.run.world, [0], PeerSocket.send

        def count(socket: PeerSocket, data: bytes) -> int:
            sent_bytes[0] += (taken := send(socket, data))
            return taken

        def ask(process: Any, commands: list[Words]) -> None:
            client, reader = Client(process, commands), new_reader()
            world.until(lambda: len(replies(client)) == len(commands))
            reader.feed(client.replies)
            for words in commands:
                reply, expected = reader.gets(), self.sent.call(words)
                assert reply == expected, f"a reply is wrong: {short(words)}: {short(reply)}, not {short(expected)}"

        lines = ["RPUSH {a}queue NEW"] * QUEUE_LENGTH + ["XADD {a}log ID f NEW"] * QUEUE_LENGTH
        lines += [
            f"XGROUP CREATE {{a}}log g {self.serial + QUEUE_LENGTH * 3 // 2}",
            "XGROUP CREATE {b}log g 0 MKSTREAM",
        ]
        ask(world.node(1), [self._words(line, QUEUE_ELEMENT_BYTES) for line in lines])
        shard = world.node(1).node.shards.slots.shard_of(b"a")
        for _ in range(2):  # checkpoints make the pages
            world.ask(world.leader(shard).id, "SAVE")
            world.run(1000)
        for line in OF_QUEUES * 2:
            process, sent_bytes[0] = world.stranger(shard), 0
            with patch.object(PeerSocket, "send", count):
                ask(process, [self._words(line)])
            is_little = sent_bytes[0] < QUEUE_LENGTH * QUEUE_ELEMENT_BYTES * 2 // 3
            assert is_little, f"a command on the end of a value sends most of it: {sent_bytes[0]} bytes for {line}"
