"""docs/commands.md says what the server has."""

from makoredis.commands.table import TABLE
from makoredis.server.lookup.routes import Routes
from tools import gen_commands


def test_the_page_is_current() -> None:
    assert gen_commands.PAGE.read_text(encoding="utf-8") == gen_commands.page(), "run `make docs`"


def test_every_group_of_the_table_has_its_section() -> None:
    assert {row.group for row in TABLE.values()} == set(gen_commands.TITLES)


def test_what_is_implemented_and_what_is_not_are_told_apart() -> None:
    page = gen_commands.page()
    routes = Routes().by_name
    missing = "".join(line for line in page.splitlines() if line.startswith("Not implemented:"))
    for row in TABLE.values():
        if row.name in routes or not row.row.get("has_subcommands"):
            shown = f"`{row.name.replace('|', ' ')}`"
            assert shown in page and (shown in missing) == (row.name not in routes), row.name
    assert f"| `MAKO RANGE` | {routes['MAKO|RANGE'].summary} |" in page
