"""A copy-on-write view of a JSON document, which gives its text in short pieces.

An effect reports each array or object before it changes it. Its inverse need not, as with `frozen_buffers`.
"""

from collections.abc import Iterator

from makoredis.data.json_text import Json, encode

STEP_BYTES = 4096
"""About the longest piece."""
_VALUE_BYTES = 16
"""What a value counts for beside the length of its strings."""

_Content = tuple[list[str] | None, list[Json]]
"""An object's names, or None for an array; and the values."""


class FrozenJson:
    """A document as it was at one moment."""

    def __init__(self, root: Json) -> None:
        self._root = root
        self._saved: dict[int, tuple[Json, _Content]] = {}
        """By id, the arrays and objects that have changed since. The reference keeps an id from being used again."""

    def note(self, container: Json) -> None:
        """An array or object is about to change."""
        if id(container) not in self._saved:
            self._saved[id(container)] = container, _content(container)

    def pieces(self) -> Iterator[bytes]:
        return self._pieces(self._root)

    def _pieces(self, value: Json) -> Iterator[bytes]:
        if type(value) is str:
            yield b'"'
            for start in range(0, len(value), STEP_BYTES):
                yield encode(value[start : start + STEP_BYTES])[1:-1]
            yield b'"'
        elif type(value) is dict or type(value) is list:
            saved = self._saved.get(id(value))
            names, values = _content(value) if saved is None else saved[1]
            yield b"[" if names is None else b"{"
            yield from self._elements(names, values)
            yield b"]" if names is None else b"}"
        else:
            yield encode(value)

    def _elements(self, names: list[str] | None, values: list[Json]) -> Iterator[bytes]:
        """Encodes as many at once as fit into a piece, and descends into one that does not."""
        at, count = 0, 1
        while at < len(values):
            if at:
                yield b","
            while True:
                run: Json = values[at : at + count]
                if names is not None:
                    run = dict(zip(names[at : at + count], run))
                if (fits := self._fits(run)) or count == 1:
                    break
                count //= 2
            if fits:
                yield encode(run)[1:-1]
                at, count = at + count, count + 1 + count // 16
                continue
            if names is not None:
                yield from self._pieces(names[at])
                yield b":"
            yield from self._pieces(values[at])
            at += 1

    def _fits(self, run: Json) -> bool:
        """Whether it is short, and nothing in it has changed."""
        left, found = STEP_BYTES, [run]
        for value in found:
            if type(value) is str:
                left -= len(value)
            elif type(value) is dict or type(value) is list:
                left -= _VALUE_BYTES * len(value)
                if left < 0 or id(value) in self._saved:
                    return False
                found += value
                if type(value) is dict:
                    found += value.values()
        return left >= 0


def _content(container: Json) -> _Content:
    if isinstance(container, dict):
        return list(container), list(container.values())
    assert isinstance(container, list)
    return None, container.copy()
