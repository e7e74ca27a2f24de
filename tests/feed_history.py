"""Publishers, subscribers and caching clients without sockets, and the checker of what they heard.

The rule: a subscriber gets every message and notification that was published after it subscribed, once, in order, and
none from before; a caching client gets every invalidation. A connection that is closed may lack the end, and no more.

Each publication has a name of its own, which is its message and the key that it writes. So the final state says which
unacknowledged ones took effect, and a key that a cache holds as missing shows a lost invalidation.
"""

from collections import Counter, deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from random import Random
from typing import Any

from resp.decode import ReplyParser
from resp.replies import Error, Push

Requests = list[list[bytes]]
CHANNEL = b"feed"
KEYSPACE = b"__keyspace@0__:"
NOTIFY = [b"CONFIG", b"SET", b"notify-keyspace-events", b"K$"]
SET_AND_PUBLISH = b"redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', ARGV[1], KEYS[1])"


@dataclass
class Publication:
    name: bytes
    publisher: int
    publishes: bool
    writes: bool
    began: float
    acknowledged: float | None = None


class History:
    """Everything that was published and heard in one run."""

    def __init__(self, now: Callable[[], float], *, may_relay: bool = True) -> None:
        """
        Args:
            may_relay: whether transactions publish. With several shards a lost node closes subscribers then.
        """
        self.now = now
        self.may_relay = may_relay
        self.publications: dict[bytes, Publication] = {}
        self.publishers: list[Publisher] = []
        self.subscribers: list[Subscriber] = []
        self.caches: list[Cache] = []

    def written_keys(self) -> list[bytes]:
        """Those that may have been written."""
        return [each.name for each in self.publications.values() if each.writes]

    def problems(self, written: Collection[bytes]) -> list[str]:
        """What violates the rule, once nothing is under way any more."""
        found = [problem for subscriber in self.subscribers for problem in subscriber.problems(written)]
        for cache in self.caches:
            stale = sorted(key for key in cache.missing if key in written)
            found += [f"an open connection was not told that {stale[:3]} changed"] if stale and cache.is_open else []
        return found

    def counts(self) -> dict[str, int]:
        """How much there was to be checked."""
        return {
            "messages": sum(len(each.heard) for each in self.subscribers if not each.of_keys),
            "notifications": sum(len(each.heard) for each in self.subscribers if each.of_keys),
            "invalidations": sum(each.invalidations for each in self.caches),
        }


class Peer:
    """One connection. Its driver sends `first_requests`, then `next_requests` now and then, and calls `receive`."""

    def __init__(self, history: History, rng: Random) -> None:
        self.history = history
        self.rng = rng
        self.is_open = True
        self.is_refused = False
        """Whether the node was still loading its data: the driver has to connect again."""
        self._parser = ReplyParser()

    def first_requests(self) -> Requests:
        return []

    def next_requests(self) -> Requests:
        return []

    def receive(self, data: bytes) -> None:
        for reply in self._parser.parse(data):
            self.is_refused |= isinstance(reply, Error) and reply.text.startswith(b"LOADING")
            if not self.is_refused:
                self.take(reply)

    def take(self, reply: Any) -> None:
        raise NotImplementedError


class Publisher(Peer):
    """Publishes one thing at a time, in all the ways that there are."""

    def __init__(self, history: History, rng: Random) -> None:
        super().__init__(history, rng)
        self.count = self.unanswered = 0
        self.has_failed = False
        history.publishers.append(self)
        self.number = history.publishers.index(self)

    def name(self, count: int) -> bytes:
        return b"feed:%d:%d" % (self.number, count)

    def next_requests(self) -> Requests:
        if self.unanswered:
            return []
        self.count += 1
        name, publish = self.name(self.count), [b"PUBLISH", CHANNEL, self.name(self.count)]
        publishes, writes, requests = self.rng.choice(
            [
                (True, True, [[b"MULTI"], [b"SET", name, b"1"], publish, [b"EXEC"]]),
                (True, True, [[b"EVAL", SET_AND_PUBLISH, b"1", name, CHANNEL]]),
                (True, False, [publish]),
                (True, False, [[b"MULTI"], [b"INCR", b"other:count"], [b"EXEC"], publish]),
                (False, True, [[b"SET", name, b"1"]]),
                (False, True, [[b"MSET", b"other:%d" % self.rng.randrange(9), b"1", name, b"1"]]),
            ][0 if self.history.may_relay else 2 :]
        )
        self.history.publications[name] = Publication(name, self.number, publishes, writes, self.history.now())
        self.unanswered, self.has_failed = len(requests), False
        return requests

    def take(self, reply: Any) -> None:
        self.unanswered -= 1
        self.has_failed |= isinstance(reply, Error)
        if not self.unanswered and not self.has_failed:
            self.history.publications[self.name(self.count)].acknowledged = self.history.now()


class Subscriber(Peer):
    """Listens to the messages, or to the keyspace notifications."""

    def __init__(self, history: History, rng: Random, *, of_keys: bool = False) -> None:
        super().__init__(history, rng)
        self.of_keys = of_keys
        self.asked = history.now()
        self.confirmed: float | None = None
        self.heard: list[bytes] = []
        history.subscribers.append(self)

    def first_requests(self) -> Requests:
        if self.of_keys:
            return [NOTIFY, [b"PSUBSCRIBE", KEYSPACE + b"feed:*"]]
        subscribe = [b"SUBSCRIBE", CHANNEL]
        return self.rng.choice([[subscribe], [[b"PSUBSCRIBE", b"fee?"]], [[b"SUBSCRIBE", b"else"], subscribe]])

    def take(self, reply: Any) -> None:
        if not isinstance(reply, list):
            return
        if reply[0] in (b"subscribe", b"psubscribe"):
            self.confirmed = None if reply[1] == b"else" else self.history.now()
        else:
            self.heard.append(reply[-2].removeprefix(KEYSPACE) if self.of_keys else reply[-1])

    def problems(self, written: Collection[bytes]) -> list[str]:
        what = "notification" if self.of_keys else "message"
        publications = self.history.publications
        found = [f"the {what} {name!r} came {count} times" for name, count in Counter(self.heard).items() if count > 1]
        latest: dict[int, Publication] = {}
        for each in map(publications.__getitem__, self.heard):
            if each.acknowledged is not None and each.acknowledged < self.asked:
                found.append(f"the {what} {each.name!r} is from before the subscription")
            if each.writes and each.name not in written:
                found.append(f"the {what} {each.name!r} is of a transaction without effect")
            before = latest.get(each.publisher, each)
            if _precedes(each, before):
                found.append(f"the {what} {each.name!r} came after {before.name!r}")
            latest[each.publisher] = max(before, each, key=lambda one: one.began)
        heard = set(self.heard)
        for each in publications.values():
            if not (each.writes if self.of_keys else each.publishes) or each.name in heard:
                continue
            is_due = self.confirmed is not None and each.began > self.confirmed
            has_happened = each.acknowledged is not None or each.name in written
            if is_due and has_happened and (self.is_open or _precedes(each, latest.get(each.publisher, each))):
                found.append(f"the {what} {each.name!r} is missing")
        return found


def _precedes(first: Publication, second: Publication) -> bool:
    """Of two by the same publisher."""
    return first is not second and first.acknowledged is not None and first.acknowledged <= second.began


class Cache(Peer):
    """Reads keys that are about to be written, and remembers that they are missing until it is told otherwise."""

    def __init__(self, history: History, rng: Random) -> None:
        super().__init__(history, rng)
        self.missing: set[bytes] = set()
        self.invalidations = 0
        self._asked: deque[bytes | None] = deque([None, None])
        history.caches.append(self)

    def first_requests(self) -> Requests:
        mode = self.rng.choice([[], [], [b"BCAST", b"PREFIX", b"feed:"]])
        return [[b"HELLO", b"3"], [b"CLIENT", b"TRACKING", b"ON", *mode]]

    def next_requests(self) -> Requests:
        publishers = [each for each in self.history.publishers if each.is_open]
        if self._asked or not publishers:
            return []
        publisher = self.rng.choice(publishers)
        self._asked.append(publisher.name(publisher.count + self.rng.randint(0, 3)))
        return [[b"GET", self._asked[0]]]

    def take(self, reply: Any) -> None:
        if isinstance(reply, Push):
            self.invalidations += 1
            keys = reply.items[1]
            self.missing = set() if keys is None else self.missing - set(keys)
        elif (key := self._asked.popleft()) is not None and reply is None:
            self.missing.add(key)
