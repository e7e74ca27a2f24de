"""Commands that put JSON values into documents, and remove them."""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, each_option, wrong_arity
from makoredis.commands.json.arguments import (
    check_copies,
    document,
    existing,
    json,
    notify,
    outermost,
    put,
    query,
    text,
)
from makoredis.commands.json.path import Query, parse_query
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import Delete, JsonMerge, JsonRemove
from makoredis.data.effects.documents import Place, value_at
from makoredis.data.json_text import DEPTH_MAX, Json, depth, encode, fits
from makoredis.data.values import Document
from resp.replies import OK, Reply

_NOT_AT_ROOT: Final = ClientError("ERR new objects must be created at the root")
_FORMATS: Final = (b"STRING", b"JSON")
_FLOAT_TYPES: Final = (b"BF16", b"FP16", b"FP32", b"FP64")


@command("JSON.SET", "Puts a value at a path of a JSON document.")
def json_set(access: Access, key: bytes, path: bytes, raw: bytes, *options: bytes) -> Reply:
    where, condition = parse_query(text(path)), _set_options(options)
    value, found = json(raw), document(access, key)
    return OK if _put(access, key, found, _places(where, found, condition), value, raw, b"json.set") else None


def _set_options(options: tuple[bytes, ...]) -> bytes:
    """NX, XX or nothing. FORMAT and FPHA are checked, and mean nothing: numbers always keep their precision."""
    condition = b""
    for option, values in each_option(options, {b"NX": 0, b"XX": 0, b"FORMAT": 1, b"FPHA": 1}, _option_error):
        if option == b"FORMAT" and values[0].upper() not in _FORMATS:
            raise ClientError("ERR wrong format")
        if option == b"FPHA" and values[0].upper() not in _FLOAT_TYPES:
            raise ClientError("ERR invalid FPHA type")
        if not values:
            if condition:
                raise SYNTAX_ERROR
            condition = option
    return condition


def _option_error(word: bytes) -> ClientError:
    return wrong_arity("json.set") if word.upper() in (b"FORMAT", b"FPHA") else SYNTAX_ERROR


def _places(where: Query, found: Document | None, condition: bytes = b"") -> list[Place]:
    """Where a value is put that replaces what the path leads to, or is a new member there. Empty: nowhere."""
    if found is None:
        if condition == b"XX":
            return []
        if not where.is_root:
            raise _NOT_AT_ROOT
        return [()]
    places = outermost(place for place, _ in where.find(found))
    if places:
        return [] if condition == b"NX" else places
    return [] if condition == b"XX" else where.find_new(found)


def _put(
    access: Access, key: bytes, found: Document | None, places: list[Place], value: Json, raw: bytes, event: bytes
) -> bool:
    """Puts a value at places. False if there are none, or if some are gone, or the value is nested too deeply there."""
    fitting = [place for place in places if _is_there(found, place)]
    if fitting and not fits(raw, value, max(map(len, fitting))):
        height = depth(value)
        fitting = [place for place in fitting if len(place) + height <= DEPTH_MAX]
    if fitting:
        check_copies(len(fitting), raw)
        put(access, key, fitting, b"[%b]" % raw, [value])
        notify(access, event, key)
    return bool(places) and len(fitting) == len(places)


def _is_there(found: Document | None, place: Place) -> bool:
    """Whether a place can hold a value, which may be a new member there."""
    if found is None or not place:
        return not place
    *way, last = place
    try:
        parent = value_at(found.root, tuple(way))
    except LookupError:
        return False
    return type(parent) is dict if isinstance(last, str) else type(parent) is list and last < len(parent)


@command("JSON.MSET", "Puts values at paths of several JSON documents.")
def json_mset(access: Access, *triplets: bytes) -> Reply:
    if len(triplets) % 3:
        raise wrong_arity("json.mset")
    puts = []
    for key, path, raw in zip(triplets[::3], triplets[1::3], triplets[2::3]):
        where = parse_query(text(path))
        places = _places(where, document(access, key))
        puts.append((key, places, json(raw), raw))
        check_copies(len(places), raw)  # an error does not roll back, so it has to precede the first change
    are_all_put = True
    for key, places, value, raw in puts:
        are_all_put &= _put(access, key, document(access, key), places, value, raw, b"json.mset")
    return OK if are_all_put else None


@command("JSON.MERGE", "Merges a value into what is at a path of a JSON document.")
def json_merge(access: Access, key: bytes, path: bytes, raw: bytes, *options: bytes) -> Reply:
    """As in RFC 7396: what is null is removed."""
    where, patch = parse_query(text(path)), json(raw)
    found = document(access, key)
    if _set_options(options):
        raise SYNTAX_ERROR
    places = [] if found is None else [place for place, _ in where.find(found)]
    if found is None or not places:
        return OK if _put(access, key, found, _places(where, found), patch, raw, b"json.merge") else None
    check_copies(len(places), raw)
    is_merged = False
    for place in places:
        try:
            value = value_at(found.root, place)
        except LookupError:
            continue  # a patch before has replaced what was around it
        if fits(raw, patch, len(place)) or _fits_merged(value, patch, len(place)):
            access.apply(JsonMerge(access.database.id, key, place, raw))
            is_merged = True
    if is_merged:
        notify(access, b"json.merge", key)
    return OK if is_merged else None


def _fits_merged(value: Json, patch: Json, level: int) -> bool:
    """Whether a value at a level is not nested too deeply after a patch."""
    if type(patch) is not dict or type(value) is not dict:
        return level + depth(patch) <= DEPTH_MAX
    return all(_fits_merged(value.get(name), part, level + 1) for name, part in patch.items() if part is not None)


@command("JSON.DEL", "Removes what is at a path of a JSON document.")
def json_del(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    if found is None:
        return 0
    places = outermost(place for place, _ in where.find(found))
    if not places:
        return 0
    is_whole = places == [()]
    if not is_whole:
        access.apply(JsonRemove(access.database.id, key, places))
    if is_whole or found.root in ({}, []):
        access.apply(Delete(access.database.id, key))
    notify(access, b"json.del", key)
    return len(places)


@command("JSON.FORGET", "Removes what is at a path of a JSON document.")
def json_forget(access: Access, key: bytes, *options: bytes) -> Reply:
    return json_del(access, key, *options)


@command("JSON.CLEAR", "Empties arrays and objects, and sets numbers to 0.")
def json_clear(access: Access, key: bytes, *options: bytes) -> Reply:
    if len(options) > 1:
        raise wrong_arity("json.clear")
    where = query(options)
    found = where.find(existing(access, key))
    before = {place: value for place, value in found if value and type(value) in _CLEARED}
    places = outermost(before)
    if places:
        cleared = [_CLEARED[type(before[place])]() for place in places]
        put(access, key, places, encode(cleared), cleared)
        notify(access, b"json.clear", key)
    return len(places)


_CLEARED: Final = {dict: dict, list: list, int: int, float: int}
"""Called, these give what remains of a value of each type; others stay as they are."""
