"""Marks the target of a restore or an import until its copy is whole (docs/adr/0286)."""

from makoredis.client.cluster import attempts
from makoredis.client.wire import Refused, database_sizes
from makoredis.copying.loader.target import PATIENCE_SECONDS, Target


class CopyMark:
    """This is the mark of one load. Methods raise Refused."""

    def __init__(self, target: Target, kind: str, source: str) -> None:
        self._target = target
        self._name = kind.encode(), source.encode(errors="replace")

    def set(self, *, hides_keys: bool) -> None:
        """Records the load. If it `hides_keys`, clients get LOADING until it has ended."""
        self._change(b"BEGIN", *self._name, b"%d" % hides_keys)

    def clear(self, *, ends_others: bool = False) -> None:
        """Removes the mark, and those of earlier loads if this one has replaced their keys."""
        self._change(*([b"ABANDON"] if ends_others else [b"END", *self._name]))

    def _change(self, *words: bytes) -> None:
        """Repeats a change until nothing is left to change, because one that overlaps with another is dropped."""
        self._target.ask(b"MAKO", b"RESTORE", *words)
        for _ in attempts(PATIENCE_SECONDS):
            if self._target.ask(b"MAKO", b"RESTORE", *words) is None:
                return
        raise Refused(f"{self._target.address.place} has not stored the mark of this copy")


def is_empty(target: Target) -> bool:
    """Returns False also if the user may not count the keys. Raises: Refused."""
    may_count = target.facts.get("may_count_keys")
    return bool(may_count) and target.send([(0, (b"DBSIZE",))]) == [0] and not target.repeatable(database_sizes)
