"""The commands for effects on the types that modules define in Redis."""

import re
from collections.abc import Callable
from itertools import chain
from math import isnan
from typing import Any

from makoredis.commands.time_series.options import POLICIES
from makoredis.copying.feed.core_types import Command, number
from makoredis.data import effects as e
from makoredis.data.effects.documents import Place
from makoredis.data.json_text import decode, encode


def _real(value: float) -> bytes:
    return repr(value).encode()


def _path(place: Place) -> bytes:
    """A name in a path has no escapes but those of the backslash and the quote."""
    steps = (step if isinstance(step, int) else '"' + re.sub(r'["\\]', r"\\\g<0>", step) + '"' for step in place)
    return "".join(["$", *(f"[{step}]" for step in steps)]).encode()


def _json_set(it: e.JsonSet) -> list[Command]:
    texts = [encode(value) for value in decode(it.text)]
    return [("JSON.SET", it.key, _path(place), texts[at % len(texts)]) for at, place in enumerate(it.places)]


def _json_remove(it: e.JsonRemove) -> list[Command]:
    """Elements go last and from the end, so that no place moves before its turn."""
    members = [place for place in it.places if isinstance(place[-1], str)]
    elements = sorted((place for place in it.places if isinstance(place[-1], int)), reverse=True)
    return [("JSON.DEL", it.key, _path(place)) for place in (*members, *elements)]


def _json_splice(it: e.JsonSplice) -> list[Command]:
    commands: list[Command] = []
    texts = [encode(value) for value in decode(it.text)]
    for place, start, removed in it.arrays:
        if removed and not place and not start:  # JSON.DEL deletes a key whose root becomes empty
            commands.append(("JSON.ARRTRIM", it.key, b"$", number(removed), b"-1"))
        elif removed:
            commands.append(("JSON.DEL", it.key, b"%b[%d:%d]" % (_path(place), start, start + removed)))
        if texts:
            commands.append(("JSON.ARRINSERT", it.key, _path(place), number(start), *texts))
    return commands


def _series(it: e.TimeSeriesSet) -> list[Command]:
    settings = it.settings
    words = [b"RETENTION", number(settings.retention_ms), b"CHUNK_SIZE", number(settings.chunk_bytes)]
    words += [b"ENCODING", b"COMPRESSED" if settings.is_compressed else b"UNCOMPRESSED"]
    words += [b"DUPLICATE_POLICY", POLICIES[settings.duplicate_policy]] if settings.duplicate_policy else []
    words += [b"IGNORE", number(settings.ignore_ms), _real(settings.ignore_difference)]
    return [("TS.CREATE", it.key, *words, *([b"LABELS", *chain(*settings.labels)] if settings.labels else []))]


def _count_min(it: e.CountMinAdd) -> list[Command]:
    return [("CMS.INCRBY", it.key, *chain.from_iterable((item, number(amount)) for item, amount in it.amounts))]


def _suggestion(it: e.SuggestionPut) -> list[Command]:
    """FT.SUGADD passes over a score of 0 and refuses NaN, but a sum can be either."""
    add, payload = ("FT.SUGADD", it.key, it.text), (b"PAYLOAD", it.payload) if it.payload else ()
    if it.score and not isnan(it.score):
        return [(*add, _real(it.score), *payload)]
    term = b"inf" if it.score else b"1"
    return [(*add, term, *payload), (*add, b"-" + term, b"INCR")]


EFFECTS: dict[type, Callable[[Any], list[Command] | None]] = {
    e.JsonSet: _json_set,
    e.JsonRemove: _json_remove,
    e.JsonSplice: _json_splice,
    e.JsonAppend: lambda it: [("JSON.STRAPPEND", it.key, _path(place), encode(it.text)) for place in it.places],
    e.JsonMerge: lambda it: [("JSON.MERGE", it.key, _path(it.place), it.text)],
    e.BloomCreate: lambda it: [("BF.LOADCHUNK", it.key, b"1", it.header)],
    e.CuckooCreate: lambda it: [("CF.LOADCHUNK", it.key, b"1", it.header)],
    e.CuckooCompact: lambda it: [("CF.COMPACT", it.key)],
    e.CountMinCreate: lambda it: [("CMS.INITBYDIM", it.key, number(it.width), number(it.depth))],
    e.CountMinAdd: _count_min,
    e.TopKCreate: lambda it: [("TOPK.RESERVE", it.key, *map(number, (it.k, it.width, it.depth)), _real(it.decay))],
    e.TDigestAdd: lambda it: [("TDIGEST.ADD", it.key, *map(_real, it.values))],
    e.TimeSeriesSet: _series,
    e.TimeSeriesPut: lambda it: [("TS.ADD", it.key, number(it.timestamp), _real(it.value), b"ON_DUPLICATE", b"LAST")],
    e.TimeSeriesAdvance: lambda it: [],  # a replica's TS.ADD and TS.DEL keep its open buckets
    e.VectorSetRemove: lambda it: [("VREM", it.key, it.element)],
    e.VectorSetDescribe: lambda it: [("VSETATTR", it.key, it.element, it.attributes)],
    e.SuggestionPut: _suggestion,
    e.SuggestionRemove: lambda it: [("FT.SUGDEL", it.key, it.text)],
}
