"""MULTI, EXEC, DISCARD, WATCH, UNWATCH, and the guards of a block (`makoredis.commands.guards`).

WATCH remembers a timestamp for each key, and the key's leader compares it with the key's last write at EXEC.
"""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.guards import aborted
from makoredis.commands.table import condition_positions
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.modes import Tool
from makoredis.server.sessions.session import Session
from makoredis.server.state.oversize import TOO_LARGE
from resp.replies import OK, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server


@session_command("MULTI", "Starts a transaction.")
def multi(server: "Server", session: Session) -> Reply:
    if session.multi is not None:
        raise ClientError("ERR MULTI calls can not be nested")
    session.begin_transaction()
    return OK


@session_command("DISCARD", "Discards a transaction.")
def discard(server: "Server", session: Session) -> Reply:
    if session.multi is None:
        raise ClientError("ERR DISCARD without MULTI")
    session.leave_transaction()
    return OK


@session_command("EXEC", "Executes all commands in a transaction, if its conditions hold.")
def exec_(server: "Server", session: Session, *conditions: bytes) -> Reply:
    block = session.multi
    is_malformed = condition_positions([b"EXEC", *conditions]) is None
    if block is None and is_malformed:  # as Redis, which has no conditions
        session.leave_transaction()
        raise aborted(wrong_arity("EXEC").text)
    if block is None:
        raise ClientError("ERR EXEC without MULTI")
    queued = block.queued
    if block.has_failed:
        session.leave_transaction()
        raise ClientError("EXECABORT Transaction discarded because of previous errors.")
    if is_malformed:
        session.leave_transaction()
        raise aborted("invalid check condition syntax")
    writing = [(route, argv) for route, argv in queued if route.is_write]
    refusals = (
        server.conditions.role_refusal(session, route) or server.conditions.write_refusal(route, argv)
        for route, argv in writing
    )
    waived = server.conditions.out_of_memory_error if session.tool is Tool.OVERCOMMIT else None
    refused = block.refusal or next((each for each in refusals if each not in (None, waived)), None)
    if refused is not None:
        server.transactions.refuse(session, queued, refused)
        return NO_REPLY
    writes = (argv for _, argv in writing)
    if server.node.is_replicated and not server.conditions.oversize.may_send(writes):
        session.leave_transaction()
        raise TOO_LARGE
    server.transactions.execute(session, queued, list(conditions))
    return NO_REPLY


@session_command("MAKO.ONCE", "MAKO ONCE in the form that every cluster client routes by its key.")
@session_command("MAKO|ONCE", "Makes a transaction run once; a repeat gets the stored replies.")
def mako_once(server: "Server", session: Session, key: bytes, seconds: bytes) -> Reply:
    raise ClientError("ERR MAKO ONCE without MULTI")


@session_command("MAKO.ATOMIC", "MAKO ATOMIC in the form that every cluster client routes by its key.")
@session_command("MAKO|ATOMIC", "Makes a transaction roll back whole if one of its commands fails.")
def mako_atomic(server: "Server", session: Session, *keys: bytes) -> Reply:
    raise ClientError("ERR MAKO ATOMIC without MULTI")


@session_command("WATCH", "Monitors changes to keys to determine the execution of a transaction.")
def watch(server: "Server", session: Session, *keys: bytes) -> Reply:
    if session.multi is not None:
        raise ClientError("ERR WATCH inside MULTI is not allowed")
    server.transactions.watch(session, list(keys))
    return NO_REPLY


@session_command("UNWATCH", "Forgets about watched keys of a transaction.")
def unwatch(server: "Server", session: Session) -> Reply:
    session.unwatch()
    return OK
