"""Decides whether a reply agrees with the model's, where more than one reply is right."""

from itertools import pairwise
from typing import NamedTuple

import hiredis

from makoredis.data.rdb.payload import restore
from tests.swarm.contents import RELATIVE_MS, family_of

UNORDERED = [
    "SMEMBERS",
    "SUNION",
    "SINTER",
    "SDIFF",
    "HKEYS",
    "HVALS",
    "VSIM",
    "FT.SEARCH",
    "FT.TAGVALS",
    "FT._LIST",
    "FT.DICTDUMP",
    "FT.SUGGET",
]
UNORDERED += ["FUNCTION|LIST", "TS.MGET", "TS.MRANGE", "TS.MREVRANGE", "TS.QUERYINDEX", "TS.QUERYLABELS"]
SECONDS = ["TTL", "EXPIRETIME", "HTTL", "HEXPIRETIME"]
MILLISECONDS = ["PTTL", "PEXPIRETIME", "HPTTL", "HPEXPIRETIME"]
ESTIMATES = [
    "OBJECT|ENCODING",
    "OBJECT|REFCOUNT",
    "MEMORY|USAGE",
    "JSON.DEBUG",
    "XINFO|STREAM",
    "XINFO|CONSUMERS",
    "TS.INFO",
    "VINFO",
    "VLINKS",
    "FT.INFO",
    "FT.PROFILE",
    "FT.HYBRID",
    "FT.SPELLCHECK",
    "FT.GET",
    "FT.MGET",
    "FUNCTION|DUMP",
    "TDIGEST.INFO",
    "TDIGEST.QUANTILE",
    "TDIGEST.CDF",
    "TDIGEST.RANK",
    "TDIGEST.REVRANK",
    "TDIGEST.BYRANK",
    "TDIGEST.BYREVRANK",
    "TDIGEST.TRIMMED_MEAN",
    "PUBLISH",
    "SPUBLISH",
]
"""These replies depend on a value's history or on a node, so only their type is compared."""


class Error(NamedTuple):
    """An error reply."""

    text: str

    @property
    def code(self):
        return self.text.partition(" ")[0]


def new_reader():
    return hiredis.Reader(replyError=Error, notEnoughData=...)


def end_of_reply(data, at=0):
    """Returns where an encoded reply ends, which begins at a position."""
    left = 1
    while left:
        kind, head, at = data[at : at + 1], at + 1, data.index(b"\r\n", at) + 2
        count = int(data[head:at]) if kind in b"$=*~>%" else -1
        if kind in b"$=":
            at += count + 2 if count >= 0 else 0
        else:
            left += max(0, count) * (2 if kind == b"%" else 1)
        left -= 1
    return at


def elements_of(data):
    """Returns the encoded elements of an encoded array."""
    ends = [data.index(b"\r\n") + 2]
    while ends[-1] < len(data):
        ends.append(end_of_reply(data, ends[-1]))
    return [data[start:end] for start, end in pairwise(ends)]


def agrees(name, expected, found):
    if name in ("OBJECT|FREQ", "OBJECT|IDLETIME"):  # the eviction policy decides which of them is an error
        return (expected is None) == (found is None)
    if isinstance(expected, Error) and isinstance(found, Error):
        return expected.text in found.text or expected.code == found.code
    if type(expected) is not type(found):
        return False
    if name in SECONDS or name in MILLISECONDS:
        pairs = zip(expected, found, strict=True) if isinstance(found, list) else [(expected, found)]
        margin = RELATIVE_MS // (50_000 if name in SECONDS else 50)
        return all(one == other or (min(one, other) > 0 and abs(one - other) < margin) for one, other in pairs)
    if expected == found or name in ESTIMATES or _normal(name, expected) == _normal(name, found):
        return True
    return repr(expected) == repr(found)  # in RESP3 it may have a NaN


def through_lua(reply):
    """Returns a reply as a script passes it on. As in Redis, its integers become doubles, and the largest overflow."""
    if isinstance(reply, list):
        return [through_lua(each) for each in reply]
    if type(reply) is int:
        return rounded if (rounded := int(float(reply))) < 2**63 else -(2**63)
    return reply


def differs_in_bytes(words, expected, found, expected_bytes, found_bytes):
    """Equal replies and all errors need equal bytes. A parser takes several types for the same."""
    is_comparable = isinstance(found, Error) or repr(expected) == repr(found)
    return expected_bytes != found_bytes and is_comparable and words[0] != b"OBJECT"


def _normal(name, reply):
    if isinstance(reply, dict):
        return reply | {b"results": _normal(name, reply.get(b"results"))} if name == "FT.SEARCH" else reply
    if name in UNORDERED or name.startswith(("GEORADIUS", "GEOSEARCH")):
        return sorted(map(repr, reply)) if isinstance(reply, list) else reply
    match name:
        case "HGETALL":
            return sorted(zip(reply[::2], reply[1::2]))
        case "HSCAN" | "ZSCAN":
            return reply[0], _normal("HGETALL", reply[1])
        case "SSCAN":
            return reply[0], sorted(reply[1])
        case "KEYS":
            return sorted(filter(family_of, reply))
        case "MAKO|RANGE":
            return list(filter(family_of, reply))
        case "DUMP":  # every rest compares the contents of all dumps
            return type(restore(reply))
    return reply
