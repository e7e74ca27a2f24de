"""Writes docs/commands.md: which of Redis's commands are implemented, from the command table and the server's routes.

python -m tools.gen_commands
"""

import sys
from collections.abc import Container
from pathlib import Path

from makoredis.commands.table import TABLE, CommandRow
from makoredis.server.lookup.routes import Routes

PAGE = Path(__file__).resolve().parent.parent / "docs" / "commands.md"

TITLES = {
    "generic": "Keys of any type",
    "string": "Strings",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLogs",
    "list": "Lists",
    "set": "Sets",
    "hash": "Hashes",
    "sorted_set": "Sorted sets",
    "geo": "Geospatial indexes",
    "stream": "Streams",
    "array": "Arrays",
    "json": "JSON documents",
    "timeseries": "Time series",
    "search": "Search",
    "suggestion": "Suggestions",
    "vector_set": "Vector sets",
    "bloom": "Bloom filters",
    "cuckoo": "Cuckoo filters",
    "cms": "Count-min sketches",
    "topk": "Top-Ks",
    "tdigest": "T-digests",
    "pubsub": "Publish and subscribe",
    "transactions": "Transactions",
    "scripting": "Scripts and functions",
    "connection": "Connections",
    "server": "Server",
    "cluster": "Cluster",
}
"""Groups of the table, in the order of the page."""

HEAD = """\
# Commands

<!-- Written by `make docs` from the command table and the server's routes; changes belong there. -->

makoredis implements {implemented} commands and subcommands. Of the commands up to Redis 7.4, {missing} are missing.
They work as in Redis, except as [Compatibility](compatibility.md) says. `COMMAND DOCS NAME` describes each one.
`DELIFEQ` comes from Valkey. [The last section](#commands-of-makoredis) has the commands that only makoredis has.
"""


def page() -> str:
    """The whole page."""
    routes = Routes().by_name
    rows = [row for row in TABLE.values() if row.name in routes or not row.row.get("has_subcommands")]
    missing = [row for row in rows if row.name not in routes]
    parts = [HEAD.format(implemented=len(rows) - len(missing), missing=len(missing))]
    own = [row for row in rows if row.name.startswith("MAKO")]
    for group, title in TITLES.items():
        parts.append(_section(title, [row for row in rows if row.group == group and row not in own], routes))
    table = [f"| `{_shown(row)}` | {_escaped(routes[row.name].summary)} |\n" for row in own]
    parts.append("## Commands of makoredis\n\n| command | what it does |\n|---|---|\n" + "".join(table))
    return "\n".join(parts)


def _section(title: str, rows: list[CommandRow], implemented: Container[str]) -> str:
    present = ", ".join(f"`{_shown(row)}`" for row in rows if row.name in implemented)
    missing = ", ".join(f"`{_shown(row)}`" for row in rows if row.name not in implemented)
    return f"## {title}\n\n{present}\n" + (f"\nNot implemented: {missing}.\n" if missing else "")


def _shown(row: CommandRow) -> str:
    return row.name.replace("|", " ")


def _escaped(text: str) -> str:
    return text.replace("|", "\\|")


def main() -> int:
    """Writes the page."""
    PAGE.write_text(page(), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
