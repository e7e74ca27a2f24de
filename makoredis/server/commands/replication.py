"""WAIT, WAITAOF, MAKO STANDBY, and what Redis's own replication would need and makoredis does otherwise."""

from typing import TYPE_CHECKING

import msgspec

from makoredis.base.errors import ClientError, printable
from makoredis.base.levels import STANDBY as STANDBY_LEVEL
from makoredis.base.record import wire_encode
from makoredis.commands.arguments import INT64_MAX, NOT_POSITIVE, SYNTAX_ERROR, int64, ranged, timeout_in_ms
from makoredis.server.info.cluster import is_slave
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.request.waits import Waiting
from makoredis.server.sessions.session import Session, Wait
from makoredis.server.state.standby import STANDBY
from makoredis.server.transfer.full_copy import COPIES_MAX, FullCopies, FullCopy
from makoredis.server.transfer.standby import FENCED, Role, decode_mark
from makoredis.storage.disk import Durability
from resp.replies import OK, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

_HOW = "makoredis replicates by consensus; add a node with `makoredis --join HOST:PORT`"


@session_command("WAIT", "Blocks until the asynchronous replication of all preceding write commands is completed.")
def wait(server: "Server", session: Session, replicas: bytes, timeout: bytes) -> Reply:
    return _wait(server, session, int64(replicas), timeout, disks=None)


@session_command("WAITAOF", "Blocks until all of the preceding write commands are written to disk.")
def waitaof(server: "Server", session: Session, local: bytes, replicas: bytes, timeout: bytes) -> Reply:
    disks, count = ranged(local, 0, 1), ranged(replicas, 0, INT64_MAX, NOT_POSITIVE)
    if disks and server.node.durability is Durability.MEMORY:
        raise ClientError("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
    return _wait(server, session, count, timeout, disks=disks)


def _wait(server: "Server", session: Session, replicas: int, timeout: bytes, *, disks: int | None) -> Reply:
    milliseconds = timeout_in_ms(timeout)
    is_within = server.scripting.answers_within(session)
    deadline = server.now_ms + milliseconds if milliseconds else 0
    needs_sync = server.waits.needs_sync(disks)
    waiting = Waiting(session, replicas, deadline, disks, needs_sync)
    # What a client has been told is on the disks of a majority.
    waiting.known = server.waits.majority(needs_sync=needs_sync)
    if is_within or (replicas <= waiting.known and not (needs_sync and disks)):
        return server.waits.reply(waiting, waiting.known)
    server.waits.park(session, waiting)
    return NO_REPLY


@session_command("SLAVEOF", "Sets a Redis server as a replica of another, or promotes it to being a master.")
@session_command("REPLICAOF", "Configures a server as replica of another, or promotes it to a master.")
def replicaof(server: "Server", session: Session, host: bytes, port: bytes) -> Reply:
    if (host.lower(), port.lower()) == (b"no", b"one"):
        if is_slave(server, session):
            raise ClientError("ERR REPLICAOF NO ONE does not promote a follower: the replicas elect their leader")
        return OK
    raise ClientError(f"ERR REPLICAOF is not supported: {_HOW}")


@session_command("FAILOVER", "Starts a coordinated failover from a server to one of its replicas.")
def failover(server: "Server", session: Session, *options: bytes) -> Reply:
    raise ClientError("ERR FAILOVER is not supported: the replicas elect their leader; move it with MAKO TRANSFER")


@session_command("PSYNC", "An internal command used in replication.")
def psync(server: "Server", session: Session, *arguments: bytes) -> Reply:
    raise ClientError("ERR PSYNC is not supported: `makoctl serve-replicas` serves Redis replicas")


@session_command("SYNC", "An internal command used in replication.")
def sync(server: "Server", session: Session) -> Reply:
    """One copy of everything, for tools; no changes follow, and the connection is closed."""
    copies = server.copies
    if session.id in copies.replicas:
        raise ClientError(f"ERR SYNC is not supported for replicas: {_HOW}")
    if len(copies.under_way) >= COPIES_MAX:
        raise ClientError(f"TRYAGAIN {COPIES_MAX} copies are in progress")
    version = server.config.table.values["redis-version"].encode()
    functions_only = session.id in copies.functions_only
    copy = FullCopy(server.config.directory, version, functions_only, server.node.shards, server.clients)
    copy.start(session, server.reactor, copies.under_way)
    session.block(Wait.FULL_COPY)
    return NO_REPLY


@session_command("REPLCONF", "An internal command for configuring the replication stream.")
def replconf(server: "Server", session: Session, *arguments: bytes) -> Reply:
    """What tools say before SYNC. Nothing may become a replica."""
    if len(arguments) % 2:
        raise SYNTAX_ERROR
    copies = server.copies
    for option, value in zip(arguments[::2], arguments[1::2]):
        word = option.lower()
        if word == b"rdb-filter-only":
            _filter_copy(copies, session, value)
        elif word == b"rdb-only":
            ranged(value, 0, 1)
        elif word in (b"listening-port", b"ip-address"):
            copies.replicas.add(session.id)
            raise ClientError(f"ERR REPLCONF {word.decode()} is not supported: {_HOW}")
        elif word != b"capa":
            raise ClientError(f"ERR Unrecognized REPLCONF option: {printable(option)}")
    return OK


def _filter_copy(copies: FullCopies, session: Session, value: bytes) -> None:
    """Names of what is wanted; nothing stands for all."""
    copies.functions_only.discard(session.id)
    for word in value.split():
        if word.lower() != b"functions":
            raise ClientError(f"ERR Unsupported rdb-filter-only option: {printable(word)}")
        copies.functions_only.add(session.id)


@session_command("MAKO|STANDBY", "Makes the cluster a standby or promotes it, and lets `follow` write to a standby.")
def mako_standby(server: "Server", session: Session, action: bytes, *words: bytes) -> Reply:
    """For the tools of `makoredis.admin.standby`. It runs once the metadata leader has confirmed the settings."""
    server.node.levels.require(STANDBY_LEVEL, "MAKO STANDBY")
    form = action.upper(), len(words)
    if form == (b"GET", 0):
        identity = server.node.identity
        ids = [each for each in (identity.cluster_id, identity.directory_id) if each]
        return wire_encode(Role(server.standby.mark, ids, server.config.databases))
    if form == (b"ATTACH", 1):
        server.standby.attach(session, words[0])
        return OK
    if form == (b"SET", 2):
        return _set_mark(server, session, *words)
    raise ClientError("ERR syntax error: MAKO STANDBY GET | SET token mark | ATTACH token")


def _set_mark(server: "Server", session: Session, token: bytes, encoded: bytes) -> Reply:
    """Replaces the mark that has a token. Empty words stand for no mark. A repeat succeeds."""
    local, present = server.settings.local, server.standby.mark
    try:
        if encoded and not 0 <= decode_mark(encoded).database < server.config.databases:
            raise ClientError("ERR DB index is out of range")
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise ClientError("ERR invalid standby mark") from None
    if token != (b"" if present is None else present.token) and encoded != local.standby_mark():
        raise ClientError(FENCED)
    return server.settings.replicate(session, local.edits({STANDBY: [encoded] if encoded else None}), OK)
