"""What keys of several kinds and small collections cost in memory, beside redis-server."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from random import Random
from time import sleep

from makobench.console import BenchError
from makobench.features import Client
from makobench.machine import anonymous_bytes
from makobench.quiet import wait_until_quiet
from makobench.report import table
from makobench.servers import START_SECONDS, Deployment, restarted, start_makoredis, start_redis, topology_of

COLLECTION_KEYS = 500
BATCH_KEYS = 1000
QUIET_SECONDS = 7.0
"""A node returns free memory when it has been idle for some seconds. Below a million keys, the wait is shorter."""
_NAMES = b"Amara Bruno Chen Dalia Emil Farah Goran Hana Ivo Jun Kemal Lena Mateo Nia Olek Priya".split()
_CITIES = b"Lisbon Osaka Nairobi Denver Tartu Recife Pune Leeds".split()
_SESSION = (
    b'{"account":%d,"display":"%b %b.","token":"%032x","locale":"en-GB","city":"%b","opened":%d,"pages":%d,'
    b'"consent":{"mail":true,"ads":false}}'
)


def _counter(rng: Random, number: int) -> list[bytes]:
    return [b"SET", b"likes:photo:%d" % (5_000_000 + number), b"%d" % int(rng.paretovariate(0.5) % 1e9)]


def _session(rng: Random, number: int) -> list[bytes]:
    bits, name = rng.getrandbits, rng.choice(_NAMES)
    fields = (bits(24), name, rng.choice(_NAMES)[:1], bits(128), rng.choice(_CITIES), 1_800_000_000 + number, bits(6))
    return [b"SET", b"sid:%024x" % bits(96), _SESSION % fields, b"EX", b"%d" % (86_400 + bits(16))]


def _record(rng: Random, number: int) -> list[bytes]:
    bits, name = rng.getrandbits, rng.choice(_NAMES)
    texts = [b"name", name, b"mail", b"%b.%x@example.com" % (name.lower(), bits(20)), b"city", rng.choice(_CITIES)]
    numbers = [b"joined", b"%d" % (1_500_000_000 + bits(28)), b"orders", b"%d" % bits(5), b"cents", b"%d" % bits(17)]
    return [b"HSET", b"customer:%d" % number, *texts, *numbers]


def _ids(rng: Random, number: int) -> list[bytes]:
    ids = [b"%d" % rng.getrandbits(23) for _ in range(2 + number % 11)]
    if rng.getrandbits(1):
        return [b"SADD", b"friends:%d" % number, *ids]
    scored = [word for each in ids for word in (b"%d" % (1_800_000_000 + rng.getrandbits(20)), b"post:" + each)]
    return [b"ZADD", b"viewed:%d" % number, *scored]


def mixed(rng: Random, number: int) -> list[bytes]:
    return rng.choice((_counter, _session, _record, _ids))(rng, number)


def _tagged(rng: Random, number: int) -> list[bytes]:
    name, key, *rest = mixed(rng, number)
    return [name, b"{tenant}:" + key, *rest]


def _noise(rng: Random, number: int) -> list[bytes]:
    return [b"SET", b"sealed:%d" % number, rng.randbytes(96)]


KINDS: dict[str, Callable[[Random, int], list[bytes]]] = {
    "counters": _counter,
    "sessions in JSON, with deadlines": _session,
    "hashes of six fields": _record,
    "sets and sorted sets of 2 to 12 ids": _ids,
    "a mix of those four": mixed,
    "that mix with one hash tag": _tagged,
    "96 random bytes": _noise,
}
"""By title, a function that returns the command for the key with a number."""


@contextmanager
def side_by_side(durability: str, program: Sequence[str]) -> Iterator[list[Deployment]]:
    """One node of makoredis, and a redis-server with the same durability."""
    topology = topology_of(1, durability=durability)
    with start_makoredis("makoredis", topology, program) as mine, start_redis(durability) as theirs:
        yield [mine, theirs]


def bytes_per_key(kind: str, count: int, program: Sequence[str]) -> list[float]:
    """Returns the resident bytes per key of makoredis and of redis-server after a load, and again after a restart.

    makoredis has its default settings. redis-server has no log, which is its best case.
    """
    with ExitStack() as stack:
        starts = start_makoredis("makoredis", topology_of(1), program), start_redis("memory")
        deployments, rng = [stack.enter_context(start) for start in starts], Random(1)

        def resident() -> list[int]:
            wait_until_quiet(deployments[0], QUIET_SECONDS * min(max(count / 1e6, 0.02), 1))
            return [anonymous_bytes(each.nodes[0].process.pid) for each in deployments]

        empty = resident()
        clients = [stack.enter_context(closing(Client(each.nodes[0].address[1]))) for each in deployments]
        for start in range(0, count, BATCH_KEYS):
            batch = [KINDS[kind](rng, number) for number in range(start, min(start + BATCH_KEYS, count))]
            for client in clients:
                client.call(batch)
        loaded = resident()
        for deployment, client in zip(deployments, clients):
            client.call([[b"SAVE"]])
            stack.enter_context(restarted(deployment, START_SECONDS))
            with deployment.target.client() as other:
                if (found := other.dbsize()) != count:
                    raise BenchError(f"{deployment.name} has {found:,} of {count:,} keys after its restart")
        return [(size - before) / count for sizes in (loaded, resident()) for size, before in zip(sizes, empty)]


def memory_table(sizes: dict[str, list[float]]) -> str:
    """Returns a table of the results of `bytes_per_key`, by kind."""

    def cells(own: float, other: float) -> tuple[str, ...]:
        return f"{own:,.0f}", f"{other:,.0f}", f"{own / max(other, 1):.2f}"

    head = ("resident bytes per key", "makoredis", "redis-server", "ratio", "restarted", "redis-server", "ratio")
    return table(head, [(kind, *cells(*each[:2]), *cells(*each[2:])) for kind, each in sizes.items()])


def bytes_per_collection(count: int, program: Sequence[str]) -> dict[str, list[float]]:
    """Returns, for each kind of small collection, the bytes per key that makoredis and redis-server count."""
    ids = partial(Random(1).sample, range(100_000))
    commands: dict[str, Sequence[object]] = {
        "hash of 300 pairs of ids": ("HSET", *ids(600)),
        "set of 200 ids": ("SADD", *ids(200)),
        "sorted set of 100 members": ("ZADD", *(word for id in ids(100) for word in (id, f"user:{id}"))),
        "list of 1,000 digits": ("RPUSH", *(id % 10 for id in ids(1000))),
    }
    costs: dict[str, list[float]] = {title: [] for title in commands}
    with side_by_side("memory", program) as deployments:
        for deployment, field in zip(deployments, ("mem_account_keys", "used_memory")):
            with deployment.target.client() as client:
                for title, (name, *words) in commands.items():
                    before = client.info("memory")[field]
                    for number in range(count):
                        client.execute_command(name, f"{name}:{number}", *words)
                    sleep(1 if deployment.execution else 0)  # a node updates its accounts periodically
                    costs[title].append((client.info("memory")[field] - before) / count)
    return costs
