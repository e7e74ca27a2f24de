"""Finds the time series of one database by their labels."""

from collections.abc import Collection, Sequence

from makoredis.data.tables import delete

Pair = tuple[bytes, bytes]
"""A label and its value."""


class LabelIndex:
    """Maps each pair to the keys that have it. A pair that only one key has, such as an id, needs no dict."""

    def __init__(self) -> None:
        self._keys: dict[Pair, bytes | dict[bytes, None]] = {}
        self._pairs: dict[bytes, Sequence[Pair]] = {}

    def keys_with(self, pair: Pair) -> Collection[bytes]:
        found = self._keys.get(pair)
        return () if found is None else (found,) if isinstance(found, bytes) else found

    def put(self, key: bytes, pairs: Sequence[Pair]) -> None:
        """Replaces the labels of a key. Without any, the key is forgotten."""
        if key in self._pairs:
            for pair in set(self._pairs[key]):
                self._remove(pair, key)
            delete(self._pairs, key)
        if pairs:
            self._pairs[key] = pairs
        for pair in pairs:
            found = self._keys.setdefault(pair, key)
            if isinstance(found, dict):
                found[key] = None
            elif found != key:
                self._keys[pair] = {found: None, key: None}

    def _remove(self, pair: Pair, key: bytes) -> None:
        found = self._keys[pair]
        if isinstance(found, bytes):
            delete(self._keys, pair)
            return
        delete(found, key)
        if len(found) == 1:
            self._keys[pair] = next(iter(found))
