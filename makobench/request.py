"""Requests that are encoded once and sent many times, and the names of their keys."""

from collections.abc import Sequence
from functools import cache
from hashlib import sha1
from itertools import count
from typing import NamedTuple

import hiredis
from redis.crc import REDIS_CLUSTER_HASH_SLOTS, key_slot

PREFIX = "makobench:"
"""Of every key that makobench writes. It deletes no others."""

Command = tuple[str | int | bytes, ...]


class Request(NamedTuple):
    """One transaction: a command, a script call or a MULTI block."""

    kind: str
    data: bytes
    replies: int
    slot: int
    """Of the key that decides where a cluster-aware client sends it."""


def packed(words: Command) -> bytes:
    """Numbers are formatted here: hiredis crashes if a signal handler raises while it formats one."""
    texts = tuple([word if isinstance(word, (str, bytes)) else str(word) for word in words])
    data: bytes = hiredis.pack_command(texts)  # type: ignore[arg-type]
    return data


def prepare(kind: str, key: str, *commands: Command) -> Request:
    data = b"".join([packed(each) for each in commands])
    return Request(kind, data, len(commands), key_slot(key.encode()))


def command(kind: str, name: str, key: str, *arguments: str | int) -> Request:
    """A command whose first argument is its key."""
    return prepare(kind, key, (name, key, *arguments))


def multi(kind: str, *commands: Command) -> Request:
    """A MULTI block, routed by the key of its first command."""
    return prepare(kind, str(commands[0][1]), ("MULTI",), *commands, ("EXEC",))


def confirmed(request: Request, reads: frozenset[bytes]) -> Request:
    """Returns a request that also waits until its writes, if it has any, are on the disks of two servers."""
    reader = hiredis.Reader()
    reader.feed(request.data)
    if all(words[0].lower() in reads for words in iter(reader.gets, False)):
        return request
    return request._replace(data=request.data + packed(("WAITAOF", 1, 1, 0)), replies=request.replies + 1)


def script_call(kind: str, source: str, keys: Sequence[str], arguments: Sequence[str | int]) -> Request:
    """An EVALSHA, routed by its first key."""
    return prepare(kind, keys[0], ("EVALSHA", _digest(source), len(keys), *keys, *arguments))


@cache
def _digest(source: str) -> str:
    return sha1(source.encode(), usedforsecurity=False).hexdigest()


@cache
def partition_prefix(number: int, partitions: int) -> str:
    """A key prefix whose hash tag lies in the middle of the `number`th of equal slot ranges, counted from 0.

    Servers divide the slots among their shards in equal ranges too, so each shard gets a run of consecutive partitions.
    """
    slot = (2 * number + 1) * REDIS_CLUSTER_HASH_SLOTS // (2 * partitions)
    margin = REDIS_CLUSTER_HASH_SLOTS // (8 * partitions)
    prefixes = (f"{PREFIX}{{{number}.{salt}}}:" for salt in count())
    return next(prefix for prefix in prefixes if abs(key_slot(prefix.encode()) - slot) <= margin)
