"""Copies of values. Byte strings are shared, everything else is copied by way of its encoding."""

from makoredis.data.encoding import decode_value, encode_moved
from makoredis.data.values import Stream, Value
from makoredis.data.values.stream_producers import DURATION_DEFAULT_SECONDS, SIZE_DEFAULT, Producers


def copy_value(value: Value) -> Value:
    """A value that shares nothing which can change."""
    return value if type(value) is bytes else decode_value(encode_moved(value))


def for_redis_8_8(stream: Stream) -> Stream:
    """Returns a copy of a stream without producers that has Redis's default limits for them.

    Such a stream is written in the RDB version of Redis 8.8.
    """
    copy = copy_value(stream)
    assert isinstance(copy, Stream)
    copy.producers = Producers(DURATION_DEFAULT_SECONDS, SIZE_DEFAULT)
    return copy
