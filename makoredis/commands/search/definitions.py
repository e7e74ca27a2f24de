"""FT.CREATE, FT.ALTER, FT.DROPINDEX, FT._LIST and the aliases: which indexes there are."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import MsgspecError

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.keys import del_
from makoredis.commands.registry import command
from makoredis.commands.search.catalog import definition_of, delete_definition, put_definition
from makoredis.commands.search.cursors import forget_cursors
from makoredis.commands.search.definition_arguments import (
    SKIP_SCAN,
    TEMPORARY,
    options_of,
    parse_definition,
    with_attributes,
)
from makoredis.commands.search.documents import type_of_documents
from makoredis.commands.search.engine import engine_of, index_of, searched
from makoredis.commands.search.words import Words
from makoredis.data.access import Access
from makoredis.data.keyspace import kind_of
from makoredis.search.catalog import definitions, find_alias, find_definition, index_entry
from makoredis.search.definition import Definition, decode_definition, refuse_chinese
from resp.replies import OK, SetReply, Simple

_KEEP: Final = b"_FORCEKEEPDOCS"
"""What a Redis says to its replicas, which hear of each deleted key anyway."""


@command("FT.CREATE", "Creates an index over hashes or JSON documents.")
def create(access: Access, name: bytes, *words: bytes) -> Simple:
    definition, options = new_definition(access, name, words), options_of(words)
    refuse_chinese(definition.language.decode())
    if TEMPORARY in options:
        raise ClientError("TEMPORARY is refused, because indexes do not expire; leave it out, and use FT.DROPINDEX")
    if SKIP_SCAN in options and _has_documents(access, definition):
        raise ClientError(
            "SKIPINITIALSCAN is refused, because the index would cover keys that exist; use another PREFIX, or leave "
            "the option out"
        )
    return add_index(access, definition)


def new_definition(access: Access, name: bytes, words: Sequence[bytes]) -> Definition:
    """Returns the index that FT.CREATE asks for. Raises: ClientError."""
    if len(words) < 3:
        raise wrong_arity("FT.CREATE")
    if access.database.id != 0:
        raise ClientError("Cannot create index on db != 0")
    if is_index(access, name):
        raise ClientError("Index already exists")
    return parse_definition(name, words)


def add_index(access: Access, definition: Definition) -> Simple:
    put_definition(access, definition)
    engine_of(access.space).watch()
    forget_cursors(access, definition.name)
    return OK


def may_read_keys(name: str, argv: Sequence[bytes]) -> bool:
    """Returns whether a command on definitions may have to see the keys too."""
    return name == "FT.CREATE" and SKIP_SCAN in [word.upper() for word in argv[2:]]


def _has_documents(access: Access, definition: Definition) -> bool:
    """Returns whether a key of the index's type has one of its prefixes."""
    access.walk(None)
    database, prefixes, kind = access.database, tuple(definition.prefixes), type_of_documents(definition)
    for key in filter(lambda key: key.startswith(prefixes), database.keys()):
        content = database.stored(key)
        if content is not None and kind_of(content) is kind and not access.has_expired(key):
            return True
    return False


@command("FT.ALTER", "Adds attributes to an index.")
def alter(access: Access, name: bytes, *arguments: bytes) -> Simple:
    definition = definition_of(access, name)
    put_definition(access, with_attributes(definition, added_attributes(arguments)))
    return OK


def added_attributes(arguments: Sequence[bytes]) -> Words:
    """What stands behind the name in FT.ALTER, from the attributes on. Raises: ClientError."""
    words = Words(arguments)
    words.take(SKIP_SCAN)
    if not words.take(b"SCHEMA"):
        raise ClientError("ALTER must be followed by SCHEMA")
    if not words.take(b"ADD"):
        raise ClientError("Unknown action passed to ALTER SCHEMA")
    if not words:
        raise ClientError("No fields provided")
    return words


@command("FT.DROPINDEX", "Deletes an index, and with DD its documents, too.")
def dropindex(access: Access, name: bytes, *options: bytes) -> Simple:
    definition, has_documents = what_to_drop(access.space.catalog, name, options)
    delete_definition(access, definition)  # which is refused in some transactions
    if has_documents:
        _delete_documents(access, definition)
    return OK


def what_to_drop(catalog: Mapping[bytes, bytes], name: bytes, options: Sequence[bytes]) -> tuple[Definition, bool]:
    """The index that FT.DROPINDEX means, and whether also its documents. Raises: ClientError."""
    if len(options) > 1:
        raise wrong_arity("FT.DROPINDEX")
    definition = find_definition(catalog, name)
    option = options[0].upper() if options else _KEEP
    if option not in (b"DD", _KEEP):
        raise ClientError("Unknown argument")
    return definition, option != _KEEP


@command("MAKO|CLEAR", "Deletes those documents of an index that a shard has.")
def clear(access: Access, encoded: bytes) -> Simple:
    try:
        definition = decode_definition(encoded)
    except MsgspecError:
        raise ClientError("ERR that is no definition of an index") from None
    _delete_documents(access, definition)
    return OK


def _delete_documents(access: Access, definition: Definition) -> None:
    del_(searched(access), *index_of(access, definition).places)


@command("FT.DROP", "Deletes an index and its documents, or with KEEPDOCS only the index.")
def drop(access: Access, name: bytes, *options: bytes) -> Simple:
    return dropindex(access, name, *options_of_drop(access.space.catalog, name, options))


def options_of_drop(catalog: Mapping[bytes, bytes], name: bytes, options: Sequence[bytes]) -> list[bytes]:
    """What FT.DROP is as an FT.DROPINDEX. Raises: ClientError."""
    if len(options) > 1:
        raise wrong_arity("FT.DROP")
    if options and options[0].upper() != b"KEEPDOCS":
        find_definition(catalog, name)
        raise ClientError("Unknown argument")
    return [] if options else [b"DD"]


@command("FT._LIST", "Returns the names of all indexes.")
def list_(access: Access) -> SetReply:
    return SetReply([Simple(definition.name) for definition in definitions(access.space.catalog)])


# -- aliases

_NO_ALIAS: Final = "Alias does not belong to provided spec"


@command("FT.ALIASADD", "Gives an index another name, too.")
def aliasadd(access: Access, alias: bytes, name: bytes) -> Simple:
    definition = _named(access, name)
    if is_index(access, alias):
        raise ClientError("Alias conflicts with an existing index name")
    if owner_of(access, alias) is not None:
        raise ClientError("Alias already exists")
    put_definition(access, _with_aliases(definition, [*definition.aliases, alias]))
    return OK


@command("FT.ALIASUPDATE", "Gives an index another name, which may be that of a different one until now.")
def aliasupdate(access: Access, alias: bytes, name: bytes) -> Simple:
    definition = _named(access, name)
    if is_index(access, alias):
        raise ClientError(_NO_ALIAS)
    owner = owner_of(access, alias)
    if owner is None or owner.name != name:
        if owner is not None:
            put_definition(access, _with_aliases(owner, [each for each in owner.aliases if each != alias]))
        put_definition(access, _with_aliases(definition, [*definition.aliases, alias]))
    return OK


@command("FT.ALIASDEL", "Takes another name from an index.")
def aliasdel(access: Access, alias: bytes) -> Simple:
    owner = owner_of(access, alias)
    if owner is None:
        raise ClientError(_NO_ALIAS if is_index(access, alias) else "Alias does not exist")
    put_definition(access, _with_aliases(owner, [each for each in owner.aliases if each != alias]))
    return OK


def _named(access: Access, name: bytes) -> Definition:
    """The index of that very name."""
    definition = definition_of(access, name)
    if definition.name != name:
        raise ClientError("Unknown index name (or name is an alias itself)")
    return definition


def is_index(access: Access, name: bytes) -> bool:
    """Whether an index has that very name."""
    return index_entry(name) in access.space.catalog


def owner_of(access: Access, alias: bytes) -> Definition | None:
    """The index that has an alias."""
    return find_alias(access.space.catalog, alias)


def _with_aliases(definition: Definition, aliases: list[bytes]) -> Definition:
    return changed(definition, aliases=aliases)
