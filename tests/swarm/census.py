"""Counts the keys of a database in which clients only rename and change them, so DBSIZE always has one right result.

The other clients see DBSIZE only while they are alone. These count at leaders and in snapshots while slots move.
"""

from contextlib import closing
from random import Random
from typing import Any

from tests.swarm.clients import STALE_SECONDS
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.contents import Contents
from tests.swarm.replies import Error

COUNT = 24
NAMES = [f"census{number}{side}".encode() for side in "ab" for number in range(COUNT)]
FILL = b"""#!lua flags=allow-oom
redis.call('DEL', unpack(KEYS))
for at = 1, #KEYS / 2 do redis.call('SET', KEYS[at], 1) end
return 1
"""


class Census:
    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng = run, rng
        self.db = min({2, 3} - {*run.clients.all[0].commands.databases})
        self.has_replicas = "nodes" in run.plan and len(run.nodes()) > 1
        words = [b"EVAL", FILL, b"%d" % len(NAMES), *NAMES]
        run.insist(lambda: ask(run.any_node(rng), f"SELECT {self.db}", words), "the keys of the census are written")
        self.filled_at = run.driver.now()
        for node in run.nodes() if self.has_replicas else ():
            run.insist(lambda node=node: ask(node, f"SELECT {self.db}", "READONLY", "DBSIZE") == COUNT, "they spread")
        self.began = run.driver.now()

    def work(self) -> None:
        self.run.load.employ(lambda: self._act, 3, self.rng, 0.5)

    def _act(self, is_last: bool) -> None:
        if is_last:
            return
        run, rng, sent = self.run, self.rng, self.run.driver.now()
        old, new = rng.sample(NAMES[rng.randrange(COUNT) :: COUNT], 2)
        counts = [["DBSIZE"]] + [["READONLY", "DBSIZE"]] * self.has_replicas
        words = rng.choice([*counts, [[b"RENAME", old, new]], [[b"SET", old, b"2", b"XX"]]])
        with closing(Connection(run.any_node(rng))) as connection:
            try:
                connection.select(self.db)
                connection.send(words)
                replies = [connection.receive() for _ in words]
            except Unavailable:
                run.driver.sleep(0.03)
                return
        if words in counts and not any(run.excuses.is_refusal(each, sent, connection) for each in replies):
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
