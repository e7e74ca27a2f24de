"""Keeps a client's next command behind the blocked clients that its last request has woken (docs/adr/0086).

Redis serves a blocked client right behind the push. One that waits for keys of several shards is only woken, and its
try may need those shards. The push is answered without them. Its session then asks the leaders of the changed keys to
respond when the tries have ended, and runs nothing until they have.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from makoredis.base.levels import AGREED_ORDER, CHAINED_TRIES
from makoredis.server.execute.operations import AWAIT_TRIES
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import BLOCKING
from makoredis.server.request.in_flight import Requests
from makoredis.server.sessions.connection import OPEN
from makoredis.server.sessions.session import Session
from makoredis.txn.messages import Part

_MOVES: Final = frozenset(("BLMOVE", "BRPOPLPUSH"))


class Tries:
    """Has this node's sessions wait for the tries of the clients that they have woken."""

    def __init__(self, requests: Requests) -> None:
        self._requests = requests
        self._node = requests.node
        self._clients = requests.clients

    def take_notes(self, session: Session) -> bool:
        """Looks at the keys whose waiters a request has woken. Returns whether it has to wait; it ends again then.

        Only a blocking move waits before its reply. It may be a try itself, and another session waits for its end.
        """
        request = session.request
        names, level = request.own_notes().awaited, self._node.levels.active
        if names and request.routes[0].name in _MOVES and level >= CHAINED_TRIES:
            # A client that was woken earlier may be waiting for this one.
            self._ask(session, names, session.seen_ts, partial(self._requests.end, session))
            return True
        if names and request.routes[0].kind != BLOCKING and level >= AGREED_ORDER:  # a pop wakes nobody
            session.follow_reply(partial(self._hold, session, list(names)))
        return False

    def _hold(self, session: Session, names: list[Name]) -> None:
        """Has a session that was answered wait for the tries in one shard, and then in the next."""
        if session.connection.phase is not OPEN or not names:
            return
        go_on = partial(self._clients.reply, session, b"")
        session.follow_reply(partial(self._hold, session, names))
        session.request.continue_with(go_on)  # an error of the operation is no reply to any command
        self._ask(session, names, 0, go_on)

    def _ask(self, session: Session, names: list[Name], since_ts: int, then: Callable[[], None]) -> None:
        """Asks the leader of the first key, and removes the keys of its shard from `names`."""
        table = self._node.shards.slots.table
        shard = table.shard_of(names[0][1])
        own = [name for name in names if table.shard_of(name[1]) == shard]
        names[:] = [name for name in names if table.shard_of(name[1]) != shard]
        part = Part(AWAIT_TRIES, [], after_ts=since_ts, names=own)
        self._requests.ask(session, shard, part, lambda reply: then(), then, follows_commit=True)
