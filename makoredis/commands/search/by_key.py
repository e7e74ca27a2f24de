"""FT.ADD, FT.GET, FT.MGET and FT.DEL: documents by their keys.

HSET, HGETALL and DEL do the same, and no index has to be named; clients of long ago still use these.
"""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.hashes import hset
from makoredis.commands.keys import del_
from makoredis.commands.registry import command
from makoredis.commands.search.catalog import definition_of, put_definition
from makoredis.commands.search.documents import condition_of
from makoredis.commands.search.words import MISSING, Words
from makoredis.data.access import Access
from makoredis.data.values import Hash
from makoredis.search.definition import Definition, language_named, refuse_chinese
from resp.encode import estimated_size
from resp.numbers import strtod
from resp.replies import OK, Reply, Simple

_OPTIONS: Final = {b"SCORE": b"__score", b"LANGUAGE": b"__language", b"PAYLOAD": b"__payload"}
"""What FT.ADD says of a document, and the field that has it."""
_FLAGS: Final = (b"REPLACE", b"PARTIAL", b"NOCREATE")


@command("FT.ADD", "Puts a hash into an index, as HSET does into all that cover it.")
def ft_add(access: Access, index: bytes, key: bytes, *arguments: bytes) -> Simple:
    if not arguments:
        raise wrong_arity("FT.ADD")
    definition = definition_of(access, index)
    options, pairs = _parse_document(arguments)
    said = [name for name in _OPTIONS if name in options]
    if not pairs and not said:  # a hash cannot be empty
        raise ClientError("Fields must be specified in FIELD VALUE pairs")
    value = access.get(key)
    if value is not None and not isinstance(value, Hash):
        raise ClientError("Invalid Redis key")
    if value is None and b"NOCREATE" in options:
        raise ClientError("Document does not exist")
    if value is not None:
        if b"REPLACE" not in options:
            raise ClientError("Document already exists")
        if b"IF" in options and not condition_of(definition, options[b"IF"])(key, access.unexpired(value)):
            return Simple(b"NOADD")
        if b"PARTIAL" not in options:
            del_(access, key)
    _read_options(access, definition, said)
    hset(access, key, *pairs, *(word for name in said for word in (_OPTIONS[name], options[name])))
    return OK


def _parse_document(arguments: tuple[bytes, ...]) -> tuple[dict[bytes, bytes], tuple[bytes, ...]]:
    """The options, and fields with their values. Raises: ClientError."""
    score = strtod(arguments[0])
    if score is None:
        raise ClientError("Could not parse document score")
    if not 0 <= score <= 1:
        raise ClientError("Score must be between 0 and 1")
    words, options = Words(arguments[1:]), dict[bytes, bytes]()
    while not words.take(b"FIELDS"):
        if not words:
            raise ClientError("No field list found")
        name = words.peek()
        if name not in (*_FLAGS, b"PAYLOAD", b"LANGUAGE", b"IF"):
            raise ClientError(f"Unknown keyword `{words.text()}` provided")
        words.take(name)
        if name not in _FLAGS and not words:
            raise ClientError(f"Parsing error for document option {name.decode()}: {MISSING}")
        options[name] = b"" if name in _FLAGS else words.word(name.decode())
    if len(words) % 2:
        raise ClientError("Fields must be specified in FIELD VALUE pairs")
    if (language := language_named(options.get(b"LANGUAGE", b"english"))) is None:
        raise ClientError("Unsupported language")
    refuse_chinese(language)
    if score != 1 or b"PARTIAL" in options:
        options[b"SCORE"] = arguments[0]
    return options, arguments[len(arguments) - len(words) :]


def _read_options(access: Access, definition: Definition, names: list[bytes]) -> None:
    """Has an index read what FT.ADD says of documents, if it does not yet."""
    lacking = [name for name in names if not getattr(definition, _attribute(name))]
    if lacking:
        fields = {_attribute(name): _OPTIONS[name] for name in lacking}
        put_definition(access, changed(definition, **fields))


def _attribute(name: bytes) -> str:
    """Of a definition, which says what field has it."""
    return f"{name.decode().lower()}_field"


@command("FT.GET", "Returns the fields of a hash that an index covers.")
def ft_get(access: Access, index: bytes, key: bytes) -> Reply:
    return _fields(access, definition_of(access, index), key)


@command("FT.MGET", "Returns the fields of several hashes that an index covers.")
def ft_mget(access: Access, index: bytes, *keys: bytes) -> Reply:
    definition = definition_of(access, index)
    found: list[Reply] = []
    size = 0
    for key in keys:
        found.append(_fields(access, definition, key))
        size += estimated_size(found[-1])
        access.check_reply(size)
    return found


@command("FT.DEL", "Deletes a key, whether or not an index covers it.")
def ft_del(access: Access, index: bytes, key: bytes, *options: bytes) -> int:
    definition_of(access, index)
    return del_(access, key)


def _fields(access: Access, definition: Definition, key: bytes) -> Reply:
    """An array also in RESP3; nothing, if the index does not cover the key."""
    if definition.is_json or not key.startswith(tuple(definition.prefixes)):
        return None
    value = access.get(key)
    if not isinstance(value, Hash):
        return None
    hidden = definition.hidden_fields()
    fields = access.unexpired(value).fields
    return [each for name, content in fields.items() if name not in hidden for each in (name, content)]
