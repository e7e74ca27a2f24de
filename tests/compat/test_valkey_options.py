"""The options that only Valkey has, against Valkey 9.1."""

# ruff: noqa: F811 - the fixtures are imported

from random import Random

from tests.compat.newer_servers import ROUNDS, drawn, valkey  # noqa: F401

GRAMMAR = """
HSETEX h|h|s NX|XX|NX,XX|XX,XX FNX|FXX|| EX,1000|KEEPTTL| FIELDS 1 a|b <n>
HGETALL h
DEL h
BITCOUNT s|s|h <n>|<n>,<n>|<n>,<n>,BIT|<n>,BIT|x
ZSCAN z|no 0 NOSCORES MATCH,a*|COUNT,5|NOSCORES|
"""


def test_hashes_bits_and_scans(valkey):
    for requests in drawn(GRAMMAR, {"<n>": range(-9, 9)}):
        valkey.check(["SET s foobar", "ZADD z 1 a 2 b 3 ab", *requests])


def test_polygons(valkey):
    for seed in range(ROUNDS):
        rng = Random(seed)
        x, y, reach = rng.uniform(-100, 100), rng.uniform(-40, 40), rng.choice((0.001, 0.5, 5, 40))

        def point(x=x, y=y, reach=reach, rng=rng):
            return [f"{x + rng.uniform(-reach, reach):.6f}", f"{y + rng.uniform(-reach, reach):.6f}"]

        count = rng.randint(3, 8)
        shape = ["BYPOLYGON", count, *(word for _ in range(count) for word in point())]
        requests = [["GEOADD", "g", *(word for number in range(60) for word in [*point(), number])]]
        requests += [["GEOSEARCH", "g", *shape, *more.split()] for more in ("", "DESC WITHDIST", "COUNT 3 WITHHASH")]
        requests += [["GEOSEARCHSTORE", "d", "g", *shape, "COUNT", 5], "ZRANGE d 0 -1 WITHSCORES"]
        valkey.check(requests, [2])
    valkey.check_events(requests)


def test_malformed_polygons(valkey):
    triangle = "BYPOLYGON 3 0 0 5 0 0 5"
    shapes = [f"BYPOLYGON {count} 0 0 5 0 0 5" for count in (2, 4, -1, "x")]
    shapes += [f"{triangle}00", f"{triangle} {triangle}", "ASC ASC ASC BYPOLYGON 3 0", "ASC ASC ASC BYPOLYGON 3"]
    for other in ("FROMMEMBER a", "FROMLONLAT 1 1", "BYRADIUS 1 m", "BYBOX 1 1 m"):
        shapes += [f"{triangle} {other}", f"{other} {triangle}"]
    valkey.check(["GEOADD g 1 1 a 2 2 b", *(f"GEOSEARCH {key} {shape}" for shape in shapes for key in ("g", "no"))])
