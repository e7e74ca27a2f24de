"""makoctl's commands on the change feed: `changes` and `serve-replicas`."""

import argparse
import os
import signal
import sys
from base64 import b64encode
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from math import inf
from pathlib import Path
from threading import Thread

import msgspec

from makoredis.admin import arguments
from makoredis.admin.archive.archive import Stopped, report
from makoredis.admin.archive.moments import moment_text
from makoredis.admin.backup_tool import Outcome
from makoredis.admin.feed.feed import Change, Feed, Subscription, consumer_name
from makoredis.admin.feed.position import parse_position
from makoredis.admin.wire import Address, Failed
from makoredis.base.files import replace_file

COMMANDS = ("changes", "serve-replicas")
PASSWORD_VARIABLE = "MAKOREDIS_REPLICA_PASSWORD"
REPLICA_VERSIONS = ("7.0", "7.2", "7.4", "8.0")
IDLE_MS = 5000


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """The command lines, each added by its name and a line of help."""
    changes = add("changes", "print the transactions of all shards as JSON lines; runs until it is stopped")
    changes.add_argument("--match", type=os.fsencode, metavar="PATTERN", help="only changes of the keys that match")
    start = changes.add_mutually_exclusive_group()
    start.add_argument("--after", type=_position, metavar="POSITION", help="resume behind this position")
    stored = "resume behind the position in this file if it exists, and keep it current"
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
    serve.add_argument("--replica-password", default=os.environ.get(PASSWORD_VARIABLE, ""), metavar="S", help=password)
    serve.add_argument("--replica-cert", metavar="FILE", help="serve TLS with this certificate")
    serve.add_argument("--replica-key", metavar="FILE", help="the private key of that certificate")
    serve.add_argument("--replica-cacert", metavar="FILE", help="demand a client certificate signed by this authority")
    version = "the oldest Redis among the replicas (default: 7.0); 8.0 includes its modules"
    serve.add_argument("--replica-version", choices=REPLICA_VERSIONS, default="7.0", help=version)
    skip = "leave out what that version cannot take, with a warning, instead of stopping"
    serve.add_argument("--skip-unsupported", action="store_true", help=skip)
    for parser in (changes, serve):
        bound = "how much undelivered log each node keeps on its disk (default: 1gb)"
        parser.add_argument("--node-log-max", type=arguments.size, default="1gb", metavar="BYTES", help=bound)


def status_lines(status: Outcome) -> list[str]:
    """One for each consumer in a reply to MAKO STATUS."""
    return [
        f"consumer {each['name']}{' (temporary)' * each['is_temporary']}: {each['lag_ms'] / 1000:,.1f} s behind"
        + "; not running" * (each["idle_ms"] > IDLE_MS)
        + "; the log is no longer kept for it" * each["has_lapsed"]
        for each in status.get("consumers", ())
    ]


def run(address: Address, options: argparse.Namespace) -> Outcome:
    """Returns nothing to print. Raises: Failed, Refused, OSError."""
    if options.command == "serve-replicas":
        from makoredis.admin.feed.replicas import serve  # it loads trio

        serve(address, options)
        return {}
    subscription = Subscription(options.consumer, options.match, options.node_log_max)
    with closing(Feed(address, subscription, options.timeout, report)) as feed, suppress(Stopped):
        for number in (signal.SIGINT, signal.SIGTERM):
            # The handler may interrupt this thread while it holds the event's lock.
            signal.signal(number, lambda *_: Thread(target=feed.stop.set).start())
        _print_changes(feed, options)
    return {}


def _print_changes(feed: Feed, options: argparse.Namespace) -> None:
    """The file follows the output, so a kill repeats lines and loses none."""
    path = None if options.position_file is None else Path(options.position_file)
    after = options.after if path is None else _stored(path)
    feed.start(after)
    if after is None:
        _print(feed.snapshot_changes() if options.snapshot else [Change(feed.position, feed.ts, [])])
    feed.patience_seconds = inf
    is_new = True
    while True:
        if path is not None and is_new:
            replace_file(path, f"{feed.position}\n".encode())
        changes = feed.poll()
        _print(changes)
        is_new = bool(changes)


def _stored(path: Path) -> str | None:
    try:
        with path.open(encoding="latin-1") as file:
            return _position(file.read(1 << 20))
    except FileNotFoundError:
        return None
    except argparse.ArgumentTypeError as error:
        raise Failed(f"{path}: {error}; delete the file to start again") from None


def _print(changes: Iterable[Change]) -> None:
    for change in changes:
        commands = [[name, *map(_word, words)] for name, *words in change.commands]
        line = {"position": change.position, "time": moment_text(change.ts), "commands": commands}
        sys.stdout.buffer.write(msgspec.json.encode(line) + b"\n")
    sys.stdout.buffer.flush()


def _word(word: bytes) -> str | dict[str, str]:
    try:
        return word.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(word).decode()}


def _position(text: str) -> str:
    try:
        parse_position(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def _consumer(text: str) -> str:
    try:
        return consumer_name(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
