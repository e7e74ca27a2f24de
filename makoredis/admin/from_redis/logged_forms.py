"""Rewrites commands that Redis logs in a form which makoredis, like Redis 7.4, refuses from a client.

* An approximate trim is logged as an exact one, and keeps its LIMIT. A Redis that replays it ignores the limit.
* Redis 8.8 takes options behind the fields of a hash, and logs them there.
* Up to Redis 7.0, XSETID can go below the id of a deleted entry.
* Each master of a Redis Cluster loads the same function libraries.
"""

from typing import Final

from makoredis.admin.common.wire import plain
from makoredis.admin.loader.target import Target, as_dict
from makoredis.commands.stream_arguments import parse_id
from makoredis.data.values.stream import ID_MAX, id_text
from resp.parser import Request

_WORDS_PER_FIELD: Final = {
    **dict.fromkeys((b"HEXPIRE", b"HPEXPIRE", b"HEXPIREAT", b"HPEXPIREAT", b"HGETEX"), 1),
    b"HSETEX": 2,
}
_STREAM_FLAGS: Final = (b"NOMKSTREAM", b"KEEPREF", b"DELREF", b"ACKED")


def client_form(request: Request) -> Request:
    """A logged write, whose name is in capitals, as a client may send it.

    Raises: ValueError or IndexError if it is malformed.
    """
    if request[0] in (b"XADD", b"XTRIM"):
        return _without_limit(request)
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


def _without_limit(request: Request) -> Request:
    """Only options are looked at: a key or a field may be called LIMIT too."""
    kept, at = request[:2], 2
    while at < len(request):
        word = request[at].upper()
        if word in (b"MAXLEN", b"MINID"):
            if request[at + 1] == b"~":
                return request  # not written by Redis; its limit counts
            length = 3 if request[at + 1] == b"=" else 2
        elif word == b"LIMIT":
            length = 2
        elif word in _STREAM_FLAGS:
            length = 1
        else:
            break
        if word != b"LIMIT":
            kept += request[at : at + length]
        at += length
    return kept + request[at:]


def _with_fields_last(request: Request) -> Request:
    start = 2
    while request[start].upper() != b"FIELDS":
        start += 1
    end = start + 2 + _WORDS_PER_FIELD[request[0]] * int(request[start + 1])
    return request[:start] + request[end:] + request[start:end]
