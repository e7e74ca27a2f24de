"""ACL categories: those of modules' types are there besides those of Redis 7."""

from makoredis.commands.table import TABLE
from makoredis.server.users.categories import ALL_CATEGORIES, LISTED_CATEGORIES, categories_of


def test_the_categories_of_all_commands_exist() -> None:
    assert {category for row in TABLE.values() for category in categories_of(row)} <= set(ALL_CATEGORIES)


def test_a_modules_type_has_its_own() -> None:
    assert categories_of(TABLE["VSIM"]) == {"vectorset", "read", "slow"}
    assert "vectorset" not in LISTED_CATEGORIES
