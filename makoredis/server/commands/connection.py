"""Commands on the connection itself: HELLO, AUTH, SELECT, QUIT, RESET."""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import SYNTAX_ERROR, database_number, each_option, int64
from makoredis.commands.table import TABLE
from makoredis.server.commands.modules import built_in
from makoredis.server.commands.replication import mark_load
from makoredis.server.config.config import Config
from makoredis.server.info.cluster import is_slave
from makoredis.server.lookup.routes import session_command
from makoredis.server.sessions.client import Client, check_name
from makoredis.server.sessions.session import Session
from makoredis.server.state.topology import shows_cluster
from makoredis.storage.disk import Durability
from resp.parser import RequestLimits
from resp.replies import OK, Map, Reply, Simple

if TYPE_CHECKING:
    from makoredis.server.server import Server

_BAD_PROTOCOL = ClientError("ERR Protocol version is not an integer or out of range")


@session_command("SELECT", "Changes the selected database.")
def select(server: "Server", session: Client, number: bytes) -> Reply:
    session.select(database_number(number, server.usable_databases()))
    return OK


@session_command("QUIT", "Closes the connection.")
def quit_(server: "Server", session: Session, *ignored: bytes) -> Reply:
    server.clients.hang_up(session)
    return OK


@session_command("RESET", "Resets the connection.")
def reset(server: "Server", session: Session) -> Reply:
    server.pubsub.forget(session)
    if session.is_monitor:
        server.monitors.sessions.pop(session.id, None)
        server.conditions.refresh()
    session.reset()
    session.connection.parser.set_limits(server.config.request_limits)
    server.tracking.disable(session)
    server.acl.log_out(session)
    return Simple(b"RESET")


@session_command("MAKO|RESTORE", "Exempts this connection from redirects, request limits and optionally maxmemory.")
def mako_restore(server: "Server", session: Session, *options: bytes) -> Reply:
    """For the tools that load data (docs/adr/0022). The user's rights still apply to every command."""
    if options and (len(options) > 1 or options[0].upper() != b"OVERCOMMIT"):
        return mark_load(server, session, *options)
    session.begin_restore(may_overcommit=len(options) > 0)
    size_max = server.node.metadata.core.entry_bytes_max
    session.connection.parser.set_limits(RequestLimits(size_max, size_max))
    reserve = server.node.settings.disk_free_bytes_min
    may_get = server.acl.permits(session.user, TABLE["CONFIG|GET"], [b"CONFIG", b"GET", b"*"])
    facts = {b"is_restricted": session.is_restricted(), b"disk_free_bytes_min": reserve, b"may_get_parameters": may_get}
    route = server.routes.find_valid([b"MAKO.LOAD", b"NX", b"", b""])
    facts[b"takes_blocks"] = route is not None and server.acl.permits(session.user, route.row, [b"MAKO.LOAD"])
    facts[b"may_count_keys"] = server.acl.permits(session.user, TABLE["DBSIZE"], [b"DBSIZE"])
    facts[b"marks_copies"] = True  # the tools of 0.10.0 read it
    facts[b"checks_tokens"] = True
    is_unsynced = server.node.durability is Durability.INTERVAL and not server.node.is_replicated
    process = server.node.incarnation if is_unsynced or server.node.durability is Durability.MEMORY else 0
    return Map([(name, int(value)) for name, value in (*facts.items(), (b"unlogged_process", process))])


@session_command("HELLO", "Handshakes with the server.")
def hello(server: "Server", session: Client, *arguments: bytes) -> Reply:
    protocol = int64(arguments[0], _BAD_PROTOCOL) if arguments else session.protocol
    if protocol not in (2, 3):
        raise ClientError("NOPROTO unsupported protocol version")
    name: bytes | None = None
    credentials: tuple[bytes, ...] | None = None
    for option, values in each_option(arguments[1:], {b"AUTH": 2, b"SETNAME": 1}, _bad_hello_option):
        if option == b"AUTH":
            credentials = values
        else:
            check_name(name := values[0])
    if credentials is not None:
        server.acl.log_in(session, *credentials)
    if not session.authenticated:
        raise ClientError(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH "
            "<user> <pass> option can be used to authenticate the client and select the RESP protocol version at the "
            "same time"
        )
    if name is not None:
        session.rename(name)
    session.set_protocol(protocol)
    zone = server.node.zone_of(server.node.settings.id).encode()
    mode = b"cluster" if shows_cluster(server.node, server.config) else b"standalone"
    role = b"replica" if is_slave(server, session) else b"master"
    return greeting(server.config, protocol, session.id, mode, role, zone)


def greeting(
    config: Config, protocol: int, id: int = 0, mode: bytes = b"standalone", role: bytes = b"master", zone: bytes = b""
) -> Map:
    """Returns the reply to HELLO. The defaults are those of a node that is loading."""
    return Map(
        [
            (b"server", b"redis"),
            (b"version", config.redis_version.encode()),
            (b"proto", protocol),
            (b"id", id),
            (b"mode", mode),
            (b"role", role),
            (b"modules", built_in()),
            *([(b"availability_zone", zone)] if zone else []),
        ]
    )


def _bad_hello_option(word: bytes) -> ClientError:
    return ClientError(f"ERR Syntax error in HELLO option '{printable(word)}'")


@session_command("AUTH", "Authenticates the connection.")
def auth(server: "Server", session: Client, *arguments: bytes) -> Reply:
    if len(arguments) > 2:
        raise SYNTAX_ERROR
    if len(arguments) == 1 and not server.acl.has_passwords():
        raise ClientError(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your "
            "configuration is correct?"
        )
    user, password = (b"default", arguments[0]) if len(arguments) == 1 else (arguments[0], arguments[1])
    server.acl.log_in(session, user, password)
    return OK
