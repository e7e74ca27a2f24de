"""FT.INFO: what an index is made of, from one shard and from several."""

from random import Random
from typing import Any

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.registry import load
from makoredis.commands.search.questions import QUESTIONS, Asker
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Hash
from makoredis.search.catalog import find_definition
from resp.decode import decode
from resp.encode import encode
from resp.replies import Double, Map, Simple

COMMANDS = load()
CREATE = (
    b"FT.CREATE idx PREFIX 1 d: STOPWORDS 1 the NOOFFSETS SCHEMA t TEXT NOSTEM SORTABLE n NUMERIC "
    b"v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2"
)


def run(space: Keyspace, line: bytes, protocol: int = 2) -> Any:
    name, *arguments = line.split(b" ")
    access = Access(space, Random(1), now_ms=1000, protocol=protocol)
    reply = COMMANDS[name.decode()].handler(access, *arguments)
    if space.changes is not None:
        space.changes.note(access.effects)
    return plain(decode(encode(reply, protocol)))


def plain(reply: Any) -> Any:
    """A reply in Python's own types."""
    if isinstance(reply, bytes | Simple):
        return (reply if isinstance(reply, bytes) else reply.text).decode()
    if isinstance(reply, list):
        return list(map(plain, reply))
    if isinstance(reply, Map):
        return {plain(name): plain(value) for name, value in reply.pairs}
    return reply.value if isinstance(reply, Double) else reply


def filled(*numbers: bytes) -> Keyspace:
    space = Keyspace()
    for line in (CREATE, *(b"HSET d:%b n %b t the,word,%b" % (number, number, number) for number in numbers)):
        run(space, line)
    return space


def test_what_an_index_is_made_of() -> None:
    found = run(filled(b"1", b"2", b"x"), b"FT.INFO idx", protocol=3)
    assert found["index_options"] == ["NOOFFSETS", "NOHL"]
    assert found["stopwords_list"] == ["the"]
    text, number, vector = found["attributes"]
    assert (text["WEIGHT"], text["flags"], number["flags"]) == (1, ["SORTABLE", "NOSTEM"], [])
    assert (vector["dim"], vector["data_type"], vector["M"], vector["ef_construction"]) == (2, "INT8", 16, 200)
    assert (found["num_docs"], found["num_terms"], found["num_records"]) == (2, 3, 6)
    errors = found["Index Errors"]
    assert (errors["indexing failures"], errors["last indexing error key"]) == (1, "d:x")
    assert [each["Index Errors"]["indexing failures"] for each in found["field statistics"]] == [0, 1, 0]


def test_in_resp2_flags_have_no_name() -> None:
    found = run(filled(), b"FT.INFO idx")
    attributes = dict(zip(found[::2], found[1::2]))["attributes"]
    assert attributes[0] == ["identifier", "t", "attribute", "t", "type", "TEXT", "WEIGHT", "1", "SORTABLE", "NOSTEM"]


def test_figures_of_shards_are_added() -> None:
    question, spaces = QUESTIONS["FT.INFO"], [filled(b"1", b"2"), filled(b"3", b"y"), filled()]
    definition = find_definition(spaces[0].catalog, b"idx")
    answers = [question.find(Access(space, Random(1), now_ms=1000), definition, []) for space in spaces]
    reply = question.show(definition, [], answers, Asker(3, 1000, {}))
    found = plain(decode(encode(reply, 3)))
    assert (found["num_docs"], found["hash_indexing_failures"], found["indexing"]) == (3, 1, 0)
    assert found["Index Errors"]["last indexing error key"] == "d:y"


def test_an_index_says_how_far_it_is() -> None:
    space = filled()
    for number in range(21_000):  # more than are read at once
        space.databases[0].put(b"d:%d" % number, Hash({b"n": b"1"}))
    found = run(space, b"FT.INFO idx", protocol=3)
    assert (found["indexing"], found["percent_indexed"]) == (1, 0)


def test_vectors_of_svs_vamana() -> None:
    space, vector = Keyspace(), b"FT.CREATE svs SCHEMA v VECTOR SVS-VAMANA %d TYPE %b DIM 8 DISTANCE_METRIC L2 %b"
    run(space, vector % (10, b"FLOAT32", b"COMPRESSION leanvec4x8 GRAPH_MAX_DEGREE 40"))
    found = run(space, b"FT.INFO svs", protocol=3)["attributes"][0]
    assert (found["algorithm"], found["compression"], found["reduced_dim"]) == ("SVS-VAMANA", "LeanVec4x8", 4)
    assert (found["graph_max_degree"], found["training_threshold"]) == (40, 10_240)
    run(space, b"HSET a v 12345678123456781234567812345678")
    search = b"FT.SEARCH svs *=>[KNN\t1\t@v\t$v\t%b] PARAMS 2 v 12345678123456781234567812345678 DIALECT 2 NOCONTENT"
    assert run(space, search % b"SEARCH_WINDOW_SIZE\t5") == [1, "a"]
    with pytest.raises(ClientError, match="Invalid option"):
        run(space, search % b"EF_RUNTIME\t5")
    refused = {
        vector % (6, b"FLOAT64", b""): "Not supported data type is given. Expected: FLOAT16, FLOAT32",
        vector % (8, b"FLOAT32", b"REDUCE 4"): "REDUCE is irrelevant when compression is not of type LeanVec",
        vector % (8, b"FLOAT32", b"COMPRESSION zip"): "Unknown argument",
    }
    for line, text in refused.items():
        with pytest.raises(ClientError, match=text):
            run(Keyspace(), line.rstrip())


@pytest.mark.parametrize("error", [OverflowError, RecursionError, TypeError])
def test_a_document_that_breaks_its_reader_costs_only_itself(monkeypatch, error):
    """Every node indexes it again at each start, so the error would stop them all."""

    def score_of(value):
        if value.get(b"n") == b"2":
            raise error("unforeseen")
        return 1.0

    monkeypatch.setattr("makoredis.commands.search.documents._score_reader", lambda *arguments: score_of)
    found = run(filled(b"1", b"2", b"3"), b"FT.INFO idx", 3)
    assert (found["num_docs"], found["Index Errors"]["last indexing error key"]) == (2, "d:2")
