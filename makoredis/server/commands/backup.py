"""MAKO BACKUP: hands a backup out piece by piece, to whoever writes it to a file (`makoctl backup`).

A backup belongs to the connection that began it and ends with it. It is made by the node that is asked, from its own
disk, so that a follower can spare the leader the work.
"""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, StorageError
from makoredis.cluster.state.backup import Backup, open_backup
from makoredis.server.net.session import Session
from makoredis.server.routes import session_command
from makoredis.version import VERSION
from resp.replies import OK, Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

READ_BYTES = 256 * 1024
"""Read and sent within one turn: some milliseconds."""
BACKUPS_MAX = 4
"""At a time; each keeps the disk from giving up what it shows."""


@session_command("MAKO|BACKUP", "Begins, reads or ends a backup of the whole keyspace at one point in time.")
def mako_backup(server: "Server", session: Session, action: bytes) -> Reply:
    word = action.upper()
    if word == b"BEGIN":
        return _begin(server, session)
    if word == b"READ":
        return _read(server, session)
    if word == b"END":
        close(server, session)
        return OK
    raise ClientError("ERR syntax error: MAKO BACKUP BEGIN | READ | END")


def _begin(server: "Server", session: Session) -> Map:
    node = server.node
    if node.settings.is_witness:
        raise ClientError("ERR this node is a witness: it has no data to back up")
    close(server, session)
    if len(server.backups) >= BACKUPS_MAX:
        raise ClientError(f"TRYAGAIN {BACKUPS_MAX} backups are in progress")
    node.shards.freshness.want(session.seen_ts)
    try:
        backup = open_backup(node.shards, node.store, ts_min=session.seen_ts, software=VERSION, now_ms=server.now_ms)
    except StorageError as error:
        raise ClientError(f"ERR {error}") from None
    server.backups[session.id] = backup
    head = backup.head
    return Map(
        [
            (b"cluster", head.cluster.encode()),
            (b"node", node.settings.id),
            (b"index", head.index),
            (b"term", head.term),
            (b"created_ms", head.created_ms),
            (b"ts", head.ts),
            (b"shards", len(head.shards)),
        ]
    )


def _read(server: "Server", session: Session) -> bytes:
    backup: Backup | None = server.backups.get(session.id)
    if backup is None:
        raise ClientError("ERR no backup is in progress on this connection; send MAKO BACKUP BEGIN first")
    store = server.node.store
    if not store.is_open or backup.engine is not store.engine:
        close(server, session)
        raise ClientError("ERR the store was reopened after the disk was full; start the backup again")
    try:
        return backup.read(READ_BYTES)
    except StorageError as error:
        close(server, session)
        raise ClientError(f"ERR {error}") from None


def close(server: "Server", session: Session) -> None:
    """Ends the session's backup, if it has one."""
    backup = server.backups.pop(session.id, None)
    if backup is not None:
        backup.close()
