"""Keys that a command reads though it does not name them: whether a user may is looked at when the command runs."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError
from makoredis.commands.table import CommandRow
from makoredis.search.catalog import find_definition
from makoredis.server.lookup.keys import ranges_of
from makoredis.server.users.selector import READ

if TYPE_CHECKING:
    from makoredis.server.users.user import User

_SHOW_SERIES: Final = frozenset(("TS.MGET", "TS.MRANGE", "TS.MREVRANGE"))
_NO_SERIES: Final = ClientError(
    "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter"
)
_INDEX_BEHIND: Final = frozenset(("FT.CURSOR", "FT.ALIASADD", "FT._ALIASADDIFNX", "FT.ALIASUPDATE"))
"""Their second argument is an index, not the first."""
_WITHOUT_INDEX: Final = frozenset((
    *("FT.CREATE", "FT._CREATEIFNX", "FT.ALIASDEL", "FT._ALIASDELIFX", "FT._LIST", "FT.CONFIG"),
    *("FT.DICTADD", "FT.DICTDEL", "FT.DICTDUMP"),
))  # fmt: skip
_NO_INDEX: Final = ClientError("NOPERM User does not have the required permissions to query the index")
_NO_RANGE: Final = ClientError("NOPERM this user has no permissions to read all keys in this range")


def refusal(
    user: "User | None", row: CommandRow, argv: list[bytes], catalog: Mapping[bytes, bytes]
) -> ClientError | None:
    """Why a user may not run a command that names no forbidden key.

    Args:
        catalog: `Keyspace.catalog`.
    """
    if user is None:
        return None
    if row.group == "search":
        return None if row.name in _WITHOUT_INDEX or _may_search(user, row.name, argv, catalog) else _NO_INDEX
    if row.name in _SHOW_SERIES and not user.reads_every_key():
        return _NO_SERIES
    for _, wanted in ranges_of(row, argv, 0):
        prefix = wanted.prefix()
        if not any(each.allows_command(row, argv) and each.allows_prefix(prefix, READ) for each in user.selectors):
            return _NO_RANGE
    option = user.sort_refusal(row, argv) if row.name in ("SORT", "SORT_RO") else None
    if option is None:
        return None
    return ClientError(f"ERR {option} option of SORT denied due to insufficient ACL permissions.")


def _may_search(user: "User", name: str, argv: list[bytes], catalog: Mapping[bytes, bytes]) -> bool:
    """An index shows all keys that begin as it says."""
    try:
        definition = find_definition(catalog, argv[2 if name in _INDEX_BEHIND else 1])
    except ClientError:
        return True  # there is none
    return all(map(user.reads_prefix, definition.prefixes))
