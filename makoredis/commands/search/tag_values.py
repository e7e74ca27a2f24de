"""FT.TAGVALS: the tags that an index has."""

from collections.abc import Sequence
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.record import from_wire_text, to_wire_text
from makoredis.commands.search.engine import index_of
from makoredis.commands.search.questions import Asker, question
from makoredis.data.access import Access
from makoredis.search.definition import Definition, Kind
from resp.replies import Reply, SetReply

_ESCAPE: Final = "\uffff"
"""This noncharacter marks a tag that is sent byte by byte, because msgpack refuses text that is not UTF-8."""


def _sent(tag: str) -> str:
    is_plain = not tag.startswith(_ESCAPE) and tag.encode(errors="replace").decode() == tag
    return tag if is_plain else _ESCAPE + to_wire_text(tag)


def _find(access: Access, definition: Definition, words: Sequence[bytes]) -> list[str]:
    from makoredis.search.columns.tags import Tags

    attribute = definition.attribute(words[0])
    if attribute is None:
        raise ClientError("No such field")
    if attribute.kind != Kind.TAG:
        raise ClientError("Not a tag field")
    index = index_of(access, definition)
    column = index.columns[index.numbers[attribute.name]]
    assert isinstance(column, Tags)
    return list(map(_sent, column.living(index.everything())))


def _show(definition: Definition, words: Sequence[bytes], found: list[list[str]], asker: Asker) -> Reply:
    tags = sorted({from_wire_text(tag[1:]) if tag.startswith(_ESCAPE) else tag for each in found for tag in each})
    return SetReply([tag.encode(errors="surrogateescape") for tag in tags])


question("FT.TAGVALS", "Returns all values of a tag attribute.", _find, _show, list[str])
