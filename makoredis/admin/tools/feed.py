"""makoctl's commands on the change feed: `changes`, `serve-replicas` and `wait-replica`."""

import argparse
import os
from collections.abc import Callable

from makoredis.admin.options import arguments
from makoredis.admin.options.tls_options import add_options, tls_of
from makoredis.base.scalars import secret_variable
from makoredis.client.wire import Address, Outcome
from makoredis.copying.feed.replica_versions import VERSIONS

COMMANDS = ("changes", "serve-replicas", "wait-replica")
PASSWORD_VARIABLE = "MAKOREDIS_REPLICA_PASSWORD"
IDLE_MS = 5000


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """The command lines, each added by its name and a line of help."""
    changes = add("changes", "print the transactions of all shards as JSON lines; runs until it is stopped")
    matching = "only changes of the keys that match; may be repeated"
    changes.add_argument("--match", type=os.fsencode, action="append", metavar="PATTERN", help=matching)
    start = changes.add_mutually_exclusive_group()
    start.add_argument("--after", type=_position, metavar="POSITION", help="resume behind this position")
    stored = "resume behind the position in this file if it exists, and keep it current; not with a pipe"
    start.add_argument("--position-file", type=arguments.file, metavar="FILE", help=stored)
    changes.add_argument("--snapshot", action="store_true", help="without a position, print the existing keys first")
    named = "have the nodes keep the log under this name while the command is not running"
    changes.add_argument("--consumer", type=_consumer, metavar="NAME", help=named)

    serve = add("serve-replicas", "be the master of Redis servers (REPLICAOF); runs until it is stopped")
    port = "the port that replicas connect to (default: 6390); -p is the node's"
    serve.add_argument("--port", dest="listen_port", type=arguments.port, default=6390, metavar="PORT", help=port)
    bind = "the address to listen on (default: 127.0.0.1); others need a password or client certificates"
    serve.add_argument("--bind", type=arguments.host, default="127.0.0.1", metavar="HOST", help=bind)
    password = f"the replicas' masterauth (default: ${PASSWORD_VARIABLE})"
    serve.add_argument("--replica-password", default=secret_variable(PASSWORD_VARIABLE), metavar="S", help=password)
    serve.add_argument("--replica-cert", metavar="FILE", help="serve TLS with this certificate")
    serve.add_argument("--replica-key", metavar="FILE", help="the private key of that certificate")
    serve.add_argument("--replica-cacert", metavar="FILE", help="demand a client certificate signed by this authority")
    version = "the oldest Redis among the replicas (default: 7.0); 8.0 includes its modules"
    serve.add_argument("--replica-version", choices=VERSIONS, default="7.0", help=version)
    skip = "leave out what that version cannot take, with a warning, instead of stopping"
    serve.add_argument("--skip-unsupported", action="store_true", help=skip)
    for parser in (changes, serve):
        bound = "how much undelivered log each node keeps on its disk (default: 1gb)"
        parser.add_argument("--node-log-max", type=arguments.size, default="1gb", metavar="BYTES", help=bound)

    wait = add("wait-replica", "wait until a Redis behind serve-replicas has everything up to now, and check its copy")
    wait.add_argument("redis", type=arguments.server, metavar="HOST:PORT", help="the Redis's address or socket")
    wait.add_argument("--redis-user", default="default", help="ACL user on the Redis; password: $REDISCLI_AUTH")
    add_options(wait, "redis-")


def status_lines(status: Outcome) -> list[str]:
    """One for each consumer in a reply to MAKO STATUS."""
    return [
        f"consumer {each['name']}{' (temporary)' * each['is_temporary']}: {each['lag_ms'] / 1000:,.1f} s behind"
        + "; not running" * (each["idle_ms"] > IDLE_MS)
        + "; the log is no longer kept for it" * each["has_lapsed"]
        for each in status.get("consumers", ())
    ]


def run(address: Address, options: argparse.Namespace) -> Outcome:
    """Those that run until they are stopped return nothing to print. Raises: Failed, Refused, OSError."""
    if options.command == "wait-replica":
        from makoredis.copying.feed.replica_check import wait_for_replica

        (host, port), password = options.redis, secret_variable("REDISCLI_AUTH")
        replica = Address(host, port, options.redis_user, password, tls_of(options, "redis-"))
        return wait_for_replica(address, replica, options.timeout)
    if options.command == "serve-replicas":
        from makoredis.copying.feed.replicas import Options, serve  # it loads trio

        files = options.replica_cert, options.replica_key, options.replica_cacert
        limits = options.node_log_max, options.timeout
        wanted = Options(options.replica_password, options.replica_version, *limits, files, options.skip_unsupported)
        serve(address, wanted, options.bind, options.listen_port, has_certificate=bool(options.cert))
        return {}
    from makoredis.copying.feed import printing

    printing.run(address, options)
    return {}


def _position(text: str) -> str:
    from makoredis.copying.feed.position import parse_position

    try:
        parse_position(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def _consumer(text: str) -> str:
    from makoredis.copying.feed.feed import consumer_name

    try:
        return consumer_name(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
