"""The function libraries and index definitions that a node's clients see."""

from hashlib import sha1
from typing import Final

from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.effects import DeleteDefinition, DeleteLibrary, PutDefinition, PutLibrary
from makoredis.data.keyspace import Keyspace
from makoredis.txn.follower import Local, Snapshot
from makoredis.txn.shard.participant import Participant

CHANGES: Final = (PutLibrary, DeleteLibrary, PutDefinition, DeleteDefinition)
"""The effects on them, which are each other's inverses."""


def _digest(content: bytes) -> bytes:
    return sha1(content, usedforsecurity=False).digest()


class CommittedDefinitions:
    """A copy of the metadata group's state without what its leader has executed and may still roll back."""

    def __init__(self, space: Keyspace) -> None:
        self._space = space
        self._source: Local | None = None
        self._ts = 0
        self.copy_ts = 0
        """Of the last copy from the metadata leader. It counts until this node's own replica is as new."""
        self._digested: dict[bytes, bytes] | None = None
        self._by_source: dict[bytes, bytes] = {}
        self._digest: list[bytes] = []

    def digest_of(self, libraries: dict[bytes, bytes]) -> list[bytes]:
        """Returns one digest of all libraries of the copy, in a list. A change makes a new dict."""
        if libraries is not self._digested:
            if libraries != self._digested:
                known = self._by_source
                self._by_source = {source: known.get(source) or _digest(source) for source in libraries.values()}
                self._digest = [_digest(b"".join(sorted(self._by_source.values())))]
            self._digested = libraries
        return self._digest

    def adopt(self, libraries: dict[bytes, bytes], catalog: dict[bytes, bytes], ts: int) -> None:
        """Takes the metadata leader's state."""
        self._space.libraries, self._space.catalog, self.copy_ts = libraries, catalog, ts

    def of(self, snapshot: Snapshot) -> Keyspace:
        """The state at the timestamp of that group's snapshot."""
        local, space = snapshot.local[METADATA], self._space
        if snapshot.ts >= self.copy_ts and (local is not self._source or snapshot.ts != self._ts):
            self._source, self._ts = local, snapshot.ts
            space.libraries, space.catalog = dict(local.space.libraries), dict(local.space.catalog)
            for item in reversed(local.pending.items) if isinstance(local, Participant) else ():
                for undo in reversed(item.undo):
                    if isinstance(undo, CHANGES):
                        undo.apply(space)
        return space
