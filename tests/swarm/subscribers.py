"""Publishers, subscribers and caching clients that come and go. `tests.feed_history` judges what they have heard."""

from functools import partial
from math import inf
from random import Random
from typing import Any

from tests.feed_history import NOTIFY, Cache, History, Peer, Publication, Publisher, Subscriber
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.contents import Contents


def _is_owed(peer: Peer, sent: Publication) -> bool:
    """Returns whether a client still has to hear of a publication."""
    if isinstance(peer, Subscriber):
        is_due = (sent.writes if peer.of_keys else sent.publishes) and (peer.confirmed or inf) < sent.began
        return peer.is_open and is_due and sent.name not in peer.heard
    return peer.is_open and isinstance(peer, Cache) and sent.writes and sent.name in peer.missing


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
                connection.send(requests := peer.next_requests())
                if requests and isinstance(peer, Publisher) and self.run.driver.deadlines:
                    self._expect_publication(peer)
            else:
                peer, connection = self._connect(kind, 0.05)

    def _expect_publication(self, peer: Publisher) -> None:
        """Expects a publication to be answered, and then to reach each client that listens for it."""
        deadlines, number = self.run.driver.deadlines, peer.count
        sent = self.history.publications[peer.name(number)]

        def is_answered() -> bool:
            for each in [*self.history.subscribers, *self.history.caches] if sent.acknowledged else ():
                if _is_owed(each, sent):
                    deadlines.expect(f"{sent} at a listener", lambda each=each: not _is_owed(each, sent))
            return not (peer.is_open and peer.unanswered and peer.count == number)

        deadlines.expect(f"the reply to {sent}", is_answered)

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
        if isinstance(peer, Subscriber) and self.run.driver.deadlines:
            self.run.driver.deadlines.expect("a subscription", lambda: peer.confirmed or not peer.is_open)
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
