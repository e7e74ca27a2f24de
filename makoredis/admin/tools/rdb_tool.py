"""`makoredis import FILE.rdb` and `makoredis export FILE.rdb`: keys from and to Redis's own file format.

Both talk to a running server as any client does, so that they work on one node and on a cluster, and what is imported
is as durable as any write. `rdb_import` and `export` do the work.
"""

import argparse
from functools import partial
from pathlib import Path

from makoredis.admin.options.arguments import file as local_file
from makoredis.admin.tools.aof_import import import_parts, parts_at
from makoredis.admin.tools.key_tools import add_server_options, address_of, carry_out, compare_kind
from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis.export import BACKUP_SECONDS, counts_text, export_file, fit_to_redis
from makoredis.copying.from_redis.rdb_import import CommandsFollow, import_contents


def main(arguments: list[str]) -> int:
    """Runs `import …` or `export …`. Returns the exit status."""
    options = _parser().parse_args(arguments)
    path = Path(options.file)

    def run() -> str:
        if options.action == "import":
            return import_file(address_of(options), path, replaces=options.replace)
        seconds = BACKUP_SECONDS if options.timeout is None else options.timeout
        fit = partial(fit_to_redis, options.redis_version)
        return export_file(address_of(options), path, pauses=options.pause, seconds=seconds, fit=fit)

    return carry_out(run, options.file)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="makoredis", description="Import and export Redis RDB files.")
    actions = parser.add_subparsers(dest="action", required=True)
    texts = {
        "import": "load the keys of an RDB file or an append-only file into a running server",
        "export": "write all keys of a running server to an RDB file",
    }
    for name, text in texts.items():
        action = actions.add_parser(name, help=text, description=f"{text[0].upper()}{text[1:]}.")
        action.add_argument("file", type=local_file, metavar="FILE.rdb", help=f"the RDB file to {name}")
        add_server_options(action)
        if name == "import":
            action.add_argument("--replace", action="store_true", help="overwrite existing keys")
        else:
            action.add_argument("--pause", action="store_true", help="pause writes, for one moment without a backup")
            reader = "8.8 if the file is for Redis 8.8 or later, otherwise 7.0; only some streams need it"
            action.add_argument("--redis-version", choices=("7.0", "8.8"), help=reader)
    return parser


def import_file(address: Address, path: Path, *, replaces: bool) -> str:
    """Writes what is in a file to a server. Returns what it did.

    Raises: Failed, Refused, OSError.
    """
    if parts := parts_at(path):
        imported = import_parts(address, parts, replaces=replaces)
    else:
        try:
            imported = import_contents(address, path, replaces=replaces)
        except CommandsFollow:
            imported = import_parts(address, [path], replaces=replaces)
    compare_kind(str(path), address, is_cluster=b"slot-info" in imported.facts.aux)
    expired = f"; {imported.expired:,} had expired" if imported.expired else ""
    text = f"{counts_text(imported.keys, imported.libraries, imported.catalog)} imported from {path}{expired}"
    if imported.left_out:
        raise Failed(f"{text}, but {imported.left_out:,} indexes or dictionaries were left out; create them by hand")
    return text
