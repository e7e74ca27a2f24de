"""Plants undecodable values in single replicas, and looks at what becomes of them."""

from makoredis.cluster.verify.repair import FILE_PREFIX
from makoredis.data.markers import Marked
from makoredis.health.readiness import Readiness

GARBAGE = b"\xc1 is no MessagePack, and this is long enough to be a cold value of its own"


def database(process, shard=1):
    return process.node.shards.snapshot.local[shard].space.by_id[0]


def problems(process):
    return "; ".join([*process.node.verifier.problems(), *process.node.repairs.problems()])


def is_healthy(world):
    return not any(map(problems, world.up()))


def readiness(process):
    return Readiness(process.server).obstacle()


def kept_bytes(process):
    """Returns the content of all files in which a node has kept outvoted values."""
    return b"".join(path.read_bytes() for path in process.folder.glob(f"{FILE_PREFIX}*.rdb"))


def undecodable(world, process, key, shard=1):
    """Gives a key a row that no decoder reads, and restarts the node on it."""
    database(process, shard).put_cold(key, Marked("planted", ord("l"), GARBAGE))
    process.node.keepers.of[shard].checkpointer.request_rewrite()
    process.node.verifier.standing.tick = lambda: None  # only the row is to be found
    world.ask(process.id, f"SET {{{key.decode()}}}:beside 1", f"DEL {{{key.decode()}}}:beside", "SAVE")
    process.crash(), process.start()
