"""CONFIG: parameters at run time."""

from collections.abc import Mapping
from copy import deepcopy
from pathlib import Path
from typing import TYPE_CHECKING

from makoredis.base.config import SECRET_PARAMETERS, ConfigError
from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import wrong_arity
from makoredis.server.config import redis_conf
from makoredis.server.config.config_file import parameters_of, rewrite
from makoredis.server.lookup.routes import session_command
from makoredis.server.sessions.session import Session
from makoredis.server.settings.model import SHARED_PARAMETERS, SHOWS_CLUSTER
from makoredis.server.users.user import hash_of
from resp.replies import OK, Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server


@session_command("CONFIG|GET", "Returns the effective values of configuration parameters.")
def config_get(server: "Server", session: Session, *patterns: bytes) -> Reply:
    hidden = () if server.admission.shows_secrets(session) else SECRET_PARAMETERS
    found = server.config.table.matching(patterns)
    return Map([(name.encode(), _bytes(value)) for name, value in found if not (value and name in hidden)])


@session_command("CONFIG|SET", "Sets configuration parameters in-flight.")
def config_set(server: "Server", session: Session, *pairs: bytes) -> Reply:
    if len(pairs) % 2:
        raise wrong_arity("CONFIG|SET")
    changes = [(printable(name), _text(value)) for name, value in zip(pairs[::2], pairs[1::2])]
    if not _is_local(session):
        server.config.table.check_remote([name for name, _ in changes])
    server.set_parameters(changes)
    local = server.settings.local
    edits = local.edits(local.parameters(name for name, _ in changes))
    return server.settings.replicate(session, "CONFIG|SET", edits, OK) if edits else OK


@session_command("CONFIG|RESETSTAT", "Resets the server's statistics.")
def config_resetstat(server: "Server", session: Session) -> Reply:
    server.reset_statistics()
    return OK


@session_command("CONFIG|REWRITE", "Persists the effective configuration to file.")
def config_rewrite(server: "Server", session: Session) -> Reply:
    config, file = server.config, server.config.file
    if file is None or file == redis_conf.STDIN:
        raise ClientError("ERR The server is running without a config file")
    local = server.settings.local
    written = local.parameters(SHARED_PARAMETERS)
    table = deepcopy(server.config.table)
    if table["shows-cluster"] == "except-info" and SHOWS_CLUSTER not in local.of_files:
        table.set_at_start("shows-cluster", "auto")  # the node has set it, and Redis would refuse the line
    try:
        if config.unwritten:
            table.values |= _as_in_file(file, config.unwritten)
        if redis_conf.is_redis_conf(file):
            if _has_random_port(config.at_start) and _has_random_port(table.values):  # only a flag can ask for one
                table.values["port"] = _as_in_file(file, ("port",)).get("port", table.defaults["port"])
            has_users = server.acl.file() is None
            users, password = server.acl.lines() if has_users else [], server.config.requirepass
            is_revoked = bool(password) and hash_of(password) not in server.acl.default.passwords
            redis_conf.rewrite(file, table, users, resets_default=is_revoked)
            written |= local.users(server.acl.users if has_users else ())
        else:
            rewrite(file, table, config.node_name, config.at_start | {name: table[name] for name in config.unwritten})
    except (OSError, ConfigError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ClientError(f"ERR Rewriting config file: {reason}") from None
    server.settings.saved(written)
    return OK


def _has_random_port(values: Mapping[str, str]) -> bool:
    """Port 0 means a random port if the server has no other place to listen."""
    return values["port"] == values["tls-port"] == "0" and not values["unixsocket"]


def _as_in_file(file: str, names: tuple[str, ...]) -> dict[str, str]:
    """Returns the values that a file gives some parameters. Raises: ConfigError."""
    stated = (redis_conf.parameters_of if redis_conf.is_redis_conf(file) else parameters_of)(Path(file))
    return {name: stated[name] for name in names if name in stated}


def _is_local(session: Session) -> bool:
    """Judges by the address, which outlasts the connection. That of a Unix socket ends with `:0`."""
    return session.address.startswith(("127.", "[::1]:", "[::ffff:127.")) or session.address.endswith(":0")


def _text(value: bytes) -> str:
    return value.decode("utf-8", "surrogateescape")


def _bytes(value: str) -> bytes:
    return value.encode("utf-8", "surrogateescape")
