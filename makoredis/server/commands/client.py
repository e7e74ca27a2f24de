"""CLIENT: connections looking at themselves and at each other."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import INT64_MAX, SYNTAX_ERROR, int64, ranged, timeout_in_ms
from makoredis.server.acl.control import user_name
from makoredis.server.info.client_info import client_type
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.modes import ReplyMode
from makoredis.server.sessions.session import Session
from makoredis.server.settings.model import PAUSE
from resp.encode import encode
from resp.replies import OK, Reply, Verbatim

if TYPE_CHECKING:
    from makoredis.server.server import Server

_KILLED = "killed by CLIENT KILL"
_TYPES = {b"normal": "normal", b"master": "master", b"replica": "replica", b"slave": "replica", b"pubsub": "pubsub"}


@session_command("CLIENT|ID", "Returns the unique client ID of the connection.")
def client_id(server: "Server", session: Session) -> Reply:
    return session.id


@session_command("CLIENT|GETNAME", "Returns the name of the connection.")
def client_getname(server: "Server", session: Session) -> Reply:
    return session.name or None


@session_command("CLIENT|SETNAME", "Sets the connection name.")
def client_setname(server: "Server", session: Session, name: bytes) -> Reply:
    session.rename(name)
    return OK


@session_command("CLIENT|SETINFO", "Sets information specific to the client or connection.")
def client_setinfo(server: "Server", session: Session, attribute: bytes, value: bytes) -> Reply:
    session.describe_library(attribute, value)
    return OK


@session_command("CLIENT|INFO", "Returns information about the connection.")
def client_info(server: "Server", session: Session) -> Reply:
    return Verbatim(b"txt", server.client_info.line(session, session).encode() + b"\n")


@session_command("CLIENT|LIST", "Lists open connections.")
def client_list(server: "Server", session: Session, *options: bytes) -> Reply:
    chosen = server.clients.connected()
    if options:
        word = options[0].upper()
        if word == b"TYPE" and len(options) == 2:
            kind = _type(options[1])
            chosen = [each for each in chosen if client_type(each) == kind]
        elif word == b"ID" and len(options) > 1:
            ids = {int64(raw, ClientError("ERR Invalid client ID")) for raw in options[1:]}
            chosen = [each for each in chosen if each.id in ids]
        else:
            raise SYNTAX_ERROR
    return Verbatim(b"txt", server.client_info.lines(chosen, session))


def _type(raw: bytes) -> str:
    kind = _TYPES.get(raw.lower())
    if kind is None:
        raise ClientError(f"ERR Unknown client type '{printable(raw)}'")
    return kind


@session_command("CLIENT|KILL", "Terminates open connections.")
def client_kill(server: "Server", session: Session, *options: bytes) -> Reply:
    if len(options) == 1:
        victims = [each for each in server.clients.connected() if each.address.encode() == options[0]][:1]
        if not victims:
            raise ClientError("ERR No such client")
    elif len(options) % 2:
        raise SYNTAX_ERROR
    else:
        pairs = zip(map(bytes.upper, options[::2]), options[1::2])
        filters = {name: _kill_filter(server, session, name, value) for name, value in [(b"SKIPME", b"yes"), *pairs]}
        victims = [each for each in server.clients.connected() if all(passes(each) for passes in filters.values())]
    others = [each for each in victims if each is not session]
    for victim in others:
        is_repeated = victim.closed_reason is not None  # only its unread replies are left
        (server.clients.close_unread if is_repeated else server.clients.close)(victim, _KILLED)
    if session in victims:  # a client that kills itself still gets its reply
        server.clients.hang_up(session, _KILLED)
    reply = OK if len(options) == 1 else len(victims)
    return _after_recall(server, session, others, reply, partial(_give_up, server, others))


def _after_recall(
    server: "Server", session: Session, targets: list[Session], reply: Reply, then: Callable[[], None]
) -> Reply:
    """Calls `then` and replies once no leader can serve the targets' blocking commands. In a block, EXEC waits."""

    def answer() -> None:
        then()
        server.clients.reply(session, encode(reply, session.protocol))

    if session.in_exec:
        server.transactions.recalls.setdefault(session.id, []).append((targets, then))
        return reply
    if server.waiting.after_end(targets, answer):
        server.clients.waits.hold(session)
        return NO_REPLY
    then()
    return reply


def _give_up(server: "Server", victims: list[Session]) -> None:
    """Ends the victims that still wait, unless their leaders are only slow. Those keep the deadline of their close."""
    for victim in victims:
        if victim.request.state is State.IDLE or not server.requests.is_led(victim.request.names()):
            server.clients.close_now(victim, _KILLED)


def _kill_filter(server: "Server", session: Session, name: bytes, value: bytes) -> Callable[[Session], bool]:
    """Whether a connection matches one option of CLIENT KILL. Raises: ClientError."""
    if name == b"ID":
        number = ranged(value, 1, INT64_MAX, ClientError("ERR client-id should be greater than 0"))
        return lambda each: each.id == number
    if name == b"TYPE":
        kind = _type(value)
        return lambda each: client_type(each) == kind
    if name in (b"ADDR", b"LADDR"):
        return lambda each: (each.address if name == b"ADDR" else each.laddress) == value.decode("latin-1")
    if name == b"USER":
        if value not in server.acl.users:
            raise ClientError(f"ERR No such user '{printable(value)}'")
        return lambda each: user_name(each) == value
    if name == b"MAXAGE":
        age = int64(value, ClientError("ERR maxage is not an integer or out of range"))
        if age <= 0:
            raise ClientError("ERR maxage should be greater than 0")
        return lambda each: server.clock.steady - each.connection.connected_at >= age
    if name == b"SKIPME" and value.lower() in (b"yes", b"no"):
        return lambda each: each is not session or value.lower() == b"no"
    raise SYNTAX_ERROR


@session_command("CLIENT|NO-EVICT", "Sets the client eviction mode of the connection.")
def client_no_evict(server: "Server", session: Session, mode: bytes) -> Reply:
    session.set_no_evict(_on_off(mode))
    return OK


@session_command("CLIENT|NO-TOUCH", "Controls whether commands sent by the client affect the LRU/LFU of accessed keys.")
def client_no_touch(server: "Server", session: Session, mode: bytes) -> Reply:
    session.set_no_touch(_on_off(mode))
    return OK


def _on_off(raw: bytes) -> bool:
    if raw.lower() not in (b"on", b"off"):
        raise SYNTAX_ERROR
    return raw.lower() == b"on"


@session_command("CLIENT|REPLY", "Instructs the server whether to reply to commands.")
def client_reply(server: "Server", session: Session, mode: bytes) -> Reply:
    if mode.lower() != b"skip":
        session.set_reply_mode(ReplyMode.ON if _on_off(mode) else ReplyMode.OFF)
    elif session.reply_mode is not ReplyMode.OFF:
        session.set_reply_mode(ReplyMode.SKIP_NEXT)
    return OK if session.reply_mode is ReplyMode.ON else NO_REPLY


@session_command("CLIENT|PAUSE", "Suspends commands processing.")
def client_pause(server: "Server", session: Session, timeout: bytes, *mode: bytes) -> Reply:
    if len(mode) > 1:
        raise SYNTAX_ERROR
    what = mode[0].upper() if mode else b"ALL"
    if what not in (b"WRITE", b"ALL"):
        raise ClientError("ERR CLIENT PAUSE mode must be WRITE or ALL")
    until_ms = server.clock.steady_ms + timeout_in_ms(timeout)
    server.pause.start(until_ms, writes_only=what == b"WRITE")
    return _share_pause(server, session, "CLIENT|PAUSE")


@session_command("CLIENT|UNPAUSE", "Resumes processing commands from paused clients.")
def client_unpause(server: "Server", session: Session) -> Reply:
    server.pause.end()
    return _share_pause(server, session, "CLIENT|UNPAUSE")


def _share_pause(server: "Server", session: Session, command: str) -> Reply:
    """Has the other nodes follow this node's pause of writes. The reply waits until all leaders enforce it."""
    if not server.node.is_replicated:
        return OK
    edits = server.settings.local.edits({PAUSE: server.pause.shared_value()})
    return server.settings.replicate(session, command, edits, OK)


@session_command("CLIENT|UNBLOCK", "Unblocks a client blocked by a blocking command from a different connection.")
def client_unblock(server: "Server", session: Session, number: bytes, *mode: bytes) -> Reply:
    how = mode[0].upper() if mode else b"TIMEOUT"
    if len(mode) > 1 or how not in (b"TIMEOUT", b"ERROR"):
        raise ClientError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    target = server.by_id.get(int64(number))
    if target is None:
        return 0
    waits, waiting, with_error = server.waits, server.waiting, how == b"ERROR"
    if waiting.unblock(target, with_error=with_error):
        return _after_recall(server, session, [target], 1, lambda: None)
    return int(waits.unblock(target, with_error=with_error))
