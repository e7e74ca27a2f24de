"""A query's work follows what it finds, and the rules for words are the same wherever they apply."""

from collections import Counter
from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.search import engine
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.search import sorting
from makoredis.search.catalog import find_definition
from makoredis.search.columns.tags import Tags
from makoredis.search.text import entries
from tests.unit.commands.test_searching import COMMANDS


class Server:
    """Runs commands on one keyspace at a time of the test's choice. Reads are a replica's, which deletes nothing."""

    def __init__(self, *schema):
        self.space, self.now_ms = Keyspace(), 1000
        self.run("FT.CREATE", "idx", "PREFIX", 1, "doc:", *schema)

    def access(self, is_replica=True):
        access = Access(self.space, Random(1), now_ms=self.now_ms)
        access.is_replica = is_replica
        return access

    def run(self, name, *words, access=None):
        access = access or self.access(is_replica=False)
        reply = COMMANDS[name].handler(access, *[str(word).encode() for word in words])
        if self.space.changes is not None:
            self.space.changes.note(access.effects)
        return reply

    def found(self, query, *options, access=None):
        words = (query, "NOCONTENT", "DIALECT", 2, "LIMIT", 0, 1000, *options)
        return [key.decode() for key in self.run("FT.SEARCH", "idx", *words, access=access or self.access())[1:]]


def calls(monkeypatch, owner, name):
    made, function = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: made.append(arguments) or function(*arguments))
    return made


def test_an_expired_key_is_read_once_if_it_is_a_document_and_otherwise_never(monkeypatch):
    server = Server("SCHEMA", "t", "TAG")
    for number in range(50):
        server.run("SET", f"cache:{number}", "x", "PXAT", 2000)
        server.run("HSET", f"doc:{number}", "t", "a")
        server.run("PEXPIREAT", f"doc:{number}", 2000 if number < 5 else 9000)
    assert len(server.found("@t:{a}")) == 50
    noted, read = calls(monkeypatch, engine._Kept, "note"), calls(monkeypatch, engine._Kept, "_update")
    server.now_ms = 3000
    assert [len(server.found("@t:{a}")) for _ in range(3)] == [45] * 3
    assert len(read) == sum(len(keys) for _, keys in noted) == 5


@pytest.mark.parametrize("seed", range(20))
def test_a_query_sees_the_deadlines_of_its_own_time_in_any_order_of_times(seed):
    server, rng = Server("SCHEMA", "t", "TAG", "u", "TAG"), Random(seed)
    keys = [f"doc:{number}" for number in range(5)]
    for _ in range(60):
        key, field, server.now_ms = rng.choice(keys), rng.choice("tuv"), rng.randrange(1000, 1010)
        deadline = rng.randrange(1000, 1012)
        server.run(*rng.choice([
            ("HSET", key, "t", "a", "u", "a", "v", "a"), ("PEXPIREAT", key, deadline), ("PERSIST", key),
            ("HPEXPIREAT", key, deadline, "FIELDS", 1, field), ("HDEL", key, field),
        ]))  # fmt: skip
        for _ in range(2):
            server.now_ms = rng.randrange(1000, 1012)
            access = server.access(is_replica=rng.random() < 0.5)
            found = [sorted(server.found(query, access=access)) for query in ("*", "@t:{a}", "@u:{a}")]
            access.rollback()
            reads = [("HLEN",), ("HEXISTS", "t"), ("HEXISTS", "u")]
            assert found == [
                [key for key in keys if server.run(name, key, *words, access=server.access())] for name, *words in reads
            ]


def test_a_query_leaves_many_expired_documents_to_the_job_although_its_clock_lags(monkeypatch):
    monkeypatch.setattr(engine, "_AT_ONCE_MAX", 2)
    server = Server("SCHEMA", "t", "TAG")
    for number in range(9):
        server.run("HSET", f"doc:{number}", "t", "a")
        server.run("PEXPIREAT", f"doc:{number}", 2000)
    assert len(server.found("*")) == 9
    job, server.now_ms = server.access(), 2000
    access = server.access()
    access.may_await_index = True
    with pytest.raises(ClientError, match=engine.BEHIND):
        server.found("*", access=access)
    definitions = [find_definition(server.space.catalog, b"idx")]
    while engine.engine_of(server.space).work(job, definitions, 4):
        pass
    assert server.found("*", access=access) == []


@pytest.mark.parametrize("query", ["@t:{ab1*}", "@t:{w'ab1?'}", "@t:{w'AB1*'}"])
def test_a_prefix_tries_only_the_tags_that_have_it(monkeypatch, query):
    server, tried, matching = Server("SCHEMA", "t", "TAG"), [], Tags.matching
    for number in range(100):
        server.run("HSET", f"doc:{number}", "t", f"ab{number:02}")
    counted = lambda tags, prefix, test: matching(tags, prefix, lambda tag: tried.append(tag) or test(tag))  # noqa: E731
    monkeypatch.setattr(Tags, "matching", counted)
    assert server.found(query) == [f"doc:{number}" for number in range(10, 20)]
    assert len(set(tried)) == 10


def test_sorting_by_a_text_reads_only_the_documents_that_are_found_and_each_once(monkeypatch):
    server, read = Server("SCHEMA", "t", "TAG", "name", "TEXT"), calls(monkeypatch, sorting, "_text_at")
    for number in range(100):
        server.run("HSET", f"doc:{number}", "t", number % 50, "name", 1000 - number)
    assert server.found("@t:{7}", "SORTBY", "name") == ["doc:57", "doc:7"]
    assert server.found("@t:{7|8}", "SORTBY", "name") == ["doc:58", "doc:57", "doc:8", "doc:7"]
    assert len(read) == 4


def test_a_query_does_not_go_over_all_synonyms(monkeypatch):
    server = Server("SCHEMA", "name", "TEXT")
    server.run("FT.SYNUPDATE", "idx", "group", "kid", "child")
    server.run("HSET", "doc:1", "name", "child")
    assert server.found("child") == ["doc:1"]
    lowered = calls(monkeypatch, entries, "lower_case")
    assert server.found("kid") == ["doc:1"] and not lowered


@pytest.mark.parametrize("word", ["ΘΕΣ*", "θεσ*", "*ΕΣΣ*", "*ΝΙΚΗΣ", "w'ΘΕΣ*Σ'", "ΘΕΣΣΑΛΟΝΙΚΗΣ", "θεσσαλονικησ"])
@pytest.mark.parametrize(("kind", "query"), [("TAG", "@city:{%s}"), ("TEXT", "@city:(%s)")])
def test_a_capital_sigma_has_one_lower_case_in_tags_and_texts(kind, query, word):
    server = Server("SCHEMA", "city", kind)
    server.run("HSET", "doc:1", "city", "ΘΕΣΣΑΛΟΝΙΚΗΣ")
    assert server.found(query % word) == ["doc:1"]


@pytest.mark.parametrize("stored", ["ΟΔΟΣ ΣΥΡΟΥ", "οδος συρου", "Οδος Συρου"])
def test_a_tag_with_a_final_sigma_is_found_in_either_case_and_listed_as_it_is_spelled(stored):
    server = Server("SCHEMA", "t", "TAG", "exact", "TAG", "CASESENSITIVE")
    server.run("HSET", "doc:1", "t", stored, "exact", "οδοσ")
    for word in ("ΟΔΟΣ\\ ΣΥΡΟΥ", "οδος\\ συρου", "οδοσ\\ συρου", "ΟΔΟΣ*", "οδος*", "*δος*", "w'οδος*'"):
        assert server.found(f"@t:{{{word}}}") == ["doc:1"], word
    assert server.found("@exact:{οδος}") == []
    listed = [server.run("FT.TAGVALS", "idx", name).members for name in ("t", "exact")]
    assert listed == [["οδος συρου".encode()], ["οδοσ".encode()]]


@pytest.mark.parametrize(
    "command",
    [
        "FT.CREATE new LANGUAGE Chinese SCHEMA t TEXT",
        "FT.ADD idx doc:1 1 LANGUAGE chinese FIELDS t 数据",
        "FT.SEARCH idx 数据 LANGUAGE chinese",
    ],
)
def test_chinese_is_refused(command):
    with pytest.raises(ClientError, match="LANGUAGE chinese is refused"):
        Server("LANGUAGE_FIELD", "language", "SCHEMA", "t", "TEXT").run(*command.split())


def test_a_chinese_index_that_exists_is_restored_changed_and_searched():
    source, target = Server("SCHEMA", "t", "TEXT"), Server("SCHEMA", "t", "TEXT")
    source.run("FT.DROPINDEX", "idx")
    source.run("FT._CREATEIFNX", "idx", "LANGUAGE", "chinese", "SCHEMA", "t", "TEXT")
    COMMANDS["MAKO|DEFINE"].handler(target.access(is_replica=False), *source.run("MAKO|DEFINITIONS"))
    target.run("FT.ALTER", "idx", "SCHEMA", "ADD", "u", "TAG")
    target.run("HSET", "doc:1", "t", "同步 数据")
    assert target.found("数据") == target.found("数据", "LANGUAGE", "chinese") == ["doc:1"]


def test_groups_by_a_tag_follow_the_documents_as_they_change():
    server, topics, rng = Server("SCHEMA", "t", "TAG", "SORTABLE", "n", "NUMERIC"), {}, Random(1)
    for round in range(4):
        for number in rng.sample(range(300), 150):
            topics[number] = rng.choice([None, "a", "B", "b", f"round{round}"])
            server.run("DEL", f"doc:{number}")
            server.run("HSET", f"doc:{number}", "n", number, *(["t", topics[number]] if topics[number] else []))
        _, *rows = server.run("FT.AGGREGATE", "idx", "@n:[40 +inf]", "GROUPBY", 1, "@t", "REDUCE", "COUNT", 0)
        expected = Counter(topic and topic.lower().encode() for number, topic in topics.items() if number >= 40)
        assert {row.pairs[0][1]: int(row.pairs[1][1]) for row in rows} == expected
