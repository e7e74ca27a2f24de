"""The values that a command handler returns, before they become bytes.

A *reply* is one of

* `bytes` / `bytearray`: a bulk string; `int`: an integer; `None`: null; `list` / `tuple`: an array of replies;
* one of the small classes below, for what the Python types cannot say.

`bool`, `float` and `str` are refused by the encoder: each of them has two possible meanings on the wire, so the handler
has to choose one (`Boolean` or 0/1, `Double` or digits, `Simple` or bytes).

RESP2 lacks most of these kinds; the encoder maps them to what Redis 7.0 sends to a RESP2 client. What differs by more
than the encoding (ZRANGE WITHSCORES nests its pairs in RESP3 alone) is the handler's business: it knows the session's
protocol.

The frequent dataclasses have their own `__init__`, because a generated one is not compiled.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

from mypy_extensions import mypyc_attr

_LINE_BREAKS_TO_SPACES: Final = bytes.maketrans(b"\r\n", b"  ")


def one_line(text: bytes | str) -> bytes:
    """Makes a text fit on a line of the protocol, as Redis does: drops line breaks at its end, blanks inner ones."""
    line = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else bytes(text)
    if b"\n" in line or b"\r" in line:
        line = line.rstrip(b"\r\n").translate(_LINE_BREAKS_TO_SPACES)
    return line


class Simple:
    """A status such as `+OK`; encoded once, since nearly all of them are constants."""

    __slots__ = ("encoded", "text")

    def __init__(self, text: bytes | str) -> None:
        self.text = one_line(text)
        self.encoded = b"+%b\r\n" % self.text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Simple) and self.text == other.text

    def __hash__(self) -> int:
        return hash((Simple, self.text))

    def __repr__(self) -> str:
        return f"Simple({self.text!r})"


class Error:
    """An error reply; the text starts with its code (`ERR`, `WRONGTYPE`, ...) and carries no leading dash."""

    __slots__ = ("text",)

    def __init__(self, text: bytes | str) -> None:
        self.text = one_line(text)

    @property
    def code(self) -> bytes:
        """The first word, by which clients tell kinds of errors apart."""
        return self.text.partition(b" ")[0]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Error) and self.text == other.text

    def __hash__(self) -> int:
        return hash((Error, self.text))

    def __repr__(self) -> str:
        return f"Error({self.text!r})"


class NullArray:
    """The null of a reply that is an array otherwise: `*-1` in RESP2, where null strings differ; `_` in RESP3."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, NullArray)

    def __hash__(self) -> int:
        return hash(NullArray)

    def __repr__(self) -> str:
        return "NULL_ARRAY"


@mypyc_attr(serializable=True)
@dataclass(slots=True, init=False)
class Double:
    """A floating-point number; a bulk string of the same digits in RESP2."""

    value: float
    human: bool = False
    """Written with 17 decimals less trailing zeros (coordinates), instead of 17 significant digits (scores)."""

    def __init__(self, value: float, human: bool = False) -> None:
        self.value = value
        self.human = human


@dataclass(slots=True)
class Boolean:
    """True or false; `:1` or `:0` in RESP2."""

    value: bool


@dataclass(slots=True)
class BigNumber:
    """An integer beyond 64 bits; a bulk string in RESP2."""

    value: int


@mypyc_attr(serializable=True)
@dataclass(slots=True, init=False)
class Map:
    """Pairs of key and value in the order given; a flat array in RESP2."""

    pairs: Sequence[tuple[Reply, Reply]]

    def __init__(self, pairs: Sequence[tuple[Reply, Reply]]) -> None:
        self.pairs = pairs


@mypyc_attr(serializable=True)
@dataclass(slots=True, init=False)
class SetReply:
    """Members of a set in the order given; an array in RESP2."""

    members: Sequence[Reply]

    def __init__(self, members: Sequence[Reply]) -> None:
        self.members = members


@dataclass(slots=True)
class Push:
    """Something that no request asked for (a published message, an invalidation); an array in RESP2."""

    items: Sequence[Reply]


@dataclass(slots=True)
class Verbatim:
    """A text with a format of three letters, `txt` or `mkd`; a bulk string without the format in RESP2."""

    format: bytes
    text: bytes


@dataclass(slots=True)
class Attribute:
    """A reply with out-of-band facts on it; RESP2 gets the reply alone."""

    pairs: Sequence[tuple[Reply, Reply]]
    reply: Reply


@mypyc_attr(serializable=True)
@dataclass(slots=True, init=False)
class Raw:
    """Bytes that are encoded already, for the protocol of the session that gets them."""

    encoded: bytes

    def __init__(self, encoded: bytes) -> None:
        self.encoded = encoded


# The elements of arrays are left open: `list` is invariant, and handlers return `list[bytes]`, `list[int]` and so on.
Reply: TypeAlias = (
    bytes
    | bytearray
    | int
    | list[Any]
    | tuple[Any, ...]
    | Simple
    | Error
    | NullArray
    | Double
    | Boolean
    | BigNumber
    | Map
    | SetReply
    | Push
    | Verbatim
    | Attribute
    | Raw
    | None
)

OK: Final = Simple(b"OK")
PONG: Final = Simple(b"PONG")
QUEUED: Final = Simple(b"QUEUED")
NULL_ARRAY: Final = NullArray()
