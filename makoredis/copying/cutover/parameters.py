"""The parameters that change what a server's applications see, and that therefore move with them."""

from contextlib import closing

from makoredis.client.info import INFO_SECONDS, info_fields
from makoredis.client.wire import Address, Wire, plain
from makoredis.server.config.parameters import PARAMETERS
from makoredis.server.settings.model import ENCODING_LIMITS

LIMITS = ("databases", "maxclients", "proto-max-bulk-len", "client-query-buffer-limit", "busy-reply-threshold")
"""A higher value than the old server's serves its applications too."""
BEHAVIOUR = (
    *("notify-keyspace-events", "maxmemory", "maxmemory-policy", *LIMITS, *ENCODING_LIMITS),
    *("stream-idmp-duration", "stream-idmp-maxsize", "bf-error-rate", "bf-expansion-factor", "bf-initial-size"),
    *("cf-bucket-size", "cf-expansion-factor", "cf-initial-size", "cf-max-expansions", "cf-max-iterations"),
    *("ts-chunk-size-bytes", "ts-compaction-policy", "ts-duplicate-policy", "ts-encoding", "ts-retention-policy"),
    *("ts-ignore-max-time-diff", "ts-ignore-max-val-diff"),
    *("search-default-dialect", "search-max-prefix-expansions", "search-min-prefix"),
)
_IN_INFO = ("maxmemory", "maxmemory-policy")


def values_of(address: Address) -> dict[str, str]:
    """Returns the values of `BEHAVIOUR` that a server shows. Without CONFIG, those are INFO's. Raises: Refused."""
    names = [(name, each) for name in BEHAVIOUR for each in {name, _before_redis_7(name)}]
    with closing(Wire(address, INFO_SECONDS)) as wire:
        info = info_fields(wire.ask(b"INFO", b"memory"))
        replies = plain(wire.ask_all([(b"CONFIG", b"GET", each.encode()) for _, each in names]))
    values = {name: info[field] for name in _IN_INFO if (field := name.replace("-", "_")) in info}
    return values | {name: each[1] for (name, _), each in zip(names, replies) if isinstance(each, list) and each}


def _before_redis_7(name: str) -> str:
    return "lua-time-limit" if name == "busy-reply-threshold" else name.replace("listpack", "ziplist")


def chosen(values: dict[str, str]) -> dict[str, str]:
    """Returns the values that a makoredis with its defaults lacks."""
    return {name: value for name, value in values.items() if not _serves(name, PARAMETERS[name].default, value)}


def _serves(name: str, present: str, wanted: str) -> bool:
    if name in LIMITS:
        return int(present) >= int(wanted)
    return present.lower() == wanted.lower()
