"""Random requests for keys that nobody else uses. What they are answered depends on nothing else, and on no clock."""

from collections.abc import Callable
from random import Random

Words = list[bytes]

COUNT_UNNAMED = b"""
local n = redis.call('INCR', ARGV[1])
if n % 2 == 0 then redis.call('SET', ARGV[2], n) end
return n
"""
"""Touches keys that it does not name, and which ones depends on what it finds."""
FOLLOW = b"return {redis.call('GET', KEYS[1]), redis.call('EXISTS', redis.call('GET', KEYS[1]) or KEYS[1])}"
"""Reads the name of a key from another one."""
LONG_AGO, FAR_AWAY = b"1", b"4000000000000"
"""Unix milliseconds."""
WAITING = {
    b"BLPOP", b"BRPOP", b"BLMOVE", b"BRPOPLPUSH", b"BLMPOP", b"BZPOPMIN", b"BZPOPMAX", b"BZMPOP",
    b"XREAD", b"XREADGROUP",
}  # fmt: skip
"""Commands that may."""
FOOD = {
    b"w:": (b"RPUSH", b"x"),
    b"v:": (b"ZADD", b"1", b"x"),
    b"u:": (b"XADD", b"1-1", b"f", b"x"),
}
"""What is pushed to keys that somebody waits for, by how these begin."""
CLOCKS_DIFFER_MS = 250
FOR_EACH_KIND = 4
BATCHES = [1, 1, 1, 2, 3, 5, 12]


def food_for(request: Words) -> Words:
    """What another client has to push, as this one waits for it; nothing: it waits for nobody."""
    if request[0] in WAITING:
        for word in request[1:]:
            if word[:2] in FOOD:
                name, *rest = FOOD[word[:2]]
                return [name, word, *rest]
    return []


class OwnRequests:
    """What one client asks for."""

    def __init__(self, name: bytes, rng: Random, now_ms: Callable[[], int]) -> None:
        self.rng = rng
        self.now_ms = now_ms
        self.gone_at = 0
        """When a key that had a deadline is gone, whatever clock is asked."""
        self.waits = 0
        self.name = name
        self.keys = [b"%s:%s:%d" % (kind, name, at) for kind in (b"s", b"l", b"h", b"z") for at in range(FOR_EACH_KIND)]
        self.reads = (self._get, self._get_all, self._look)
        self.writes = (self._strings, self._strings, self._count, self._lists, self._lists, self._hashes, self._sorted)
        self.across = (self._set_all, self._set_all, self._move, self._rename, self._script, self._delete)

    def alike(self, moment: Random) -> list[Words]:
        """What other clients send at the same moment, too: equal commands are run together."""
        make: Callable[[], Words] = moment.choice(
            (
                lambda: [b"SET", self._key(b"s"), self._value()],
                lambda: [b"HSET", self._key(b"h"), b"f", self._value()],
                lambda: [b"LPOP", self._key(b"l")],
                self._get,
                self._get,
                self._count,
                self._get_all,
                self._set_all,
                lambda: self.rng.choice((*self.reads, *self.writes))(),
            )
        )
        return [make() for _ in range(moment.choice((1, 1, self.rng.choice(BATCHES))))]

    def some(self) -> list[Words]:
        """What is sent at once."""
        found: list[Words] = []
        for _ in range(self.rng.choice(BATCHES)):
            makers = self.rng.choice((self.reads, self.writes, self.writes, self.across))
            chance = self.rng.random()
            if chance < 0.08:
                found += self._transaction()
            elif chance < 0.16:
                found += self._session()
            else:
                found.append(self.rng.choice(makers)())
        return found

    def _key(self, kind: bytes) -> bytes:
        if self.rng.random() < 0.02:
            return self.rng.choice(self.keys)  # perhaps of another type
        return b"%s:%s:%d" % (kind, self.name, self.rng.randrange(FOR_EACH_KIND))

    def _value(self) -> bytes:
        return b"%d" % self.rng.randrange(10**6) * self.rng.choice((1, 1, 1, 30))

    # -- plain commands

    def _get(self) -> Words:
        return [b"GET", self._key(b"s")]

    def _get_all(self) -> Words:
        return [b"MGET", *self.rng.sample(self.keys, 5)]

    def _look(self) -> Words:
        key = self.rng.choice(self.keys)
        return self.rng.choice(
            (
                [b"LRANGE", self._key(b"l"), b"0", b"-1"],
                [b"HGETALL", self._key(b"h")],
                [b"ZRANGE", self._key(b"z"), b"0", b"-1", b"WITHSCORES"],
                [b"TYPE", key],
                [b"EXISTS", key, self.rng.choice(self.keys)],
                [b"PEXPIRETIME", key],
                [b"SORT", self._key(b"l"), b"BY", b"s:%s:*" % self.name, b"ALPHA", b"GET", b"#"],
            )
        )

    def _strings(self) -> Words:
        key, value = self._key(b"s"), self._value()
        return self.rng.choice(
            (
                [b"SET", key, value],
                [b"SET", key, value],
                [b"SET", key, self.rng.choice(self.keys)],
                [b"APPEND", key, b"+"],
                [b"GETDEL", key],
                [b"SETNX", key, value],
                [b"SET", key, value, b"GET"],
                [b"PEXPIREAT", self.rng.choice(self.keys), self.rng.choice((LONG_AGO, FAR_AWAY, FAR_AWAY))],
                [b"PERSIST", self.rng.choice(self.keys)],
            )
        )

    def _count(self) -> Words:
        return [b"INCR", self._key(b"s")]

    def _lists(self) -> Words:
        key = self._key(b"l")
        return self.rng.choice(([b"RPUSH", key, self._value()], [b"RPUSH", key, b"a", b"b"], [b"LPOP", key]))

    def _hashes(self) -> Words:
        field = b"f%d" % self.rng.randrange(3)
        return self.rng.choice(([b"HSET", self._key(b"h"), field, self._value()], [b"HDEL", self._key(b"h"), field]))

    def _sorted(self) -> Words:
        member = b"m%d" % self.rng.randrange(3)
        return self.rng.choice(([b"ZINCRBY", self._key(b"z"), b"1", member], [b"ZPOPMIN", self._key(b"z")]))

    # -- over several shards

    def _set_all(self) -> Words:
        keys = self.rng.sample(self.keys[:FOR_EACH_KIND], self.rng.randint(2, FOR_EACH_KIND))
        words = [word for key in keys for word in (key, self._value())]
        return [self.rng.choice((b"MSET", b"MSET", b"MSETNX")), *words]

    def _move(self) -> Words:
        return [b"LMOVE", self._key(b"l"), self._key(b"l"), b"LEFT", b"RIGHT"]

    def _rename(self) -> Words:
        kind = self.rng.choice((b"s", b"l", b"h", b"z"))
        return [self.rng.choice((b"RENAME", b"RENAMENX", b"COPY")), self._key(kind), self._key(kind)]

    def _script(self) -> Words:
        one, other = self._key(b"s"), self._key(b"s")
        return self.rng.choice(
            (
                [b"EVAL", COUNT_UNNAMED, b"0", one, other],
                [b"EVAL", FOLLOW, b"1", one],
                [b"EVAL", b"return redis.call('INCR', KEYS[1])", b"1", one],
            )
        )

    def _delete(self) -> Words:
        return [b"DEL", *self.rng.sample(self.keys, 3)]

    # -- sessions

    def _transaction(self) -> list[Words]:
        makers = (*self.reads, *self.writes, *self.across)
        inner = [self.rng.choice(makers)() for _ in range(self.rng.randint(1, 5))]
        before = [[b"WATCH", self.rng.choice(self.keys)]] if self.rng.random() < 0.4 else []
        if before and self.rng.random() < 0.3:
            before.append([b"SET", before[0][1], self._value()])  # by itself, so EXEC fails
        return [*before, [b"MULTI"], *inner, [self.rng.choice((b"EXEC", b"EXEC", b"EXEC", b"DISCARD"))]]

    def _session(self) -> list[Words]:
        """What is about the session, and is undone again, as later requests are to find their keys."""
        choices: tuple[Callable[[], list[Words]], ...] = (
            lambda: [[b"PING"]],
            lambda: [[b"READONLY"], *(self.rng.choice(self.reads)() for _ in range(3))],
            lambda: [[b"READWRITE"]],
            lambda: [[b"SELECT", b"1"], self._strings(), self._get(), self._get_all(), [b"SELECT", b"0"]],
            lambda: [[b"CLIENT", b"REPLY", b"SKIP"], self.rng.choice((*self.writes, *self.across))()],
            lambda: [
                [b"CLIENT", b"REPLY", b"OFF"],
                *(self.rng.choice((*self.writes, *self.across))() for _ in range(3)),
                [b"CLIENT", b"REPLY", b"ON"],
            ],
            lambda: [[b"CLIENT", b"REPLY", b"SKIP"], [b"HELLO", self.rng.choice((b"2", b"3"))]],
            lambda: [[b"NOSUCH"], [b"GET"]],
            lambda: [[b"PUBLISH", self.name, b"m"], self._strings(), [b"PUBLISH", self.name, b"m"]],
            lambda: [[b"KEYS", self.rng.choice(self.keys)]],
            self._expire,
            self._wait,
            self._wait,
        )
        return self.rng.choice(choices)()

    def _expire(self) -> list[Words]:
        """Nobody looks at the key while it depends on the clock whether it is there."""
        key = b"e:%s" % self.name
        if self.now_ms() < self.gone_at:
            return []
        deadline = self.now_ms() + self.rng.randint(1, 100)
        self.gone_at = deadline + CLOCKS_DIFFER_MS
        return [[b"GET", key], [b"SET", key, b"v", b"PXAT", b"%d" % deadline]]

    def _wait(self) -> list[Words]:
        """For an element that another client is to push, or in vain."""
        if self.rng.random() < 0.3:
            return [[b"BLPOP", self._key(b"l"), self._key(b"l"), b"0.02"]]
        self.waits += 1
        key = b"w:%s:%d" % (self.name, self.waits)
        return [self.rng.choice(([b"BLPOP", key, b"0"], [b"BLMOVE", key, self._key(b"l"), b"LEFT", b"RIGHT", b"0"]))]
