"""Clients that wait for keys or replicas, and are to wait no longer."""

from typing import TYPE_CHECKING

from makoredis.server.session import Session
from resp.encode import encode

if TYPE_CHECKING:
    from makoredis.server.acl_user import User
    from makoredis.server.server import Server


def unblock(server: "Server", session: Session, *, with_error: bool) -> bool:
    """CLIENT UNBLOCK: the client is answered as if its time were over, or with an error. False: it does not wait."""
    waits, waiting = server.waits, server.router.waiting
    return waits.unblock(session, with_error=with_error) or waiting.unblock(session, with_error=with_error)


def refuse_waiting(server: "Server", user: "User") -> None:
    """Ends the waiting of a user's clients for what the user may do no longer.

    Redis lets them wait, and refuses when there is something for them. Here it may be the leader who serves them then,
    and that knows the user as it was when they began.
    """
    for session in [session for session in server.by_id.values() if session.user is user]:
        waiter = server.router.waiting.waiters.get(session.id)
        if waiter is None:
            continue
        refusal = server.acl_refusal(session, server.routes.find(waiter.asked), waiter.asked)
        if refusal is not None:
            server.router.waiting.finish(session, encode(server.error_reply(refusal), session.protocol))
