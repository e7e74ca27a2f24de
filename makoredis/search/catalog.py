"""What `Keyspace.catalog` holds, by the first byte of a name: `i` an index's definition, `d` a dictionary's terms."""

from collections.abc import Callable, Iterator, Mapping

import msgspec

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import wire_decoder, wire_encode
from makoredis.search.definition import Definition, decode_definition

_INDEX, _DICTIONARY = b"i", b"d"
decode_dictionary: Callable[[bytes], list[bytes]] = wire_decoder(list[bytes])
"""The terms of a dictionary as it is stored."""


def index_entry(name: bytes) -> bytes:
    """Under which name an index's definition is stored."""
    return _INDEX + name


def is_index_entry(entry: bytes) -> bool:
    return entry.startswith(_INDEX)


def dictionary_entry(name: bytes) -> bytes:
    """Under which name a dictionary's terms are stored."""
    return _DICTIONARY + name


def name_of_entry(entry: bytes) -> bytes:
    """The name of the index or dictionary that is stored under it."""
    return entry[1:]


def definitions(catalog: Mapping[bytes, bytes]) -> Iterator[Definition]:
    """All indexes, in the order in which they were made."""
    for name, content in catalog.items():
        if name.startswith(_INDEX):
            yield decode_definition(content)


def find_definition(catalog: Mapping[bytes, bytes], name: bytes) -> Definition:
    """The index of that name or alias. Raises: ClientError if there is none."""
    content = catalog.get(index_entry(name))
    if content is not None:
        return decode_definition(content)
    found = find_alias(catalog, name)
    if found is None:
        raise ClientError(f"{printable(name)}: no such index")
    return found


def find_alias(catalog: Mapping[bytes, bytes], alias: bytes) -> Definition | None:
    """Returns the index that has an alias. Only definitions that contain its bytes are decoded."""
    likely = {entry: content for entry, content in catalog.items() if alias in content}
    return next((each for each in definitions(likely) if alias in each.aliases), None)


def dictionary(catalog: Mapping[bytes, bytes], name: bytes) -> list[bytes]:
    """The terms of a dictionary; none if there is no such."""
    content = catalog.get(dictionary_entry(name))
    return [] if content is None else decode_dictionary(content)


def dictionaries(catalog: Mapping[bytes, bytes]) -> Iterator[tuple[bytes, list[bytes]]]:
    """The names and terms of all dictionaries."""
    for name, content in catalog.items():
        if name.startswith(_DICTIONARY):
            yield name[1:], decode_dictionary(content)


def encode_dictionary(terms: list[bytes]) -> bytes:
    """As it is stored."""
    return wire_encode(terms)


def is_entry(name: bytes, content: bytes) -> bool:
    """Whether something could be in a catalog."""
    try:
        {_INDEX: decode_definition, _DICTIONARY: decode_dictionary}[name[:1]](content)
    except KeyError, msgspec.MsgspecError:
        return False
    return True
