"""FT.SPELLCHECK: for each word of a query that no document has, words that may have been meant."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import Wire
from makoredis.commands.search.engine import index_of
from makoredis.commands.search.questions import Asker, question
from makoredis.commands.search.request import OPTIONS, Request
from makoredis.commands.search.words import Words
from makoredis.data.access import Access
from makoredis.search.catalog import dictionary_entry
from makoredis.search.definition import Definition
from makoredis.search.query.parser import QueryOptions, parse
from resp.numbers import parse_integer
from resp.replies import Double, Map, Reply, Simple

if TYPE_CHECKING:
    from makoredis.search.spelling import Dictionary

_DISTANCE_MAX: Final = 4


class Checked(Wire):
    """A word of the query."""

    word: bytes
    is_right: bool
    """A document or a dictionary has it."""
    suggestions: dict[bytes, int]
    """What may have been meant, and how many documents have it."""


class Checks(Wire):
    documents: int
    words: list[Checked]


class _Options:
    def __init__(self, request: Request) -> None:
        self.request = request
        self.distance = 1
        self.included: list[bytes] = []
        self.excluded: list[bytes] = []
        self.has_counts = False
        """FULLSCOREINFO: scores are numbers of documents, and the reply says how many there are."""


def _find(access: Access, definition: Definition, arguments: Sequence[bytes]) -> Checks:
    from makoredis.search.spelling import is_known, similar, terms_of

    options = _options(arguments)
    query = parse(arguments[0], definition, QueryOptions(dialect=options.request.dialect, keeps_stop_words=True))
    included, excluded = _dictionaries(access, options.included), _dictionaries(access, options.excluded)
    index = index_of(access, definition)
    words = []
    for term in terms_of(query):
        word = term.text.encode(errors="surrogateescape")
        if is_known(index, term.text) or any(term.text in each for each in excluded):
            words.append(Checked(word, True, {}))
            continue
        found = {each: 0 for dictionary in included for each in dictionary.near(term.text, options.distance)}
        found |= similar(index, term, options.distance)
        suggestions = {each.encode(errors="surrogateescape"): count for each, count in found.items()}
        words.append(Checked(word, False, suggestions))
    return Checks(len(index), words)


def _options(arguments: Sequence[bytes]) -> _Options:
    """Reads what is behind the query, wherever it is. Raises: ClientError."""
    options, words = _Options(Request(arguments[0])), Words(arguments)
    words.at = 1
    while words:
        if words.take(b"DIALECT"):
            OPTIONS[b"DIALECT"](options.request, words)
        elif words.take(b"DISTANCE"):
            if not words:
                raise ClientError("DISTANCE arg is given but no DISTANCE comes after")
            distance = parse_integer(words.word("DISTANCE"))
            if distance is None or not 1 <= distance <= _DISTANCE_MAX:
                raise ClientError(f"bad distance given, distance must be a natural number between 1 to {_DISTANCE_MAX}")
            options.distance = distance
        elif words.take(b"TERMS"):
            if len(words) < 2:
                raise ClientError("TERM arg is given but no TERM params comes after")
            chosen = {b"INCLUDE": options.included, b"EXCLUDE": options.excluded}.get(words.word("TERMS").upper())
            if chosen is None:
                raise ClientError("bad format, exlude/include operation was not given")
            chosen.append(words.word("TERMS"))
        elif words.take(b"FULLSCOREINFO"):
            options.has_counts = True
        else:
            words.at += 1
    return options


def _dictionaries(access: Access, names: list[bytes]) -> "list[Dictionary]":
    """Raises: ClientError."""
    from makoredis.search.spelling import dictionary_of

    found = []
    for name in names:
        content = access.space.catalog.get(dictionary_entry(name))
        if content is None:
            raise ClientError(f"Dict does not exist: {printable(name)}")
        found.append(dictionary_of(content))
    return found


def _show(definition: Definition, arguments: Sequence[bytes], found: list[Checks], asker: Asker) -> Reply:
    has_counts = _options(arguments).has_counts
    documents = sum(each.documents for each in found)
    whole = 1 if has_counts else max(1, documents)
    wrong: list[tuple[bytes, list[tuple[bytes, Double]]]] = []
    for checked in zip(*(each.words for each in found), strict=True):
        if not any(each.is_right for each in checked):
            counts: dict[bytes, int] = {}
            for each in checked:
                for word, count in each.suggestions.items():
                    counts[word] = counts.get(word, 0) + count
            best = sorted(counts.items(), key=lambda item: (-item[1], item[0]))
            wrong.append((checked[0].word, [(word, Double(count / whole)) for word, count in best]))
    if asker.protocol == 2:
        rows: list[Reply] = [
            [Simple("TERM"), word, [[score, suggestion] for suggestion, score in suggestions]]
            for word, suggestions in wrong
        ]
        return [documents, *rows] if has_counts else rows
    results: tuple[Reply, Reply] = (
        Simple("results"),
        Map([(word, [Map([pair]) for pair in suggestions]) for word, suggestions in wrong]),
    )
    return Map([(Simple("total_docs"), documents), results] if has_counts else [results])


question("FT.SPELLCHECK", "Suggests corrections of a query's misspelt words.", _find, _show, Checks)
