"""Three whole nodes, of which a story shows the first one's group commits. It leads `b`, the others `c` and `a`."""

from makoredis.txn.messages import KeyLock
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import Client, requests


class Story:
    def __init__(self) -> None:
        self.world, self.clients, self.names, self.lines = SpreadWorld(), {}, {}, []
        for process in self.world.up():
            process.turn_us, process.disk_us = (50, 50), (1000, 1000)
        scheduler = self.world.node(1).server.scheduler
        prepare, finished = scheduler._prepare, scheduler.finished

        def note_begin(group, replaces):
            way = ("fetches" if group.is_fetched else "at the shards") + ("" if group.is_shared else ", alone")
            self.lines.append(f"    [{self._of(group)}] begins, {way}")
            prepare(group, replaces)

        def note_end(group, result):
            self.lines.append(f"    [{self._of(group)}] is {result.verdict.name}")
            finished(group, result)

        scheduler._prepare, scheduler.finished = note_begin, note_end

    def run(self, command):
        verb, _, rest = command.partition(" ")
        getattr(self, f"_{verb}")(rest)
        lines, self.lines = self.lines, []
        return lines

    def _of(self, group):
        return " ".join(self.names[member.session.id] for member in group.members)

    def _send(self, text):
        """Clients with commas between them, and what each of them sends."""
        names, _, commands = text.partition(" ")
        for name in names.split(","):
            if name not in self.clients:
                self.clients[name] = Client(self.world.node(1))
                self.names[self.clients[name].session.id] = name
                self.clients[name].session.used_shards.note({1: [], 2: [], 3: []})  # so it joins mixed rounds
            self.clients[name].replies = b""
            self.clients[name].say(*requests(commands))

    def _answer(self, name):
        """Until a client has its reply."""
        self.world.until(lambda: self.clients[name].replies)

    def _run(self, microseconds):
        self.world.run_until(self.world.clock.now + int(microseconds))

    def _lock(self, key):
        """As a long script of another node would."""
        assert self.world.participant(3).locks.try_lock(key, [KeyLock(0, key.encode(), True)])

    def _unlock(self, key):
        self.world.node(3).deliver(
            lambda: (self.world.node(3).group(3).announce(), self.world.participant(3).unlock(key))
        )

    def _pause(self, node):
        self.world.node(int(node)).pause()
