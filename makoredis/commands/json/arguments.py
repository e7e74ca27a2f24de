"""What JSON commands share: their arguments, the document they are about, and how they change it."""

from collections.abc import Iterable
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.json.path import Query, parse_query
from makoredis.commands.json.selectors import Found
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import JsonSet
from makoredis.data.effects.base import Forget
from makoredis.data.effects.documents import Place
from makoredis.data.json_text import BadJson, Json, parse
from makoredis.data.values import Document

NO_DOCUMENT: Final = ClientError("ERR could not perform this operation on a key that doesn't exist")
NO_PATH: Final = ClientError("ERR Path does not exist")
TOO_DEEP: Final = ClientError("ERR recursion limit exceeded")
_COPIED_BYTES_MAX: Final = 1 << 26
"""Of what one command may put at several places, all together."""
_NOT_TEXT: Final = ClientError("Couldn't parse as UTF-8 string")
_NO_JSON: Final = ClientError("Existing key has wrong Redis type")


def text(raw: bytes) -> str:
    """Raises: ClientError if it is no UTF-8."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise _NOT_TEXT from None


def query(options: tuple[bytes, ...]) -> Query:
    """The path that comes first, or else the root, as a path of the older kind."""
    return parse_query(text(options[0]) if options else ".")


def json(raw: bytes) -> Json:
    """A value that a client has sent. Raises: ClientError."""
    try:
        return parse(raw)
    except BadJson as error:
        raise ClientError(str(error)) from None


def document(access: Access, key: bytes) -> Document | None:
    """The document of a key. Raises: ClientError if the key holds something else."""
    value = access.get(key)
    if value is None:
        return None
    if not isinstance(value, Document):
        raise _NO_JSON
    return value


def existing(access: Access, key: bytes) -> Document:
    """The same; raises ClientError if there is none."""
    found = document(access, key)
    if found is None:
        raise NO_DOCUMENT
    return found


def notify(access: Access, event: bytes, key: bytes) -> None:
    access.notify(events.MODULE, event, key)


def put(access: Access, key: bytes, places: list[Place], raw: bytes, values: list[Json]) -> None:
    """Puts values, or one value, at places of a document, or at the root of a new one; `raw` is their array as text."""
    effect = JsonSet(access.database.id, key, places, raw)
    undo = effect.put(access.space, values)
    access.note(effect, undo)
    if access.notes_new and isinstance(undo, Forget):
        access.notify(events.NEW, b"new", key)


def outermost(places: Iterable[Place]) -> list[Place]:
    """Places without those that are within another one, and each once."""
    found: list[Place] = []
    for place in sorted(places):  # names are compared with names only, for they stand in the same object
        if not found or place[: len(found[-1])] != found[-1]:
            found.append(place)
    return found


def inner_first(found: list[Found], kind: type) -> list[tuple[int, Found]]:
    """Values of a kind with their numbers, in an order in which no change moves what is still to be changed: what is
    inside comes first, and of an array's elements the last. Where one result is returned, it is that of the last."""
    numbered = [(number, each) for number, each in enumerate(found) if type(each[1]) is kind]
    return sorted(numbered, key=lambda each: [*map(_rank, each[1][0]), (1, 0)])


def _rank(step: str | int) -> tuple[int, str | int]:
    return 0, step if isinstance(step, str) else -step


def check_copies(count: int, raw: bytes) -> None:
    """Raises: ClientError when so many copies of a value would be too much."""
    if count > 1 and count * len(raw) > _COPIED_BYTES_MAX:
        raise ClientError("ERR the path matches too many places for a value of this size")
