"""OBJECT: what is known of a value beside its content.

makoredis has one representation per type; ENCODING answers which one Redis 7.2 would have chosen, since clients and
their tests look at it. IDLETIME and FREQ come from `makoredis.data.uses`; FREQ counts only while
`maxmemory-policy` is one for LFU.
"""

from makoredis.base.errors import ClientError
from makoredis.commands.help import help_reply
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Cold
from makoredis.data.values import Array, Hash, ModuleValue, Stream, Value
from resp.numbers import parse_integer
from resp.replies import Reply

FREQUENCY_NOT_TRACKED = ClientError(
    "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching "
    "between policies at runtime LRU and LFU data will take some time to adjust."
)

_IDLE_TIME_NOT_TRACKED = ClientError(
    "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between policies "
    "at runtime LRU and LFU data will take some time to adjust."
)

_EMBEDDED_STRING_MAX = 44
_INTEGER_DIGITS_MAX = 20
_SHARED_INTEGERS = 10_000
_SHARED_REFERENCES = 2**31 - 1

_HELP = """\
ENCODING <key>
    Return the kind of internal representation used in order to store the value
    associated with a <key>.
FREQ <key>
    Return the access frequency index of the <key>. The returned integer is
    proportional to the logarithm of the recent access frequency of the key.
IDLETIME <key>
    Return the idle time of the <key>, that is the approximated number of
    seconds elapsed since the last access to the key.
REFCOUNT <key>
    Return the number of references of the value associated with the specified
    <key>."""


def encoding_of(value: Value, config: DataConfig) -> bytes:
    """The name of the representation that Redis would use."""
    if isinstance(value, bytes):
        return string_encoding(value)
    if isinstance(value, bytearray | ModuleValue):
        return b"raw"
    if isinstance(value, Array):
        return b"sliced-array"
    return b"stream" if isinstance(value, Stream) else value.encoding(config)


def string_encoding(value: bytes) -> bytes:
    """`int`, `embstr` or `raw`: that of a string set as a whole. One that was changed in place is always `raw`."""
    if len(value) <= _INTEGER_DIGITS_MAX and parse_integer(value) is not None:
        return b"int"
    return b"embstr" if len(value) <= _EMBEDDED_STRING_MAX else b"raw"


@command("OBJECT|ENCODING", "Returns the internal encoding of an object.")
def object_encoding(access: Access, key: bytes) -> bytes | None:
    content = access.find(key)
    if isinstance(content, Cold) and content.size > 2 * _EMBEDDED_STRING_MAX and content.kind in (bytes, bytearray):
        return b"raw"
    value = access.database.peek(key) if isinstance(content, Cold) else content
    if isinstance(value, Hash) and not value.form:  # the answer is kept in the value, so that must not be a copy
        value = access.database.get(key)
    return None if value is None else encoding_of(value, access.space.config)


@command("OBJECT|REFCOUNT", "Returns the reference count of a value of a key.")
def object_refcount(access: Access, key: bytes) -> int | None:
    value = access.find(key)
    if isinstance(value, Cold) and value.size <= _INTEGER_DIGITS_MAX:
        value = access.database.peek(key)
    if value is None:
        return None
    number = parse_integer(value) if isinstance(value, bytes) else None
    is_shared = number is not None and 0 <= number < _SHARED_INTEGERS and access.space.config.shares_integers
    return _SHARED_REFERENCES if is_shared else 1


@command("OBJECT|IDLETIME", "Returns the time since the last access to an object.")
def object_idletime(access: Access, key: bytes) -> int | None:
    if access.find(key) is None:
        return None
    if access.space.config.counts_uses:
        raise _IDLE_TIME_NOT_TRACKED
    return max(access.now_ms - access.database.last_use(key, access.now_ms), 0) // 1000


@command("OBJECT|FREQ", "Returns the logarithmic access frequency counter of an object.")
def object_freq(access: Access, key: bytes) -> int | None:
    if access.find(key) is None:
        return None
    if not access.space.config.counts_uses:
        raise FREQUENCY_NOT_TRACKED
    return access.use_count(key) or 0


@command("OBJECT|HELP", "Returns helpful text about the different subcommands.")
def object_help(access: Access) -> Reply:
    return help_reply("OBJECT", *_HELP.splitlines())
