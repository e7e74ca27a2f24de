"""Counts the keys of a database in which clients only rename and change them, so DBSIZE always has one right result.

The other clients see DBSIZE only while they are alone. These count at leaders and in snapshots while slots move.
"""

from contextlib import closing
from random import Random
from typing import Any

from makoredis.data.slots import slot_of
from tests.swarm.clients import STALE_SECONDS
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.contents import Contents
from tests.swarm.replies import Error

COUNT, COUNTS_PER_MOVE = 24, 30
LARGE = b"census0a"
"""With the row `busy-key`, this is a long list that changes shards in steps. Its staged copy must not be counted."""
NAMES = [f"census{number}{side}".encode() for side in "ab" for number in range(COUNT)]
FILL = b"""#!lua flags=allow-oom
redis.call('DEL', unpack(KEYS))
for at = 1, #KEYS / 2 do redis.call('SET', KEYS[at], 1) end
if ARGV[1] then
  redis.call('DEL', ARGV[1])
  for at = 1, 60 do redis.call('RPUSH', ARGV[1], string.rep('e', 40)) end
end
return 1
"""


class Census:
    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng = run, rng
        self.db = min({2, 3} - {*run.clients.all[0].commands.databases})
        self.has_replicas = "nodes" in run.plan and len(run.nodes()) > 1
        self.counts = [["DBSIZE"]] + [["READONLY", "DBSIZE"]] * self.has_replicas
        words = [b"EVAL", FILL, b"%d" % len(NAMES), *NAMES, *[LARGE] * ("busy-key" in run.plan)]
        run.insist(lambda: ask(run.any_node(rng), f"SELECT {self.db}", words), "the keys of the census are written")
        self.filled_at = run.driver.now()
        for node in run.nodes() if self.has_replicas else ():
            run.insist(lambda node=node: ask(node, f"SELECT {self.db}", "READONLY", "DBSIZE") == COUNT, "they spread")
        self.began = run.driver.now()

    def work(self) -> None:
        movers = [self.run.driver.spawn(self.move_large_key)] if "busy-key" in self.run.plan else []
        self.run.load.employ(lambda: self._act, 3, self.rng, 0.5)
        for task in movers:
            task.get()

    def move_large_key(self) -> None:
        """Moves the long list while no other large key moves, and counts at short intervals meanwhile."""
        run, rng, slot = self.run, self.rng, slot_of(LARGE)
        shards = [each["id"] for each in run.ctl(rng, "status").json().get("shards", ())]
        for shard in rng.sample(shards, min(2, len(shards))):
            if not run.wait(lambda: not run.has_busy_key, 20) or run.driver.is_over_budget():
                break
            with run.excuses.playing("busy-key"):
                tool = run.driver.spawn(run.ctl, rng, "reshard", slot, slot, shard)
                for _ in range(COUNTS_PER_MOVE):
                    if not tool.dead:
                        self._send(rng.choice(self.counts))
                        run.driver.sleep(rng.uniform(0, 0.03))
                tool.get()

    def _act(self, is_last: bool) -> None:
        if not is_last:
            old, new = self.rng.sample(NAMES[self.rng.randrange(1, COUNT) :: COUNT], 2)
            self._send(self.rng.choice([*self.counts, [[b"RENAME", old, new]], [[b"SET", old, b"2", b"XX"]]]))

    def _send(self, words: list[Any]) -> None:
        run, rng, sent = self.run, self.rng, self.run.driver.now()
        with closing(Connection(run.any_node(rng))) as connection:
            try:
                connection.select(self.db)
                connection.send(words)
                replies = [connection.receive() for _ in words]
            except Unavailable:
                run.driver.sleep(0.03)
                return
        if words in self.counts and not any(run.excuses.is_refusal(each, sent, connection) for each in replies):
            assert not isinstance(replies[-1], Error), f"DBSIZE has failed: {replies}"
            is_right = replies[-1] == COUNT or (replies[-1] == 0 and self._may_be_older(words, sent, connection))
            assert is_right, f"DBSIZE is wrong: {replies} at {connection}"
            run.succeeded["counted snapshots" if "READONLY" in words else "counted leaders"] += 1

    def _may_be_older(self, words: list[Any], sent: float, connection: Connection) -> bool:
        """A node that has started again may show a snapshot from before the keys were written."""
        is_recent = "READONLY" in words and sent < self.filled_at + STALE_SECONDS
        return is_recent and self.run.excuses.grant("snapshot from before a restart", self.began, connection)

    def settle(self, contents: Contents) -> None:
        """Every reply has been checked at once."""
