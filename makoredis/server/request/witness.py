"""What a log witness cannot do for its clients.

It has the leaders answer, as any node does. But it does not see what is in the logs: neither messages, nor changes of
keys, nor the function libraries and indexes that a client's own node needs when it coordinates. A client
that would wait for these in vain gets an error, and clients that look for nodes are not sent to it.
"""

from makoredis.base.errors import ClientError
from makoredis.cluster.directory.slots import SlotMap
from makoredis.server.routes import Route

_OF_SENTINELS = (b"+", b"-")
"""How the channels begin on which each node tells of elections by itself."""


def witness_refusal(slots: SlotMap, route: Route, argv: list[bytes]) -> ClientError | None:
    """Why a request is not for this node, which is a log witness."""
    if route.name in ("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"):
        needs_log = not all(channel.startswith(_OF_SENTINELS) for channel in argv[1:])
    elif route.name == "CLIENT|TRACKING":
        needs_log = argv[2].upper() == b"ON"
    else:
        is_run_here = route.is_on_keys() and not slots.sole_shard()
        needs_log = is_run_here and route.name.startswith(("FCALL", "FT."))
    if not needs_log:
        return None
    return ClientError(f"ERR this node is a witness: it has no data for '{route.name.lower()}'; use another node")
