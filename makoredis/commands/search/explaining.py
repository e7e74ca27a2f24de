"""FT.EXPLAIN and FT.EXPLAINCLI: what a query means, as text. Documents make no difference to it."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from makoredis.base.record import Wire
from makoredis.commands.search.meaning import meaning_of
from makoredis.commands.search.questions import Asker, question
from makoredis.commands.search.request import parse_request
from makoredis.data.access import Access
from makoredis.search.definition import Definition
from makoredis.search.query.explain import explain
from resp.replies import Reply, Simple


class Nothing(Wire):
    """All that is needed is the index's definition."""


def find(access: Access, definition: Definition, words: Sequence[bytes]) -> Nothing:
    return Nothing()


def _shown_by(reply: Callable[[str], Reply]) -> Callable[[Definition, Sequence[bytes], list[Nothing], Asker], Reply]:
    def show(definition: Definition, words: Sequence[bytes], found: list[Nothing], asker: Asker) -> Reply:
        """Raises: ClientError."""
        from makoredis.search.text.entries import expansion_of, synonyms_of

        # What the request says of all words alike is not shown at each.
        request = replace(parse_request(words), fields=[], slop=-1, is_in_order=False)
        expand = partial(expansion_of, definition=definition, synonyms=synonyms_of(definition))
        return reply(explain(meaning_of(definition, request), expand))

    return show


def _text(text: str) -> Reply:
    return text.encode(errors="surrogateescape")


def _lines(text: str) -> Reply:
    return [Simple(line.encode(errors="surrogateescape")) for line in text.split("\n")]


question("FT.EXPLAIN", "Tells what a query means, as text.", find, _shown_by(_text), Nothing)
question("FT.EXPLAINCLI", "Tells what a query means, as lines of text.", find, _shown_by(_lines), Nothing)
