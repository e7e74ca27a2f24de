"""Which indexes and dictionaries there are, for the commands that change or use them."""

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.commands.registry import command
from makoredis.commands.search.documents import reader_of
from makoredis.data.access import Access
from makoredis.data.effects import DeleteDefinition, PutDefinition
from makoredis.search.catalog import definitions, find_definition, index_entry, is_entry
from makoredis.search.definition import Definition
from resp.replies import OK, Reply


def definition_of(access: Access, name: bytes) -> Definition:
    """The index of that name or alias. Raises: ClientError."""
    return find_definition(access.space.catalog, name)


@command("MAKO|DEFINITIONS", "Returns each index and each dictionary of search as MAKO DEFINE restores it.")
def show_definitions(access: Access) -> Reply:
    return [word for pair in access.space.catalog.items() for word in pair]


@command("MAKO|DEFINE", "Stores an index, or a dictionary of search, as a backup has it; without content removes it.")
def define(access: Access, entry: bytes, content: bytes) -> Reply:
    if not content:
        if entry in access.space.catalog:
            access.apply(DeleteDefinition(entry))
        return OK
    if not is_entry(entry, content):
        raise ClientError("ERR that is no entry of a backup")
    for definition in definitions({entry: content}):
        reader_of(definition)  # which is refused here, and not when a document comes
    access.apply(PutDefinition(entry, content))
    return OK


def put_definition(access: Access, definition: Definition) -> None:
    """Makes an index, or changes one."""
    access.apply(PutDefinition(index_entry(definition.name), wire_encode(definition)))


def delete_definition(access: Access, definition: Definition) -> None:
    """Removes an index; the keys stay."""
    access.apply(DeleteDefinition(index_entry(definition.name)))
