"""Refuses the values of shared parameters that the previous release cannot read, until no node runs it any more."""

from makoredis.base.errors import Fatal
from makoredis.base.levels import REDIS_8_VALUES, refusal_text
from makoredis.server.config.parameters import BadValue, ParameterTable

_NEWER_CLASSES = frozenset("ocSTIV")


def check_level(name: str, value: str, active: int) -> None:
    """Raises: BadValue if the value needs a higher feature level than the active one."""
    is_newer = value.endswith("-lrm") if name == "maxmemory-policy" else not _NEWER_CLASSES.isdisjoint(value)
    if is_newer and active < REDIS_8_VALUES:
        raise BadValue(refusal_text(f"{name} {value}", REDIS_8_VALUES, active).removeprefix("ERR "))


def check_stated_levels(table: ParameterTable, active: int) -> None:
    """Checks a member's configuration at its start, before it shares the values. Raises: Fatal."""
    for name in ("maxmemory-policy", "notify-keyspace-events"):
        try:
            check_level(name, table[name], active)
        except BadValue as error:
            raise Fatal(f"{error}; until then, start this node without that value") from None
