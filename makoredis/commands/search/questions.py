"""Commands that ask an index: each shard finds what it has, and one node shows what they have found together.

Where there is one shard, both happen at once.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import record, wire_decoder
from makoredis.commands.registry import command
from makoredis.data.access import REPLY_BYTES_CEILING, Access
from makoredis.search.catalog import find_definition
from makoredis.search.definition import Definition
from makoredis.search.query.grammar import TOO_DEEP
from resp.replies import Reply


@record
class Asker:
    """For whom an answer is made."""

    protocol: int
    now_ms: int
    state: dict[bytes, Any]
    """What this node keeps between commands, such as cursors; gone when it stops."""
    reply_bytes_max: int = REPLY_BYTES_CEILING


Find = Callable[[Access, Definition, Sequence[bytes]], Any]
"""Returns what a shard has: a `Wire`. Raises: ClientError."""
Show = Callable[[Definition, Sequence[bytes], list[Any], Asker], Reply]
"""Makes the reply of what all shards have. Raises: ClientError."""


@record
class Question:
    find: Find
    show: Show
    found: Any
    """The type that `find` returns."""
    decode: Callable[[bytes], Any]


_IN_OTHER_WORDS = frozenset(("FT.SEARCH", "FT.AGGREGATE", "FT.HYBRID"))
QUESTIONS: dict[str, Question] = {}
"""By name of the command. The arguments that `find` and `show` get are those behind the index's name."""


def question(name: str, summary: str, find: Find, show: Show, found: Any) -> None:
    """Binds a command whose first argument is an index.

    Args:
        found: the type that `find` returns.
    """
    find, show = _refusing_depth(find), _refusing_depth(show)
    QUESTIONS[name] = Question(find, show, found, wire_decoder(found))

    @command(name, summary)
    def run(access: Access, index: bytes, *arguments: bytes) -> Reply:
        definition = index_asked(name, access.space.catalog, index)
        words = with_dialect(name, arguments, access.space.config.search_dialect)
        if access.leaves_looks_to_shards(0):
            reply: Reply = access.look_at_shards(0, [name.encode(), index, *words], definition)
            return reply
        return show(definition, words, [find(access, definition, words)], asker_of(access))


def _refusing_depth[*Arguments, Result](step: Callable[[*Arguments], Result]) -> Callable[[*Arguments], Result]:
    """Gives the parser's error for a query whose tree is too deep to walk.

    Operators that alternate deepen the tree without nesting in the text. The parser has no limit for that, because the
    depth that can be answered depends on the command and its options.
    """

    def run(*arguments: *Arguments) -> Result:
        try:
            return step(*arguments)
        except RecursionError:
            raise ClientError(TOO_DEEP) from None

    return run


def index_asked(name: str, catalog: Mapping[bytes, bytes], index: bytes) -> Definition:
    """The index that such a command is about. Raises: ClientError if there is none."""
    try:
        return find_definition(catalog, index)
    except ClientError:
        if name in _IN_OTHER_WORDS:
            raise ClientError(f"No such index {printable(index)}") from None
        raise


def with_dialect(name: str, words: Sequence[bytes], dialect: int) -> Sequence[bytes]:
    """The arguments of a question, where those of a query begin with a dialect. What comes behind overrides it."""
    if dialect == 1 or name not in _IN_DIALECTS:
        return words
    query = 0
    if name == "FT.PROFILE":  # SEARCH or AGGREGATE, perhaps LIMITED, then QUERY
        query = 2 + (words[1].upper() == b"LIMITED")
    return [*words[: query + 1], b"DIALECT", b"%d" % dialect, *words[query + 1 :]]


_IN_DIALECTS: Final = ("FT.SEARCH", "FT.AGGREGATE", "FT.EXPLAIN", "FT.EXPLAINCLI", "FT.SPELLCHECK", "FT.PROFILE")


def asker_of(access: Access) -> Asker:
    """The client whose command runs, on the node that keeps its cursors."""
    from makoredis.commands.search.engine import engine_of

    return Asker(access.protocol, access.now_ms, engine_of(access.space).kept, access.reply_bytes_max())
