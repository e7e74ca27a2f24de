"""Marks the target of a restore or an import until its copy is whole (docs/adr/0286)."""

import hashlib
import secrets
import sys
from collections.abc import Iterable
from pathlib import Path

from makoredis.client.cluster import attempts
from makoredis.client.wire import Refused, database_sizes
from makoredis.copying.loader.target import PATIENCE_SECONDS, Occupied, Target, as_dict
from makoredis.server.state.takeovers import HIDDEN_BY_OTHER


def checksum(paths: Iterable[Path]) -> str:
    """Returns the identity of a load's files. Their names are none: every Redis calls its file dump.rdb.

    Raises: OSError.
    """
    digest = hashlib.sha256()
    for path in paths:
        with path.open("rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return digest.hexdigest()


class CopyMark:
    """This is the record of one load. Methods raise Fenced and Refused."""

    def __init__(self, target: Target, kind: str, source: str, identity: str) -> None:
        """Health names the load by its `source`. Two loads with the same `identity` write the same keys."""
        self._target = target
        self._kind = kind
        self._name = kind.encode(), source.encode(errors="replace")
        self._identity, self._token = identity.encode(), secrets.token_hex(8).encode()
        self._replaces_all = False

    def set(self, *, hides_keys: bool, replaces_all: bool = False) -> None:
        """Records the load in place of its earlier attempts, or of all loads, and so fences their processes.

        If it `hides_keys`, clients get LOADING until it has ended. Raises: Occupied if another copy hides them.
        """
        self._replaces_all = replaces_all
        words = (self._identity, self._token, *[b"ALL"] * replaces_all) if self._target.checks_tokens else ()
        try:
            self._change(b"BEGIN", *self._name, b"%d" % hides_keys, *words)
        except Refused as error:
            if not str(error).startswith(HIDDEN_BY_OTHER):
                raise
            raise Occupied(f"nothing was changed: {str(error).removeprefix('ERR ')}") from None
        self._target.attach(self._token, self._kind)

    def clear(self) -> None:
        """Removes the record, and warns of the others, whose keys may be missing."""
        target = self._target
        target.attach(self._token, self._kind)  # a load that was replaced after its last write has failed too
        target.detach()
        if target.checks_tokens:
            self._change(b"END", self._token)
        else:
            self._change(*([b"ABANDON"] if self._replaces_all else [b"END", *self._name]))
        for problem in as_dict(target.look(b"MAKO", b"STATUS", b"LOCAL") or []).get("unfinished_copies", ()):
            print(f"warning: {problem}", file=sys.stderr, flush=True)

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
