"""Rewrites commands that Redis logs in a form which makoredis, like Redis 7.4, refuses from a client.

* An approximate trim is logged as an exact one, and keeps its LIMIT. A Redis that replays it ignores the limit.
* XADD is logged with IDMP and the id that it was given. A duplicate is logged too, with `*`, and must add nothing.
* Redis 8.8 takes options behind the fields of a hash, and logs them there.
* Redis 8.12 has internal commands for compressed bitmaps, which are strings here, and gives a Top-K its random seed.
* Up to Redis 7.0, XSETID can go below the id of a deleted entry.
* Each master of a Redis Cluster loads the same function libraries.
"""

from typing import Final

from makoredis.client.wire import plain
from makoredis.commands.stream_arguments import parse_id
from makoredis.copying.loader.target import Target, as_dict
from makoredis.data.values.stream import ID_MAX, id_text
from resp.parser import Request

_WORDS_PER_FIELD: Final = {
    **dict.fromkeys((b"HEXPIRE", b"HPEXPIRE", b"HEXPIREAT", b"HPEXPIREAT", b"HGETEX"), 1),
    b"HSETEX": 2,
}
_SEEDED: Final = {b"TOPK._ADD_SEEDED": b"TOPK.ADD", b"TOPK._INCRBY_SEEDED": b"TOPK.INCRBY"}
"""A seed follows the key."""
_PRODUCER_OPTIONS: Final = {b"IDMP": 3, b"IDMPAUTO": 2}
_STREAM_OPTIONS: Final = {
    **dict.fromkeys((b"NOMKSTREAM", b"KEEPREF", b"DELREF", b"ACKED"), 1),
    **dict.fromkeys((b"MAXLEN", b"MINID", b"LIMIT"), 2),
    **_PRODUCER_OPTIONS,
}
"""The number of words in each, without a `=` or `~`."""


def client_form(request: Request) -> Request:
    """A logged write, whose name is in capitals, as a client may send it.

    Raises: ValueError or IndexError if it is malformed.
    """
    if request[0] in (b"XADD", b"XTRIM"):
        return _stream_form(request)
    if request[0] in _WORDS_PER_FIELD:
        return _with_fields_last(request)
    if request[0] == b"FUNCTION" and request[1].upper() == b"LOAD":
        return [*request[:2], b"REPLACE", request[-1]]
    return request


def before_xsetid(target: Target, db: int, key: bytes, last: bytes) -> list[Request]:
    """Returns a command that lowers a stream's highest deleted id to a new last id, if it is above. Raises: Refused."""
    (reply,) = target.send([(db, (b"XINFO", b"STREAM", key))])
    if not isinstance(reply, list):  # XSETID will report the missing key
        return []
    deleted = as_dict(plain(reply))["max-deleted-entry-id"].encode()
    if (parse_id(last) or 0) >= (parse_id(deleted) or 0):
        return []
    return [[b"XSETID", key, id_text(ID_MAX), b"MAXDELETEDID", last]]


def with_public_name(request: Request) -> Request:
    """Returns the command that a client has sent, for one that Redis logs under an internal name."""
    if request[0] == b"BITROAROP":
        return [b"BITOP", *request[1:]]
    name = _SEEDED.get(request[0])
    return request if name is None else [name, *request[1:2], *request[3:]]


def changes_nothing(request: Request) -> bool:
    """Returns whether a logged write is an XADD that has added nothing, or only changes a bitmap's encoding."""
    if request[0] != b"XADD":
        return request[0] == b"BITCONVERT"  # the command behind it creates a missing key
    options, rest = _stream_options(request)
    return rest[:1] == [b"*"] and any(option[0].upper() in _PRODUCER_OPTIONS for option in options)


def _stream_form(request: Request) -> Request:
    options, rest = _stream_options(request)
    trims = [option for option in options if option[0].upper() in (b"MAXLEN", b"MINID")]
    is_approximate = any(trim[1] == b"~" for trim in trims)  # Redis has not written it, and its limit counts
    kept = [word for option in options if is_approximate or option[0].upper() != b"LIMIT" for word in option]
    has_producer = any(option[0].upper() in _PRODUCER_OPTIONS for option in options)
    return [*request[:2], *[b"REPLAYED"] * has_producer, *kept, *rest]


def _stream_options(request: Request) -> tuple[list[Request], Request]:
    """Returns the options of XADD or XTRIM, and the words behind them. A field may be called LIMIT too."""
    options, at = list[Request](), 2
    while at < len(request) and (name := request[at].upper()) in _STREAM_OPTIONS:
        has_sign = name in (b"MAXLEN", b"MINID") and request[at + 1 : at + 2] in ([b"="], [b"~"])
        length = _STREAM_OPTIONS[name] + has_sign
        options.append(request[at : at + length])
        at += length
    return options, request[at:]


def _with_fields_last(request: Request) -> Request:
    start = 2
    while request[start].upper() != b"FIELDS":
        start += 1
    end = start + 2 + _WORDS_PER_FIELD[request[0]] * int(request[start + 1])
    return request[:start] + request[end:] + request[start:end]
