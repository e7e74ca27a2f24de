"""WATCH within one transaction at a leader.

A watched key's version is the timestamp of the transaction that ran the WATCH. Later transactions have higher ones, but
writes that follow in the same transaction do not. Those are found here, by their place among its effects.
"""

from makoredis.data.access import Access
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import EXEC, UNWATCH
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.request import Request
from makoredis.txn.shard.participant import Participant


class Watching:
    """The keys that the requests of one transaction have watched."""

    def __init__(self, participant: Participant, access: Access) -> None:
        self._participant = participant
        self._access = access
        self._watched: dict[Request, dict[Name, int]] = {}
        """By request and key, how many effects preceded the WATCH."""
        self._written: dict[tuple[int, bytes | None], int] = {}
        """By key, how many effects there were behind its last write."""
        self._seen_count = 0
        self._consumed: dict[tuple[Request, int], dict[Name, int]] = {}
        """By request and position, what a block has taken out of `_watched`."""

    def follow(self, request: Request, route: Route, argv: list[bytes], own_incarnation: int) -> None:
        """Runs WATCH or UNWATCH."""
        access, origin = self._access, (request.incarnation or own_incarnation, request.id)
        if route.kind == UNWATCH:
            self._watched.pop(request, None)
            return
        for key in argv[1:]:
            # `peek` deletes a key that has expired, which must not count as a change later.
            # A key that cannot be deleted now is not missing, because its flush has to end the earlier watches.
            is_missing = access.find(key) is None and access.database.stored(key) is None
            self._participant.written.watch(access.number, key, origin, is_missing=is_missing)
            self._watched.setdefault(request, {}).setdefault((access.number, key), len(access.effects))

    def allows_exec(self, request: Request, at: int) -> bool:
        """Whether the keys that are watched for the block at a position are unchanged. They are watched no longer."""
        watched = self._consumed[request, at] = self._watched.pop(request, {})
        if self._changed(watched):
            return False
        watches = request.watches
        if not watches or any(route.kind & (EXEC | UNWATCH) for route in request.routes[:at]):
            return True
        is_written = self._changed({(watch.db, watch.key): 0 for watch in watches})
        return not is_written and self._participant.watches_hold(watches)

    def restore(self, request: Request, at: int) -> None:
        """Watches the keys of a block again that was rolled back, and will run in a later transaction."""
        watched = self._consumed.pop((request, at), None)
        if watched is not None:
            self._watched[request] = watched

    def end(self) -> None:
        """The transaction is complete: tells each request which of its watched keys have changed already."""
        for request, watched in self._watched.items():
            changed = self._changed(watched)
            if changed:
                request.own_notes().dirty.extend(changed)

    def _changed(self, watched: dict[Name, int]) -> list[Name]:
        effects, written = self._access.effects, self._written
        for at in range(self._seen_count, len(effects)):
            effect = effects[at]
            written[-1 if effect.key is None else effect.db, effect.key] = at + 1
        self._seen_count = len(effects)
        whole = written.get((-1, None), 0)
        return [name for name, count in watched.items() if max(whole, written.get(name, 0)) > count]
