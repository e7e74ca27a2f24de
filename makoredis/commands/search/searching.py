"""FT.SEARCH: documents that a query means, in an order, with what is asked of them.

Each shard finds its best ones (`find`), as many as the reply may have; one node merges them (`show`).
"""

import math
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

from msgspec import DecodeError

from makoredis.base.errors import ClientError, printable
from makoredis.commands.search.engine import index_of, searched
from makoredis.commands.search.highlighting import check_highlights, highlighter
from makoredis.commands.search.hits import Hit, Hits
from makoredis.commands.search.meaning import meaning_of
from makoredis.commands.search.questions import Asker, question
from makoredis.commands.search.ranking import Ranking, SortKey, payload_reader, rank, yardstick_of
from makoredis.commands.search.request import Request, parse_request
from makoredis.commands.search.results import WORDS_CUT, check_format, expanded
from makoredis.commands.search.returning import Fields, FieldsOf, fields_reader
from makoredis.data.access import Access
from makoredis.data.json_text import decode
from makoredis.data.values import Hash
from makoredis.search.aggregation.values import number_text
from makoredis.search.definition import Definition
from makoredis.search.query.nodes import Nearest, Node, distance_name
from resp.replies import Double, Map, Reply, Simple

if TYPE_CHECKING:
    from makoredis.search.matching import Matching


_ID: Final = Simple("id")
_SCORE: Final = Simple("score")
_PAYLOAD: Final = Simple("payload")
_SORT_KEY: Final = Simple("sortkey")
_FIELDS: Final = Simple("extra_attributes")
_VALUES: Final = Simple("values")


# -- finding


def find(access: Access, definition: Definition, words: Sequence[bytes]) -> Hits:
    """The best documents of this shard. Raises: ClientError."""
    from makoredis.search.matching import Matching

    request = parse_request(words)
    check_highlights(definition, request)
    node = meaning_of(definition, request)
    matching = Matching(index_of(access, definition))
    places = matching.find(node)
    for name in matching.distances:
        if name in matching.index.numbers:
            raise ClientError(f"Property `{printable(name)}` already exists in schema")
    reader, count = _Reader(access, matching, request, node), request.offset + request.count
    nearest, is_alone = node.count if isinstance(node, Nearest) else 0, access.space.slot_table is None
    if nearest and not is_alone:
        count = max(count, nearest)  # another shard may have nearer ones than the first of these
    elif not request.has_rows:
        return Hits(len(places), is_cut=matching.is_cut)
    ranking, skipped = rank(matching, request, node, places, count, reader.yardstick), request.offset * is_alone
    return Hits(len(places), reader.hits(ranking, skipped), list(matching.distances), nearest, skipped, matching.is_cut)


class _Reader:
    """Reads what is asked of documents.

    Attributes:
        yardstick: how their scores are measured.
    """

    def __init__(self, access: Access, matching: "Matching", request: Request, node: Node) -> None:
        self._access = searched(access)
        self._check_reply = access.check_reply
        self._matching = matching
        self._index = matching.index
        self._request = request
        self._node = node
        self._sort_name = request.sort_by if request.returned is None else None
        self._payload_of = payload_reader(self._access, matching.index.definition)
        self.yardstick = yardstick_of(request, self._payload_of)
        self._distance = matching.distances.get(distance_name(node)) if isinstance(node, Nearest) else None
        self._distances = [
            (name, by_place)
            for name, by_place in matching.distances.items()
            if request.returned is None or name in request.shown
        ]

    def hits(self, ranking: Ranking, skipped: int) -> list[Hit]:
        """The documents of a ranking behind the first ones.

        The reply's limit holds for the page that this shard would show alone, and for each other document by itself.
        """
        request, index = self._request, self._index
        fields_of = fields_reader(index.definition, request, self._check_reply)
        highlight = highlighter(index, self._node, request) if request.is_highlighted and request.has_content else None
        hits: list[Hit] = []
        keys: list[bytes] = index.keys
        has_content, has_payloads, explains = request.has_content, request.has_payloads, request.has_explanations
        size, begin, end = 0, request.offset - skipped, request.offset + request.count - skipped
        for place, score in zip(ranking.places[skipped:].tolist(), ranking.scores[skipped:].tolist()):
            key, sort_key = keys[place], ranking.sort_key_of(place)
            fields = self._fields(key, place, sort_key, fields_of) if has_content else {}
            if not begin < len(hits) < end:
                size = 0
            for content in fields.values():
                size += 0 if content is None else len(content)
            self._check_reply(size)
            if highlight is not None:
                highlight(fields, index.languages[place])
            payload = self._payload_of(key) if has_payloads else b""
            explanation = self._explain(place) if explains else None
            distance = 0.0 if self._distance is None else float(self._distance[place])
            hits.append(Hit(key, score, sort_key, list(fields.items()), payload, explanation, distance))
        return hits

    def _fields(self, key: bytes, place: int, sort_key: SortKey, fields_of: FieldsOf) -> Fields:
        """Those of the value, and what is known beside it."""
        request, sort_name = self._request, self._sort_name
        fields: Fields = {}
        if sort_key is not None and sort_name is not None:
            fields[sort_name] = number_text(sort_key) if isinstance(sort_key, float) else sort_key
        value = self._access.peek(key)
        assert value is not None
        shown = fields_of(key, self._access.unexpired(value) if isinstance(value, Hash) else value)
        if len(fields) > 0:
            fields.update(shown)
        else:
            fields = shown
        for name, by_place in self._distances:
            distance = float(by_place[place])
            if not math.isnan(distance):
                fields[name] = repr(distance).encode() if request.is_expanded else number_text(distance)
        return fields

    def _explain(self, place: int) -> Any:
        from makoredis.search.scoring import explain

        return _encoded(explain(self._matching, self._node, place, self.yardstick))


def _encoded(explanation: Any) -> Any:
    if isinstance(explanation, str):
        return explanation.encode(errors="surrogateescape")
    return [_encoded(each) for each in explanation]


# -- showing


def show(definition: Definition, words: Sequence[bytes], found: list[Hits], asker: Asker) -> Reply:
    """The reply. Raises: ClientError."""
    request = parse_request(words)
    check_format(definition, request, asker.protocol)
    total, hits = _merged(request, found)
    begin = request.offset - found[0].skipped
    hits = hits[begin : begin + request.count]
    names = _names(request, found[0].distances, hits)
    columns = _columns(request, hits, names)
    if asker.protocol == 2:
        reply: list[Reply] = [total]
        for at in range(len(hits)):
            for _, values in columns:
                reply.append(values[at])
        return reply
    results = [Map([*[(name, values[at]) for name, values in columns], (_VALUES, [])]) for at in range(len(hits))]
    return Map([
        (Simple("attributes"), []),
        (Simple("format"), Simple("EXPAND" if request.is_expanded else "STRING")),
        (Simple("results"), results),
        (Simple("total_results"), total),
        (Simple("warning"), [WORDS_CUT] if any(each.is_cut for each in found) else []),
    ])  # fmt: skip


def _merged(request: Request, found: list[Hits]) -> tuple[int, list[Hit]]:
    """How many there are in all shards, and their best ones in one order."""
    total = sum(each.total for each in found)
    if len(found) == 1:
        return total, found[0].hits
    hits = [hit for each in found for hit in each.hits]
    if found[0].nearest:
        hits = sorted(hits, key=lambda hit: hit.distance)[: found[0].nearest]
        total = len(hits)
    if request.sort_by is None:
        return total, sorted(hits, key=lambda hit: -hit.score)
    has_key = [hit for hit in hits if hit.sort_key is not None]
    key_of: Any = lambda hit: hit.sort_key  # noqa: E731 - one type in all hits
    has_key.sort(key=key_of, reverse=request.is_descending)
    return total, has_key + [hit for hit in hits if hit.sort_key is None]


def _names(request: Request, distances: Iterable[bytes], hits: Iterable[Hit]) -> dict[bytes, int]:
    """In which order fields are shown: distances, what is sorted by, those the request names, then as they come."""
    if not request.has_content:
        return {}
    names: dict[bytes, bytes | None] = dict.fromkeys(distances)
    if request.sort_by is not None:
        names[request.sort_by] = None
    names.update(dict.fromkeys(request.shown))
    for hit in hits:
        names.update(hit.fields)
    return {name: place for place, name in enumerate(names)}


def _columns(request: Request, hits: list[Hit], names: dict[bytes, int]) -> list[tuple[Simple, list[Reply]]]:
    """What is shown of the documents: each part's name, and its value for each of them."""
    columns: list[tuple[Simple, list[Reply]]] = [(_ID, [hit.key for hit in hits])]
    if request.has_scores and request.has_explanations:
        columns.append((_SCORE, [[Double(hit.score), _sentences(hit.explanation)] for hit in hits]))
    elif request.has_scores:
        columns.append((_SCORE, [Double(hit.score) for hit in hits]))
    if request.has_payloads:
        columns.append((_PAYLOAD, [hit.payload or None for hit in hits]))
    if request.has_sort_keys:
        columns.append((_SORT_KEY, [_sort_key_reply(hit.sort_key) for hit in hits]))
    if request.has_content:
        is_expanded = request.is_expanded
        columns.append((_FIELDS, [_content(hit.fields, names, is_expanded) for hit in hits]))
    return columns


def _content(fields: list[tuple[bytes, Any]], names: dict[bytes, int], is_expanded: bool) -> Map:
    if not _is_ordered(fields, names):
        fields = _ordered(fields, names)
    if is_expanded:
        fields = [(name, _expanded_field(content)) for name, content in fields]
    return Map(fields)


def _is_ordered(fields: list[tuple[bytes, Any]], names: dict[bytes, int]) -> bool:
    last = -1
    for name, _ in fields:
        place = names[name]
        if place < last:
            return False
        last = place
    return True


def _ordered(fields: list[tuple[bytes, Any]], names: dict[bytes, int]) -> list[tuple[bytes, Any]]:
    return sorted(fields, key=lambda pair: names[pair[0]])


def _expanded_field(content: bytes | None) -> Any:
    try:
        return expanded(decode(content or b"[]"))
    except DecodeError:  # a key's name, or an infinite distance
        return content


def _sentences(explanation: Any) -> Reply:
    return Simple(explanation) if isinstance(explanation, bytes) else [_sentences(each) for each in explanation]


def _sort_key_reply(key: SortKey) -> bytes | None:
    """Numbers begin with `#`, texts with `$`, and end as C's strings do."""
    return None if key is None else b"$%b" % key.partition(b"\0")[0] if isinstance(key, bytes) else b"#%.17g" % key


question("FT.SEARCH", "Searches an index: documents that a query means, in an order.", find, show, Hits)
