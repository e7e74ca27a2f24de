"""WATCH within one transaction at a leader.

A watched key's version is the timestamp of the transaction that ran the WATCH. Later transactions have higher ones, but
writes that follow in the same transaction do not. Those are found here, by their place among its effects.

The shard keeps exact write times only for the watches that outlast the transaction.
"""

from makoredis.data.access import Access
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import EXEC, UNWATCH
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.request import Request
from makoredis.txn.dedup.records import Origin
from makoredis.txn.shard.participant import Participant


class Watching:
    """The keys that the requests of one transaction have watched."""

    def __init__(self, participant: Participant, access: Access, incarnation: int) -> None:
        self._participant = participant
        self._access = access
        self._incarnation = incarnation
        """The requests of this node's clients do not state it."""
        self._watched: dict[Request, dict[Name, int]] = {}
        """By request and key, how many effects preceded the WATCH."""
        self._written: dict[tuple[int, bytes | None], int] = {}
        """By key, how many effects there were behind its last write."""
        self._seen_count = 0
        self._consumed: dict[tuple[Request, int], dict[Name, int]] = {}
        """By request and position, what a block has taken out of `_watched`."""
        self._is_missing: dict[Name, bool] = {}
        """By key, whether it was missing from the start of the transaction to its first WATCH."""
        self._guarded: list[tuple[Request, int]] = []
        """Each of these requests has brought watches for the block at this position."""

    def follow(self, request: Request, route: Route, argv: list[bytes]) -> None:
        """Runs WATCH or UNWATCH."""
        access = self._access
        if route.kind == UNWATCH:
            self._watched.pop(request, None)
            return
        written = set(self._changed({(access.number, key): 0 for key in argv[1:]}))
        for key in argv[1:]:
            # `peek` deletes a key that has expired, which must not count as a change later.
            # A flush has to end the earlier watches of a key that cannot be deleted now, or that it has just removed.
            name = (access.number, key)
            is_missing = access.find(key) is None and access.database.stored(key) is None
            self._is_missing.setdefault(name, is_missing and name not in written)
            self._watched.setdefault(request, {}).setdefault(name, len(access.effects))

    def allows_exec(self, request: Request, at: int) -> bool:
        """Whether the keys that are watched for the block at a position are unchanged. They are watched no longer."""
        watched = self._consumed[request, at] = self._watched.pop(request, {})
        if self._changed(watched):
            return False
        watches = request.watches
        if not watches or any(route.kind & (EXEC | UNWATCH) for route in request.routes[:at]):
            return True
        self._guarded.append((request, at))
        is_written = self._changed({(watch.db, watch.key): 0 for watch in watches})
        return not is_written and self._participant.watches_hold(watches)

    def restore(self, request: Request, at: int) -> None:
        """Watches the keys of a block again that was rolled back, and will run in a later transaction."""
        watched = self._consumed.pop((request, at), None)
        if watched is not None:
            self._watched[request] = watched

    def end(self) -> None:
        """The transaction is complete: tells each request which of its watched keys have changed already."""
        written = self._participant.written
        for request, at in self._guarded:
            if at < request.count:  # else the block runs again
                for watch in request.watches:
                    written.unwatch(watch.db, watch.key, self._origin(request))
        for request, watched in self._watched.items():
            for name in watched:
                written.watch(name[0], name[1], self._origin(request), is_missing=self._is_missing[name])
            changed = self._changed(watched)
            if changed:
                request.own_notes().dirty.extend(changed)

    def _origin(self, request: Request) -> Origin:
        return request.incarnation or self._incarnation, request.id

    def _changed(self, watched: dict[Name, int]) -> list[Name]:
        effects, written = self._access.effects, self._written
        for at in range(self._seen_count, len(effects)):
            effect = effects[at]
            written[-1 if effect.key is None else effect.db, effect.key] = at + 1
        self._seen_count = len(effects)
        whole = written.get((-1, None), 0)
        return [name for name, count in watched.items() if max(whole, written.get(name, 0)) > count]
