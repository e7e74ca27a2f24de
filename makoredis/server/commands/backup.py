"""MAKO BACKUP: hands a backup out piece by piece, to whoever writes it to a file (`makoctl backup`).

A backup belongs to the connection that began it and ends with it. The node that is asked reads the shards that it holds
from its own disk, so that a follower can spare the leader the work.
"""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.server.net.session import Session
from makoredis.server.routes import NO_REPLY, session_command
from resp.replies import OK, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server


@session_command("MAKO|BACKUP", "Begins, reads or ends a backup of the whole keyspace at one point in time.")
def mako_backup(server: "Server", session: Session, action: bytes) -> Reply:
    word = action.upper()
    if word == b"END":
        server.backups.close(session)
        return OK
    if word not in (b"BEGIN", b"READ"):
        raise ClientError("ERR syntax error: MAKO BACKUP BEGIN | READ | END")
    if session.in_exec:
        raise ClientError("ERR Command not allowed inside a transaction")
    if word == b"BEGIN":
        server.backups.begin(session)
    else:
        server.backups.read(session)
    return NO_REPLY
