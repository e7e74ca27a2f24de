"""FT._CREATEIFNX and its like: what a Redis tells its replicas instead of FT.CREATE and so on.

They succeed where there is nothing to do, since a replica may hear of the same twice.
"""

from makoredis.base.errors import ClientError
from makoredis.commands.registry import command
from makoredis.commands.search import definitions as usual
from makoredis.commands.search.catalog import definition_of, delete_definition
from makoredis.data.access import Access
from resp.replies import OK, Simple


def _is_index(access: Access, name: bytes) -> bool:
    """Whether an index has that name or alias."""
    return usual.is_index(access, name) or usual.owner_of(access, name) is not None


@command("FT._CREATEIFNX", "Creates an index if there is none of that name.")
def create(access: Access, name: bytes, *words: bytes) -> Simple:
    """Takes what FT.CREATE refuses, as an import does: the Redis has already accepted this index."""
    return OK if usual.is_index(access, name) else usual.add_index(access, usual.new_definition(access, name, words))


@command("FT._ALTERIFNX", "Adds attributes to an index if it has not the first of them.")
def alter(access: Access, name: bytes, *arguments: bytes) -> Simple:
    definition = definition_of(access, name)
    words = usual.added_attributes(arguments)
    attribute = words.word("")
    if words.take(b"AS"):
        attribute = words.word("AS")
    return usual.alter(access, name, *arguments) if definition.attribute(attribute) is None else OK


@command("FT._DROPINDEXIFX", "Deletes an index if there is one; its documents stay.")
def dropindex(access: Access, name: bytes, *options: bytes) -> Simple:
    if _is_index(access, name):
        definition, has_documents = usual.what_to_drop(access.space.catalog, name, options)
        if has_documents:
            raise ClientError("Unknown argument")
        delete_definition(access, definition)
    return OK


@command("FT._ALIASADDIFNX", "Gives an index another name, too, if it has not got it.")
def aliasadd(access: Access, alias: bytes, name: bytes) -> Simple:
    owner = usual.owner_of(access, alias)
    return usual.aliasadd(access, alias, name) if owner is None or owner.name != name else OK


@command("FT._ALIASDELIFX", "Takes another name from the index that has it, if there is one.")
def aliasdel(access: Access, alias: bytes) -> Simple:
    return usual.aliasdel(access, alias) if _is_index(access, alias) else OK
