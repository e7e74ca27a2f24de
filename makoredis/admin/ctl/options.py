"""makoctl's command line.

What can be seen to be wrong without asking a node is refused here, with status 2: so a slip changes nothing and waits
for nothing. The options that all commands share may come before a command or behind it.
"""

import argparse
import os
from collections.abc import Callable, Sequence

from makoredis.admin.ctl import balancing, resharding, verifying
from makoredis.admin.options import arguments, connection_options
from makoredis.admin.tools import archive as archive_commands
from makoredis.base.ids import NODE_ID_MAX

CHANGE_SECONDS = 120.0
STATUS_SECONDS = 5.0
"""Whoever asks how things are wants to know soon that a node is down; one that starts answers in this time."""


def parse(words: Sequence[str] | None) -> argparse.Namespace:
    """What the command line says; ends the process with status 2 if that is nothing."""
    parser = _parser()
    options = parser.parse_args(words)
    options.awaits_node = options.timeout is not None
    if options.timeout is None:
        options.timeout = STATUS_SECONDS if options.command in ("status", "health") else CHANGE_SECONDS
    if options.command == "each" and not any(options.words):
        parser.error("each: the following arguments are required: COMMAND")
    if options.command == "replace":
        _check_replacement(parser, options.words)
    return options


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="makoctl",
        description="Inspect and administer a makoredis cluster. `makoctl COMMAND --help` describes a command.",
        epilog="Exit status: 0 done, 1 refused or failed, 2 invalid arguments, 3 still in progress after --timeout.",
        parents=[_shared()],
    )
    parser.set_defaults(**connection_options.defaults(), no_wait=False, json=False)
    commands = _Commands(parser.add_subparsers(dest="command", required=True, metavar="COMMAND"), _shared())
    commands.add("status", "show the nodes and shards, with their roles and replication lag")
    add = commands.add("add", "add a node that was started with `join: true`")
    add.add_argument("id", type=_node, help="the new node's `id` in its configuration file")
    add.add_argument("address", type=_address, metavar="HOST:PEER_PORT", help="its peer address, not its client port")
    replace = commands.add("replace", "replace nodes in one membership change")
    nodes = "the nodes to remove and the nodes to add, for example: 1 4=10.0.0.4:16380"
    replace.add_argument("words", nargs="+", type=_replacement, metavar="ID|ID=HOST:PEER_PORT", help=nodes)
    node = "the node's id, as `makoctl status` shows it"
    commands.add("remove", "move a node's replicas away, then remove it").add_argument("id", type=_node, help=node)
    commands.add("promote", "make an observer a voter").add_argument("id", type=_node, help=node)
    drain = "move all leadership off a node, for example before maintenance"
    commands.add("drain", drain).add_argument("id", type=_node, help=node)
    commands.add("undrain", "let a drained node lead again").add_argument("id", type=_node, help=node)
    transfer = commands.add("transfer", "transfer leadership to a node")
    transfer.add_argument("id", type=_node, help="the id of the new leader")
    which = "pin this shard, or all shards, to the node (default: transfer the metadata group or the only shard)"
    transfer.add_argument("--shard", type=_shard, metavar="N|all", help=which)
    commands.add("spread", "unpin the shard leaders and spread them evenly over the nodes")
    balancing.add_parsers(commands.add)
    resharding.add_parsers(commands.add)
    _add_recover(commands.add)
    verifying.add_parser(commands.add, _shard, _node)
    commands.add("finalize", "end a rolling upgrade: enable the new features, and give up the way back")
    commands.add("snapshot", "write a checkpoint on the node at --host and --port, and its dump.rdb if it keeps one")
    each = commands.add("each", "run a Redis command on every node, to change per-node settings such as loglevel")
    each.add_argument("words", nargs=argparse.REMAINDER, metavar="COMMAND", help="for example: CONFIG SET timeout 60")
    backup = commands.add("backup", "write a consistent backup to a file")
    backup.add_argument("file", type=arguments.file, help="the file to write")
    check = commands.add("check", "verify a backup and show what it holds")
    check.add_argument("file", type=arguments.file, help="the backup file")
    restore = commands.add("restore", "load a backup, or a moment of an archive, whole or in part")
    source = "a file of `makoctl backup`, or an archive"
    restore.add_argument("file", type=arguments.archive_place, metavar="FILE|PLACE", help=source)
    _add_restore_options(restore)
    archive_commands.add_parsers(commands.add, restore)
    return parser


class _Commands:
    """The commands, each with the shared options."""

    def __init__(
        self, commands: "argparse._SubParsersAction[argparse.ArgumentParser]", shared: argparse.ArgumentParser
    ) -> None:
        self.commands = commands
        self.shared = shared

    def add(self, name: str, text: str) -> argparse.ArgumentParser:
        description = f"{text[0].upper()}{text[1:]}."
        shared = _shared(port_flags=("-p",)) if name == "serve-replicas" else self.shared  # its --port is its own
        return self.commands.add_parser(name, help=text, description=description, parents=[shared])


def _shared(port_flags: Sequence[str] = ("-p", "--port")) -> argparse.ArgumentParser:
    """The options of all commands. What is not given leaves no trace, so that neither place overrules the other; for
    that each place needs options of its own, as defaults are theirs."""
    shared = argparse.ArgumentParser(add_help=False, argument_default=argparse.SUPPRESS)
    restart = "backup, restore and full-backup wait for a node that is down at their start only if it is given"
    connection_options.add_options(shared, f"seconds to wait (default: 120; status, health: 5); {restart}", port_flags)
    shared.add_argument("--no-wait", action="store_true", help="return as soon as a change is accepted")
    shared.add_argument("--json", action="store_true", help="print JSON")
    return shared


def _add_recover(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    recover = add("recover", "continue after nodes with a majority of some shard are lost for good")
    recover.add_argument("--lost", required=True, type=_ids, metavar="ID,ID", help="the nodes that will never return")
    recover.add_argument("--yes", action="store_true", help="carry the plan out (default: only print it)")
    broken = "go on although a slot migration is partial, which breaks the slots that it has moved"
    recover.add_argument("--accept-partial-migration", action="store_true", help=broken)


def _ids(text: str) -> list[int]:
    words = [word.strip() for word in text.split(",")]
    if not all(word.isascii() and word.isdigit() and 1 <= int(word) <= NODE_ID_MAX for word in words):
        raise argparse.ArgumentTypeError(f"'{text}' is not a list of node ids, such as 4,5")
    return sorted({*map(int, words)})


def _add_restore_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--replace", action="store_true", help="delete all data first; with --match or --db, overwrite existing keys")
    only = "into a live database; may be repeated"
    add("--match", type=_pattern, action="append", metavar="PATTERN", help=f"restore only these keys, {only}")
    add("--db", type=_database, action="append", metavar="N", help=f"restore only this database's keys, {only}")
    add("--users", action="store_true", help="restore users and passwords, even if the target has its own")
    expired = "restore keys whose deadline has passed since, and let them live this long"
    add("--keep-expired", type=arguments.duration, default=0, metavar="DURATION", help=expired)
    add("--dry-run", action="store_true", help="check everything and show what would be done, but change nothing")


def _pattern(text: str) -> bytes:
    if not text:
        raise argparse.ArgumentTypeError("the pattern is empty; write one such as 'user:*'")
    return os.fsencode(text)


def _database(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 10):
        raise argparse.ArgumentTypeError(f"'{text}' is not the number of a database; repeat --db for several")
    return int(text)


def _whole_number(text: str, last: int, what: str) -> int:
    if not text.isascii() or not text.isdigit() or not 1 <= int(text) <= last:
        raise argparse.ArgumentTypeError(f"'{text}' is not {what} (1 to {last})")
    return int(text)


def _node(text: str) -> int:
    return _whole_number(text, NODE_ID_MAX, "the id of a node")


def _shard(text: str) -> str:
    return text if text.lower() == "all" else str(_whole_number(text, NODE_ID_MAX, "'all' or the id of a shard"))


def _address(text: str) -> str:
    try:
        arguments.host_and_port(text)
    except argparse.ArgumentTypeError:
        raise argparse.ArgumentTypeError(f"'{text}' is not host:peer-port") from None
    return text


def _replacement(text: str) -> str:
    id, separator, address = text.partition("=")
    _node(id)
    if separator:
        _address(address)
    return text


def _check_replacement(parser: argparse.ArgumentParser, words: Sequence[str]) -> None:
    """Ends the process for words that contradict each other."""
    old = [int(word) for word in words if "=" not in word]
    new = [int(word.partition("=")[0]) for word in words if "=" in word]
    if not old or not new:
        parser.error("replace: needs at least one ID to remove and one ID=HOST:PEER_PORT to add")
    twice = [node for node in (*old, *new) if (*old, *new).count(node) > 1]
    if twice:
        parser.error(f"replace: node {twice[0]} is named twice")
