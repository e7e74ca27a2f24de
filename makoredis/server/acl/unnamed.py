"""Keys that a command reaches though it does not name them: the user's rights to them are checked when it runs."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError
from makoredis.commands.table import CommandRow
from makoredis.search.catalog import find_definition
from makoredis.server.lookup.keys import ranges_of
from makoredis.server.users.selector import READ

if TYPE_CHECKING:
    from makoredis.server.users.user import User

_SHOW_SERIES: Final = frozenset(("TS.MGET", "TS.MRANGE", "TS.MREVRANGE", "TS.QUERYLABELS"))
_NO_SERIES: Final = ClientError(
    "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter"
)
_NO_SOURCE: Final = ClientError("NOPERM No permissions to access a key")
_INDEXES_AT: Final[dict[str, slice]] = {
    **dict.fromkeys(("FT.CREATE", "FT._CREATEIFNX", "FT._LIST", "FT.CONFIG"), slice(0)),
    **dict.fromkeys(("FT.DICTADD", "FT.DICTDEL", "FT.DICTDUMP"), slice(0)),
    **dict.fromkeys(("FT.CURSOR", "FT.ALIASADD", "FT._ALIASADDIFNX"), slice(2, 3)),
    "FT.ALIASUPDATE": slice(1, 3),
}
"""These arguments name existing indexes or their aliases. In any other command of search, the first one does."""
_NO_INDEX: Final = ClientError("NOPERM User does not have the required permissions to query the index")
_NO_RANGE: Final = ClientError("NOPERM this user has no permissions to read all keys in this range")


def refusal(user: "User", row: CommandRow, argv: list[bytes], catalog: Mapping[bytes, bytes]) -> ClientError | None:
    """Why a user may not run a command that names no forbidden key.

    Args:
        catalog: `Keyspace.catalog`.
    """
    if row.group == "search":
        indexes, deletes = argv[_INDEXES_AT.get(row.name, slice(1, 2))], _deletes_documents(row.name, argv)
        return None if all(_may_use(user, index, catalog, deletes=deletes) for index in indexes) else _NO_INDEX
    if row.name == "TS.CREATERULE" and not any(each.allows_key(argv[1], READ) for each in user.selectors):
        return _NO_SOURCE  # the rule copies all later samples of its source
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


def _deletes_documents(name: str, argv: list[bytes]) -> bool:
    if name == "FT.DROP":
        return len(argv) == 2
    return name == "FT.DROPINDEX" and any(word.upper() == b"DD" for word in argv[2:])


def _may_use(user: "User", index: bytes, catalog: Mapping[bytes, bytes], *, deletes: bool) -> bool:
    """An index reaches all keys that begin with one of its prefixes."""
    try:
        prefixes = find_definition(catalog, index).prefixes
    except ClientError:
        return True  # there is none
    return all(map(user.reads_prefix, prefixes)) and (not deletes or all(map(user.writes_prefix, prefixes)))
