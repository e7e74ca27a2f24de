"""Publishers, subscribers and caching clients that come and go. `tests.feed_history` judges what they have heard."""

from functools import partial
from random import Random
from typing import Any

from tests.feed_history import NOTIFY, Cache, History, Peer, Publisher, Subscriber
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.contents import Contents


class Subscribers:
    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng, self.history, self.is_over = run, rng, History(run.driver.now), False
        self.kinds = [Publisher, Publisher, Subscriber, Cache]
        if run.plan["notify-keyspace-events"] and not run.plan.has("config-set", "edit-file"):
            self.kinds.append(partial(Subscriber, of_keys=True))
        if keys := self._written():
            run.insist(lambda: ask(run.any_node(rng), [b"DEL", *keys], "PING"), "earlier publications are deleted")

    def _written(self) -> list[bytes]:
        return self.run.insist(lambda: [ask(self.run.any_node(self.rng), "KEYS feed:*")], "the keys are read")[0]

    def work(self) -> None:
        """Runs the clients. Each burst adds a subscriber, perhaps at a node that lags."""
        run = self.run
        run.load.on_burst.append(lambda: run.driver.spawn(self._connect, self.rng.choice(self.kinds[2::2]), 0.05))
        for task in [run.driver.spawn(self._speak, kind) for kind in self.kinds * 2]:
            task.get()
        publishers = self.history.publishers
        run.insist(lambda: not any(each.is_open and each.unanswered for each in publishers), "a publication ends")

    def _speak(self, kind: Any) -> None:
        peer, connection = self._connect(kind, 0)
        while self.run.load.pause(self.rng, 0.1):
            self.run.driver.sleep(self.rng.uniform(0.001, 0.02))
            if peer.is_open:
                connection.send(peer.next_requests())
            else:
                peer, connection = self._connect(kind, 0.05)

    def _connect(self, kind: Any, seconds: float) -> tuple[Peer, Connection]:
        self.run.driver.sleep(seconds * self.rng.random())
        node = self.run.any_node(self.rng)
        if kind in self.kinds[4:] and "lone-notifier" in self.run.plan:
            notifiers = [each for each in self.run.nodes() if each.plan["notify-keyspace-events"]]
            node, kind = (notifiers[0], kind) if notifiers else (node, Subscriber)
        connection = Connection(node)
        try:
            connection.ask("PING")
        except Unavailable:
            connection.close()
        peer = kind(self.history, self.rng)
        connection.send([each for each in peer.first_requests() if each is not NOTIFY])
        self.run.driver.spawn(self._listen, peer, connection)
        return peer, connection

    def _listen(self, peer: Peer, connection: Connection) -> None:
        while connection.socket is not None and not (self.is_over or peer.is_refused):
            try:
                connection.socket.settimeout(0.5)
                if not (data := connection.socket.recv(1 << 16)) or (isinstance(peer, Cache) and b"-CLUSTERD" in data):
                    break
                peer.receive(data)
            except TimeoutError:
                continue
            except OSError:
                break
        peer.is_open = False
        connection.close()
        if not self.is_over:
            self.run.excuses.require("lost connection", connection.opened, f"a listener at {connection}")

    def settle(self, contents: Contents) -> None:
        written = {*self._written()}
        self.run.wait(lambda: not self.history.problems(written), 15, 0.5)
        assert not (problems := self.history.problems(written)), f"a listener has heard wrong: {problems[:3]}"
        self.run.succeeded.update(self.history.counts())
        self.is_over = True
