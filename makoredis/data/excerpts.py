"""Stands in for a list or stream that is too large to be sent to a transaction's coordinator.

An *excerpt* has the value's length, its groups, and the elements that queues use: those at both ends, and behind each
group's position. Pages that cannot be read take the place of the rest. So a command on an excerpt has the effects and
the reply that it would have on the value, or else fails and is rolled back. A step that fails behind others, which may
have used the excerpt up, runs again with a new one.
"""

from collections.abc import Iterable
from itertools import groupby
from typing import Any

from makoredis.base.errors import NotInExcerpt
from makoredis.base.record import Wire, wire_decoder, wire_encode
from makoredis.data.encoding_stream import decode_node, decode_stream, encode_node, encode_stream
from makoredis.data.values import List, Stream
from makoredis.data.values.list_blocks import block_bytes, elements_of, length_of
from makoredis.data.values.page import Page
from makoredis.data.values.stream import nodes_of, pack_id, unpack_id

LETTER = b"p"
_QUICKLIST = 2
"""See `List.form`."""
LENGTH = 256
BYTES_MAX = 1 << 20
"""At each place an excerpt has at least so many elements, or bytes."""

COPY_REFUSAL = "this command would copy a list or stream that is larger than maxmemory allows"


def refusal() -> NotInExcerpt:
    return NotInExcerpt(
        f"{COPY_REFUSAL}; if its keys are in different shards, give them one hash tag, or bring their slots together "
        "with `makoctl reshard`"
    )


class _Gap(Wire, tag=1):
    count: int
    size: int
    node_count: int
    key: bytes
    last_id: bytes


class _Items(Wire, tag=2):
    """Elements, or encoded nodes."""

    items: list[bytes]


class _Excerpt(Wire):
    runs: list[_Gap | _Items]
    stream: bytes
    """Without its entries; empty for a list."""


_decode = wire_decoder(_Excerpt)


class _Missing:
    """The `PageContent` of a gap."""

    number = 0

    def read(self) -> Any:
        raise refusal()

    take = encoded = read

    def release(self, value: Any) -> None:
        """There is no disk."""

    def copy_bytes_max(self) -> float:
        return 0


def encode_excerpt(value: List | Stream) -> bytes:
    """For `decode_value`. Raises: Unreadable."""
    runs: list[Any] = value.blocks if isinstance(value, List) else value.nodes
    kept = {*_first(runs, range(len(runs))), *_first(runs, reversed(range(len(runs))))}
    for group in value.groups.values() if isinstance(value, Stream) else ():
        kept.update(_first(runs, (at for at, run in enumerate(runs) if run.last_id > group.last_id)))
    shown: list[_Gap | _Items] = []
    for is_kept, places in groupby(range(len(runs)), kept.__contains__):
        some = [runs[at] for at in places]
        if not is_kept:
            shown.append(_gap(some, is_stream=isinstance(value, Stream)))
        elif isinstance(value, List):
            shown.append(_Items([element for run in some for element in elements_of(run)]))
        else:
            shown.append(_Items([encode_node(node) for run in some for node in nodes_of(run)]))
    outline = encode_stream(value.without_entries()) if isinstance(value, Stream) else b""
    return LETTER + wire_encode(_Excerpt(shown, outline))


def _count(run: Any) -> int:
    return length_of(run) if type(run) in (bytes, list) else int(run.count)


def _size(run: Any) -> int:
    return block_bytes(run) if type(run) in (bytes, list) else int(run.listpack_bytes())


def _first(runs: list[Any], places: Iterable[int]) -> list[int]:
    """As many as an excerpt has at one place. A group may be at the end of the first."""
    found: list[int] = []
    count = size = 0
    for at in places:
        if count >= LENGTH or size >= BYTES_MAX:
            break
        count, size = (count + _count(runs[at]), size + _size(runs[at])) if found else (0, 0)
        found.append(at)
    return found


def _gap(runs: list[Any], *, is_stream: bool) -> _Gap:
    """It counts as large, because a push would otherwise extend it, also in a rollback."""
    count, size = sum(map(_count, runs)), max(BYTES_MAX, sum(map(_size, runs)))
    if not is_stream:
        return _Gap(count, size, 0, b"", b"")
    node_count = sum([run.node_count if type(run) is Page else 1 for run in runs])
    return _Gap(count, size, node_count, pack_id(runs[0].key), pack_id(runs[-1].last_id))


def decode_excerpt(body: bytes) -> List | Stream:
    excerpt: _Excerpt = _decode(body)
    value = decode_stream(excerpt.stream) if excerpt.stream else List()
    for run in excerpt.runs:
        if isinstance(run, _Gap):
            ids = unpack_id(run.key), unpack_id(run.last_id)
            value.add_pages([Page(_Missing(), run.count, run.size, run.node_count, *ids)])
        elif isinstance(value, List):
            value.extend(run.items)
        else:
            for node in run.items:
                value.append_node(decode_node(node))
    if isinstance(value, List):
        value.keep_form(_QUICKLIST)
    return value
