"""makoctl's commands that follow the logs or read an archive. Those of the change feed are in `feed.commands`."""

import argparse
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Thread

from makoredis.admin.options import arguments
from makoredis.admin.tools import feed as feed_commands
from makoredis.admin.tools import go_back
from makoredis.admin.tools import standby as standby_commands
from makoredis.client.wire import Address, Failed, Outcome
from makoredis.copying.archive import overview
from makoredis.copying.archive.moments import LATEST
from makoredis.copying.standby import overview as standby_overview

COMMANDS = (
    "archive",
    "archive-status",
    "full-backup",
    *standby_commands.COMMANDS,
    *feed_commands.COMMANDS,
    go_back.COMMAND,
)
_PLACE = arguments.ARCHIVE_FORMS


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser], restore_parser: argparse.ArgumentParser) -> None:
    """The command lines, each added by its name and a line of help."""
    archive = add("archive", "back up continuously, so that any moment can be restored; runs until it is stopped")
    archive.add_argument("file", type=arguments.archive_place, metavar="PLACE", help=_PLACE)
    keep = "how far back moments stay restorable (default: 7d)"
    archive.add_argument("--keep", type=arguments.duration, default="7d", metavar="DURATION", help=keep)
    full = "time between full backups (default: 24h)"
    archive.add_argument("--full-every", type=arguments.duration, default="24h", metavar="DURATION", help=full)
    bound = "how much unfetched log each node keeps on its disk (default: 1gb)"
    archive.add_argument("--node-log-max", type=arguments.size, default="1gb", metavar="BYTES", help=bound)
    shown = add("archive-status", "show an archive's restorable periods, full backups and flushes")
    shown.add_argument("file", type=arguments.archive_place, metavar="PLACE", help=_PLACE)
    shown.add_argument("--verify", action="store_true", help="read and check every object")
    backup = add("full-backup", "have the running archivers take a full backup now")
    which = "an archive's id or place, as `makoctl status` shows it (default: all archives)"
    backup.add_argument("name", nargs="?", default="", metavar="ARCHIVE", help=which)
    at = "restore this moment from an archive: 2026-12-27T09:41:07.250Z, '10 minutes ago' or latest"
    restore_parser.add_argument("--at", type=arguments.moment, metavar="TIME", help=at)
    for parser in (archive, shown, restore_parser):
        parser.add_argument("--key-file", metavar="FILE", help="the key that the archive is encrypted with")
    feed_commands.add_parsers(add)
    standby_commands.add_parsers(add)
    go_back.add_parser(add)


def is_meant(options: argparse.Namespace) -> bool:
    """Whether a command line is about an archive."""
    if options.command != "restore":
        return options.command in COMMANDS
    is_archive = options.file.startswith("s3://") or Path(options.file).is_dir()
    return is_archive or options.at is not None or options.key_file is not None


def status_lines(status: Outcome) -> list[str]:
    """For `makoctl status`."""
    return [line for each in (overview, feed_commands, standby_overview) for line in each.status_lines(status)]


def run(address: Address, options: argparse.Namespace) -> Outcome:
    """Raises: Failed, Refused, OSError."""
    if options.command in feed_commands.COMMANDS:
        return feed_commands.run(address, options)
    if options.command in standby_commands.COMMANDS:
        return standby_commands.run(address, options)
    if options.command == go_back.COMMAND:
        return go_back.run(address, options)
    if options.command == "full-backup":
        return overview.full_backup(address, options.name, options.timeout, waits=not options.no_wait)
    if options.command == "restore" and options.at is None:
        raise Failed(f"{options.file}: to restore from an archive, name a moment: --at TIME, or --at {LATEST}")
    if Path(options.file).is_file():
        raise Failed(f"{options.file}: is a file; an archive is {_PLACE}")
    return _run_on_archive(address, options)


def _run_on_archive(address: Address, options: argparse.Namespace) -> Outcome:
    from makoredis.copying.archive import restore
    from makoredis.copying.archive.archive import Archive, Stopped, open_store
    from makoredis.copying.archive.archiver import Archiver, Policy
    from makoredis.copying.archive.status import status

    archive = Archive(open_store(options.file), options.key_file, options.timeout)
    if options.command == "archive-status":
        return status(archive, verifies=options.verify)
    if options.command == "restore":
        return restore.run(archive, address, options)
    for number in (signal.SIGINT, signal.SIGTERM):
        # The handler may interrupt this thread while it holds the event's lock.
        signal.signal(number, lambda *_: Thread(target=archive.stop.set).start())
    with suppress(Stopped):
        Archiver(archive, address, Policy(options.keep, options.full_every, options.node_log_max)).run()
    return {"archive": archive.location, "text": f"{archive.location}: the archiver has stopped"}
