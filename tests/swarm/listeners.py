"""A subscriber and a caching client at each node. While its connection is open, neither may miss anything."""

from contextlib import suppress
from itertools import count

from tests.swarm.connection import Connection, Unavailable, ask


class Listener:
    def __init__(self, node, rng):
        self.connection, self.heard, self.is_cached, self.value = Connection(node), [], False, None
        self._behind = rng.choice(([], ["INCR fills"]))  # the reply to a write is kept for a retry
        self.connection.send(["HELLO 3", rng.choice(("SUBSCRIBE news", "PSUBSCRIBE new?"))])
        replies = [self.connection.receive() for _ in range(2)]
        if not isinstance(replies[-1], list) or self._ask("CLIENT TRACKING ON") != b"OK":
            raise Unavailable("the subscription is refused")

    def catch_up(self):
        """Takes the messages that have come, and fills the cache if it is empty."""
        self._ask("PING")
        if not self.is_cached:
            self.is_cached = True
            self.value = self._ask("GET cached", *self._behind)
            self.is_cached &= isinstance(self.value, bytes)

    def _ask(self, *requests):
        """Returns the first reply."""
        self.connection.send(requests)
        first, *_ = [self._receive() for _ in requests]
        return first

    def _receive(self):
        while isinstance(reply := self.connection.receive(), list):
            if reply[0] == b"invalidate":
                self.is_cached = False
            else:
                self.heard.append(int(reply[-1]))
        return reply


def listen(run, rng):
    """Publishes and writes during one storm, and checks the listeners at the rest behind it."""
    listeners, acknowledged = [], []
    for node in run.nodes():
        with suppress(Unavailable):
            listeners.append(Listener(node, rng))
    for number in count():
        if not listeners or not run.load.pause(rng, 0.3):
            break
        run.driver.sleep(rng.uniform(0.001, 0.02))
        with suppress(Unavailable):
            ask(run.any_node(rng), "MULTI", f"SET cached {number}", f"PUBLISH news {number}", "EXEC")
            acknowledged.append(number)
            rng.choice(listeners).catch_up()

    def is_complete(listener):
        latest = ask(run.any_node(rng), "GET cached")
        try:
            listener.catch_up()
        except Unavailable:
            pass
        heard = [each for each in listener.heard if each in acknowledged]
        assert len({*listener.heard}) == len(listener.heard), f"a message came twice: {listener.heard}"
        assert heard == acknowledged[: len(heard)], f"messages are missing or out of order: {heard} of {acknowledged}"
        return listener.connection.socket is None or (heard == acknowledged and listener.value == latest)

    def check():
        for each in listeners:
            run.insist(lambda each=each: is_complete(each), f"a listener hears everything: at {each.connection}")
            each.connection.close()

    run.at_rest.append(check)
