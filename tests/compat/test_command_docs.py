"""Every command and option in the COMMAND DOCS of Redis 8.8 and Valkey 9.1 works, or compatibility.md says why not."""

# ruff: noqa: F811 - the fixtures are imported

import re
from pathlib import Path
from random import Random

import hiredis
import pytest

from makoredis.commands.registry import load
from makoredis.commands.table import TABLE, documents
from makoredis.server.lookup.routes import Routes
from tests.compat.harness import InProcessSide
from tests.compat.newer_servers import redis_8, tokens_of, valkey  # noqa: F401
from tests.compat.test_random_documented import Maker
from tests.swarm.documented import _encoded

PAGE = Path(__file__).parents[2] / "docs" / "compatibility.md"
TRIES = 3000
UNKNOWN_WORD = re.compile(rb"-ERR (syntax error\r|Unrecognized|[Uu]nknown|Unsupported|wrong number|Invalid stream)")


def missing():
    """Returns the page's table of what is missing: by command, its options, or an empty set for all of it."""
    section = PAGE.read_text().partition("## What is missing")[2].partition("\n## ")[0]
    found = {}
    for commands, options, reason in re.findall(r"(?m)^\| (`.*?) \|(.*?)\| (.*) \|$", section):
        assert len(reason) > 10, commands
        for name in re.findall("`(.*?)`", commands):
            found[name.replace(" ", "|")] = {word.encode() for word in re.findall("`(.*?)`", options)}
    return found


def documented(side):
    """Returns a server's documented arguments by command, with subcommands beside their containers."""
    side.reset(3)
    reader = hiredis.Reader()
    reader.feed(side.execute([b"COMMAND", b"DOCS"]))
    docs = reader.gets()
    docs |= {name: each for doc in docs.values() for name, each in doc.get(b"subcommands", {}).items()}
    return {name.decode().upper(): doc.get(b"arguments", []) for name, doc in docs.items()}


def our_tokens(name):
    arguments = documents().get(name, {}).get("arguments", [])
    return tokens_of(_keyed_by_bytes(arguments))


def _keyed_by_bytes(arguments):
    return [
        {b"token": each.get("token", "").encode(), b"arguments": _keyed_by_bytes(each.get("arguments", []))}
        for each in arguments
    ]


def test_the_page_names_exactly_what_is_missing(redis_8, valkey):
    answered, lacking = Routes().by_name, {}
    for side in (redis_8.theirs, valkey.theirs):
        for name, arguments in documented(side).items():
            container = name.partition("|")[0]
            if container not in TABLE:
                lacking[container] = set()
            elif name not in answered and not TABLE.get(name, TABLE["GET"]).row.get("has_subcommands"):
                lacking[name] = set()
            elif options := tokens_of(arguments) - our_tokens(name):
                lacking[name] = lacking.get(name, set()) | options
    assert lacking == missing()


def _is_taken(name, token):
    """Returns whether the handler takes an option in any of some requests that are made up from its documents."""
    row, side = TABLE[name], InProcessSide()
    maker = Maker(Random(1), [(name, row.group.replace("_", "-"), _encoded(documents()[name]["arguments"]))])
    for _ in range(TRIES):
        words = maker.request()
        if words.count(token) == 1 and row.accepts(len(words)) and not UNKNOWN_WORD.match(side.execute(words)):
            return True
    return False


@pytest.mark.parametrize("group", sorted({command.row.group for command in load().values()} - {"scripting"}))
def test_the_handlers_take_every_option_of_our_own_documents(group):
    names = [name for name, command in load().items() if command.row.group == group and "." not in name]
    assert not [(name, token) for name in names for token in our_tokens(name) if not _is_taken(name, token)]
