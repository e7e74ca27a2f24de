"""Operators that alternate make a deep tree without any parentheses."""

import pytest

from makoredis.base.errors import ClientError
from tests.unit.commands.test_search_work import Server

TOO_DEEP = "Parser stack overflow. Try moving nested parentheses more to the left"
PIECES = [(4, "|b|c ismissing "), (2, "|@t:b|c")]
COMMANDS = [
    ("FT.SEARCH", "idx"),
    ("FT.AGGREGATE", "idx"),
    ("FT.PROFILE", "idx", "SEARCH", "QUERY"),
    ("FT.EXPLAIN", "idx"),
    ("FT.EXPLAINCLI", "idx"),
    ("FT.SPELLCHECK", "idx"),
]


@pytest.fixture
def server():
    server = Server("SCHEMA", "t", "TEXT")
    server.run("HSET", "doc:1", "t", "x b c d e ismissing")
    return server


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command[0])
@pytest.mark.parametrize(("dialect", "piece"), PIECES)
def test_a_tree_that_is_too_deep_gets_the_error_of_the_parser(server, command, dialect, piece):
    with pytest.raises(ClientError, match=TOO_DEEP):
        server.run(*command, "x" + piece * 1200, "DIALECT", dialect)


def test_a_tree_may_be_deeper_than_parentheses_may(server):
    assert server.run("FT.SEARCH", "idx", "x" + "|b|c ismissing " * 120, "NOCONTENT", "DIALECT", 4) == [1, b"doc:1"]


def test_alternatives_between_attributes_take_no_stack(server):
    """The compiled parser has no recursion limit, so it would end the process."""
    assert server.found("x" + "|@t:the|the" * 2000) == ["doc:1"]
