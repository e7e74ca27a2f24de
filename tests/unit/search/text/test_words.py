"""How texts become words, and what words are found by."""

import pytest

from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.query.nodes import Modifiers, Term
from makoredis.search.text.entries import entries_in_text, entries_of_term, synonyms_of
from makoredis.search.words import stop_words_of, words_of, words_with_places


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("Hello, World!", ["hello", "world"]),
        ("a-b_c.d\te  f", ["a", "b_c", "d", "e", "f"]),
        ("hello\\-world \\ x", ["hello-world", " x"]),
        ("back\\\\slash end\\", ["back\\slash", "end"]),
        ("two\nlines\r\n", ["twolines"]),
        ("\n \x7f", []),
        ("seen\0unseen", ["seen"]),
        ("\u039f\u0394\u039f\u03a3 \u00c7A 4\u00bd", ["\u03bf\u03b4\u03bf\u03c3", "\u00e7a", "4\u00bd"]),
        ("\udcff\udcfe x", ["\udcff\udcfe", "x"]),
        ("", []),
    ],
)
def test_texts_become_words(text: str, words: list[str]) -> None:
    assert words_of(text) == words
    assert [word for word, _, _ in words_with_places(text)] == words


def test_words_know_their_places() -> None:
    text = "Say: hello\\-world, \u00e9t\u00e9"
    assert [text[start:end] for _, start, end in words_with_places(text)] == ["Say", "hello\\-world", "\u00e9t\u00e9"]


def test_an_index_has_its_own_stop_words() -> None:
    assert "the" in stop_words_of(Definition(b"idx"))
    assert stop_words_of(Definition(b"idx", stop_words=[b"Foo"])) == {"foo"}


def _text(**options: object) -> Attribute:
    return Attribute(b"text", b"text", Kind.TEXT, **options)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("word", "attribute", "entries"),
    [
        ("running", _text(), ["+run"]),
        ("run", _text(), []),
        ("cats", _text(), ["+cat"]),
        ("ties", _text(is_stemmed=False), []),
        ("boys", _text(), ["+boy"]),
        ("kid", _text(), ["~1", "~2"]),
        ("john", _text(phonetic=b"dm:en"), ["<JN"]),
        ("jo", _text(phonetic=b"dm:en"), []),
        ("\udcffrunning", _text(), []),
    ],
)
def test_a_text_has_more_than_its_words(word: str, attribute: Attribute, entries: list[str]) -> None:
    assert list(entries_in_text(word, attribute, "english", {"kid": ["~1", "~2"]})) == entries


@pytest.mark.parametrize(
    ("term", "entries"),
    [
        (Term("running", (b"text",)), ["running", "+run", "run"]),
        (Term("run", (b"text",)), ["run", "+run"]),
        (Term("running", is_verbatim=True), ["running"]),
        (Term("running", (b"plain",)), ["running"]),
        (Term("kid"), ["kid", "~1", "<KT", "+kid"]),
        (Term("john", (b"name",)), ["john", "<JN", "+john"]),
        (Term("john", (b"name",), modifiers=Modifiers(has_phonetics=False)), ["john", "+john"]),
        (Term("rennt", modifiers=Modifiers(language="german")), ["rennt", "<RNT", "+rennt"]),
    ],
)
def test_a_query_asks_for_more_than_its_words(term: Term, entries: list[str]) -> None:
    attributes = [
        _text(),
        Attribute(b"plain", b"plain", Kind.TEXT, is_stemmed=False),
        Attribute(b"name", b"name", Kind.TEXT, phonetic=b"dm:en"),
    ]
    definition = Definition(b"idx", attributes=attributes, synonyms=[(b"1", [b"Kid", b"child"])])
    assert entries_of_term(term, definition, synonyms_of(definition)) == entries
