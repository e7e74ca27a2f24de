"""Redis 8 judges whole sequences of `twins`, if MAKOREDIS_REDIS_8 names one.

It has the commands that the usual referee lacks. Its clock is another, so no deadline of a sequence may be near.
"""

import os
import re
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.compat.conftest import connect
from tests.compat.harness import NetworkSide
from tests.compat.newer_servers import running
from tests.swarm.contents import short
from tests.swarm.model import PICKS, is_random_write, name_of
from tests.swarm.referee import are_equal_numbers
from tests.swarm.replies import MILLISECONDS, SECONDS, Error, agrees, new_reader
from tests.swarm.weights import Words

VARIABLE = "MAKOREDIS_REDIS_8"
SUBJECTS = ("strings", "numbers", "bits", "lists", "hashes", "field-deadlines", "sets", "sorted-sets", "geo")
SUBJECTS += ("streams", "newer-options", "arrays", "hyperloglogs")
UNJUDGED = (*PICKS, "DUMP", "OBJECT", "MEMORY", "PFDEBUG", "XINFO|STREAM", "XINFO|CONSUMERS", "ARINFO")
"""These replies depend on chance, or on the form of a value."""
NOT_REPLAYED = (b"MAKO.LOAD", b"DELIFEQ", b"REPLAYED", b"BYPOLYGON", b"~", b"XSETID")
"""Redis 8 lacks these words, or their effect depends on the form of a value or on `max-deleted-entry-id`."""


def is_there() -> bool:
    return os.access(os.environ.get(VARIABLE, ""), os.X_OK)


def has(words: Words) -> bool:
    """Returns whether a sequence may have a command. Some forms are Valkey's."""
    is_valkeys = (words[0] == b"HSETEX" and words[2] in (b"NX", b"XX")) or (words[0] == b"BITCOUNT" and len(words) == 3)
    return not is_valkeys and {*words}.isdisjoint(NOT_REPLAYED)


def judge(sequences: Iterable[Iterable[tuple[int, Words, Any]]]) -> None:
    """Each sequence has the times, the commands and the replies of one keyspace."""
    with TemporaryDirectory() as folder, running(VARIABLE, Path(folder)) as path:
        redis = NetworkSide(lambda: connect(path))
        for steps in sequences:
            redis.reset(2)
            for _, words, reply in steps:
                _judge(redis, words, reply)
        redis.close()


def _judge(redis: NetworkSide, words: Words, reply: Any) -> None:
    name, reader = name_of(words), new_reader()
    if is_random_write(words):
        if reply and not isinstance(reply, Error):
            popped = [b"SREM", words[1], *(reply if isinstance(reply, list) else [reply])]
            redis.execute(popped if name == "SPOP" else [*words[:2], reply, *words[3:]])
        return
    redis.execute([b"MULTI"])  # nothing blocks there
    redis.execute(words)
    reader.feed(redis.execute([b"EXEC"]))
    theirs = theirs if isinstance(theirs := reader.gets(), Error) else theirs[0]
    if name.startswith(UNJUDGED):
        return
    theirs, reply = _comparable(words, theirs), _comparable(words, reply)
    is_right = agrees(name, theirs, reply) or are_equal_numbers(theirs, reply)
    assert is_right, f"Redis 8 replies otherwise: {short(words)}: {short(theirs)}, not {short(reply)}"


def _comparable(words: Words, reply: Any) -> Any:
    """Returns a reply without its idle times and deadlines, and without the last digits of coordinates."""
    if isinstance(reply, bytes) and words[0].startswith(b"GEO") and re.fullmatch(rb"\d+\.\d{5,}", reply):
        return round(float(reply), 9)
    if isinstance(reply, int) and words[0].decode() in SECONDS + MILLISECONDS:
        return min(reply, 1)
    if not isinstance(reply, list):
        return reply
    if len(reply) == 4 and (words[0] == b"XPENDING" or b"CLAIM" in words) and isinstance(reply[2], int):
        return [*reply[:2], reply[3]]
    return [_comparable(words, each) for each in reply]
