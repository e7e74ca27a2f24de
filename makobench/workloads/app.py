"""A mix of commands as a web application sends them: a cache, sessions, counters, profiles, rankings and tags."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from random import Random

from makobench.database import Database
from makobench.request import PREFIX, Request, command
from makobench.workloads.base import Checks, Outcomes, option, total, zipf

MIX = ("GET", "GET", "GET", "SET", "INCR", "HSET", "HGETALL", "EXPIRE", "ZADD", "ZRANGE", "SADD", "EXISTS")


@dataclass(frozen=True)
class App:
    """Ten kinds of command on strings, hashes, sets and sorted sets; Zipf 0.99; values of 20 to 200 bytes."""

    keys: int = option(100_000, "users, each with a key of each kind")

    name = "app"
    scripts = ()
    is_repeatable = True

    def rows(self) -> Iterable[Request]:
        return (command("", "SET", f"{PREFIX}k:{user}", "x" * 100) for user in range(self.keys))

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        hot = zipf(rng, self.keys, 0.99)
        while True:
            user, number, value = hot(), rng.randrange(100_000), "v" * rng.randint(20, 200)
            arguments: dict[str, tuple[str | int, ...]] = {
                "GET": (f"k:{user}",),
                "SET": (f"s:{user}", value, "EX", 600),
                "INCR": (f"c:{user}",),
                "HSET": (f"h:{user}", f"f{number % 8}", value),
                "HGETALL": (f"h:{user}",),
                "EXPIRE": (f"h:{user}", 600),
                "ZADD": (f"z:{user % 100}", number, f"m{rng.randrange(500)}"),
                "ZRANGE": (f"z:{user % 100}", 0, 9),
                "SADD": (f"t:{user}", number % 20),
                "EXISTS": (f"s:{user}",),
            }
            name = rng.choice(MIX)
            key, *rest = arguments[name]
            yield command(name.lower(), name, f"{PREFIX}{key}", *rest)

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        found = total(database.read("checking", (command("", "GET", f"{PREFIX}c:{user}") for user in range(self.keys))))
        return {"the counters hold every acknowledged INCR": outcomes.violation("incr", found)}
