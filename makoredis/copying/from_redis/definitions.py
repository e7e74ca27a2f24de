"""Indexes and dictionaries of search of a running server, for `import` and `export`."""

import sys
from collections.abc import Mapping

from makoredis.base.errors import ClientError, printable
from makoredis.client.wire import Wire
from makoredis.commands.search.documents import reader_of
from makoredis.search.catalog import definitions, index_entry
from makoredis.search.rdb.decode import Section
from makoredis.search.rdb.encode import are_same


def catalog_of(wire: Wire) -> dict[bytes, bytes]:
    """All that a server has, as in `Keyspace.catalog`. Raises: Refused."""
    words = wire.ask(b"MAKO", b"DEFINITIONS")
    assert isinstance(words, list)
    return dict(zip(words[::2], words[1::2]))


def usable_entries(section: Section) -> dict[bytes, bytes]:
    """What a file has, but for what cannot be made here, as is said on stderr."""
    entries, left_out = dict(section.entries), list(section.left_out)
    for definition in definitions(section.entries):
        try:
            reader_of(definition)
        except ClientError as error:
            del entries[index_entry(definition.name)]
            left_out.append(f"index {printable(definition.name)}: {error.text}")
    for what in left_out:
        print(f"makoredis: left out: {what}", file=sys.stderr)
    return entries


def taken_entries(wire: Wire, catalog: Mapping[bytes, bytes]) -> list[bytes]:
    """Names that mean something else on the server. Raises: Refused."""
    present = catalog_of(wire)
    others = [name[1:] for name in catalog if name in present and not are_same(name, catalog[name], present[name])]
    aliases = _foreign_aliases(present, catalog)
    return others + [alias for alias, index in aliases.items() if index_entry(index) not in present]


def define(wire: Wire, catalog: Mapping[bytes, bytes]) -> None:
    """Makes them, in place of those of the same names. Raises: Refused."""
    if not catalog:
        return
    for alias in _foreign_aliases(catalog_of(wire), catalog):
        wire.ask(b"FT.ALIASDEL", alias)
    for name, content in catalog.items():
        wire.ask(b"MAKO", b"DEFINE", name, content)


def _foreign_aliases(present: Mapping[bytes, bytes], catalog: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Aliases that another index has now, and whose they will be."""
    owners = {alias: each.name for each in definitions(present) for alias in each.aliases}
    wanted = {alias: each.name for each in definitions(catalog) for alias in each.aliases}
    return {alias: name for alias, name in wanted.items() if owners.get(alias, name) != name}
