"""Two ways to declare a plain record: `@record` for what stays in memory, `Wire` for what goes to disk or to a peer.

* `@record` is a slotted dataclass at run time which the type checker treats as frozen: building one costs 0.15 µs,
  where `dataclass(frozen=True, slots=True)` costs 0.93 µs (CPython 3.11).
* `Wire` is a frozen msgspec struct, encoded by position. Its fields are a file format: append, never reorder.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar, dataclass_transform

import msgspec

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def record(cls: type[T]) -> type[T]:
    """Makes a class a slotted record, immutable by type check."""
    return dataclass(slots=True)(cls)


if TYPE_CHECKING:
    from dataclasses import field as field

    class _StructMeta(type):
        """That of msgspec's structs. It tells mypyc that they are classes of Python's, whoever derives from them."""

    @dataclass_transform(frozen_default=True, field_specifiers=(field,))
    class Wire(metaclass=_StructMeta):
        """Base of all records with a binary form. Subclasses in a union carry a `tag`."""

        def __init_subclass__(cls, tag: int | None = None, frozen: bool = True) -> None: ...

    _Wire = TypeVar("_Wire", bound=Wire)

    def changed(record: _Wire, /, **fields: Any) -> _Wire:
        """The same with other values in these fields."""

    def fields_of(record: Wire, /) -> dict[str, Any]: ...

else:
    from msgspec import field as field

    changed = msgspec.structs.replace
    fields_of = msgspec.structs.asdict

    class Wire(msgspec.Struct, frozen=True, array_like=True, gc=False):
        """Base of all records with a binary form. Subclasses in a union carry a `tag`."""


def wire_decoder(kind: Any) -> Callable[[bytes], Any]:
    """A function that turns bytes into `kind` (a Wire class or a union of tagged ones).

    Raises (the function): msgspec.ValidationError or msgspec.DecodeError on bytes that are not of that kind.
    """
    return msgspec.msgpack.Decoder(kind).decode


wire_encode: Callable[[Any], bytes] = msgspec.msgpack.Encoder().encode
"""Raises: msgspec.EncodeError where a single string has 4 GB or more."""


def to_wire_text(text: str) -> str:
    """For a `str` field that may quote a client's bytes (`printable`): msgpack refuses text that is not UTF-8."""
    return text.encode(errors="surrogateescape").decode("latin-1")


def from_wire_text(text: str) -> str:
    return text.encode("latin-1", "replace").decode(errors="surrogateescape")
