"""The parameters that change what a server's applications see, and that therefore move with them."""

from collections.abc import Iterable
from contextlib import closing

from makoredis.client.info import INFO_SECONDS, info_fields, info_of
from makoredis.client.wire import Address, Failed, Wire, Words, plain
from makoredis.copying.loader.target import Target, as_dict
from makoredis.server.config.parameters import PARAMETERS
from makoredis.server.settings.model import ENCODING_LIMITS, SHARED_PARAMETERS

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
_EVENTS = "notify-keyspace-events"
_ALL_EVENTS = "g$lshzxetd"
"""The flag `A` stands for these."""
_IN_INFO = ("maxmemory", "maxmemory-policy")


def values_of(address: Address, names: Iterable[str] = BEHAVIOUR) -> dict[str, str]:
    """Returns the values of some parameters, as far as a server shows them. Raises: Refused."""
    asked = [(name, each) for name in names if name not in _IN_INFO for each in {name, _before_redis_7(name)}]
    with closing(Wire(address, INFO_SECONDS)) as wire:
        info = info_fields(wire.ask(b"INFO", b"memory"))
        replies = plain(wire.ask_all([(b"CONFIG", b"GET", each.encode()) for _, each in asked]))
    values = {name: info[field] for name in _IN_INFO if (field := name.replace("-", "_")) in info}
    return values | {name: each[1] for (name, _), each in zip(asked, replies) if isinstance(each, list) and each}


def _before_redis_7(name: str) -> str:
    return "lua-time-limit" if name == "busy-reply-threshold" else name.replace("listpack", "ziplist")


def chosen(values: dict[str, str]) -> dict[str, str]:
    """Returns the values that a makoredis with its defaults lacks."""
    return {name: value for name, value in values.items() if not _serves(name, PARAMETERS[name].default, value)}


def _serves(name: str, present: str, wanted: str) -> bool:
    if name in LIMITS:
        return int(present) >= int(wanted)
    if name == _EVENTS:
        return {*present, *_ALL_EVENTS * ("A" in present)} >= {*wanted}
    return present.lower() == wanted.lower()


def compare(old: dict[str, str], new: dict[str, str], place: str) -> tuple[dict[str, str], list[str]]:
    """Returns the values that the new server at a place has to get, and a note on each that it keeps instead.

    It keeps what its operator has chosen. Limits are raised and events are added, because that takes nothing away.
    """
    missing, notes = {}, []
    for name, wanted in chosen(old).items():
        present = new.get(name, PARAMETERS[name].default)
        if _serves(name, present, wanted):
            continue
        if name == _EVENTS:
            missing[name] = "".join(dict.fromkeys(wanted + present))
        elif name in LIMITS or not chosen({name: present}):
            missing[name] = wanted
        else:
            notes.append(f"{place} keeps its `{name} {present}`, where the applications had {wanted}")
    if new.get("maxmemory-policy", "noeviction") != old.get("maxmemory-policy", "") == "noeviction":
        notes.append(f"{place} keeps its `maxmemory-policy {new['maxmemory-policy']}`, where no key was evicted")
    return missing, notes


def for_takeover(
    source: Address, target: Target, *, has_others: bool, cuts_over: bool
) -> tuple[list[Words], list[str]]:
    """Returns the commands that give a target its source's behaviour, and what the operator has to know.

    If the target `has_others`, nothing is set that could cost those applications their keys. Raises: Failed, Refused.
    """
    info, place = info_of(source), target.address.place
    if "serve_replicas" in info:
        return [], []
    theirs = values_of(source)
    missing, notes = compare(theirs, values_of(target.address, chosen(theirs)), place)
    if _EVENTS not in theirs:
        notes.append(f"{source.place} refuses CONFIG GET, so compare {_EVENTS} and its other parameters yourself")
    for name in (name for name in _IN_INFO if has_others and name in missing):
        notes.append(f"{place} has other keys too, and does not get the source's `{name} {missing.pop(name)}`")
    if info.get("cluster_enabled") == "0" and _needs_disguise(target, has_others=has_others):
        if not has_others:
            missing["shows-cluster"] = "except-info"
        elif cuts_over:
            remedy = "run `CONFIG SET shows-cluster except-info` there, or set it to `yes` for its other applications"
            raise Failed(f"{place} answers CLUSTER INFO, by which some applications name their keys; {remedy}")
    if limit := missing.get("maxmemory"):
        remedy = "the same keys take another amount of memory here, so choose one with `CONFIG SET maxmemory` there"
        raise Failed(f"{source.place} has `maxmemory {limit}`, and {place} has no limit; {remedy}")
    if lines := [f"`{name} {value}`" for name, value in missing.items() if name not in SHARED_PARAMETERS]:
        raise Failed(f"the applications have {', '.join(lines)}; put that into the configuration of every node")
    commands: list[Words] = [(b"CONFIG", b"SET", name.encode(), value.encode()) for name, value in missing.items()]
    try:
        if commands:
            target.rehearse(commands)
    except Failed as error:
        listed = ", ".join(f"`{name} {value}`" for name, value in missing.items())
        raise Failed(f"the applications need {listed}, which this user cannot read and set: {error}") from None
    return commands, notes


def _needs_disguise(target: Target, *, has_others: bool) -> bool:
    """Returns whether a target's default answers CLUSTER INFO as a cluster does, or will when the node has grown."""
    is_shown = as_dict(target.look(b"MAKO", b"STATUS", b"LOCAL") or []).get("shows_cluster") == "yes"
    if has_others and not is_shown:
        return False
    mode = target.look(b"CONFIG", b"GET", b"shows-cluster")
    return is_shown if mode is None else bool(mode[1:] == ["auto"])
