"""Stems and sounds are the same on every platform."""

import re
from random import Random

import pytest

from makoredis.search.text import entries
from makoredis.search.text.metaphone import primary_code
from tools.server_command import ROOT

WORDS = sorted({word for page in ROOT.glob("docs/*.md") for word in re.findall(r"\w+", page.read_text().lower())})
PIECES = """
a e i o u y b c d f g h j k l m n p q r s t v w x z a e i o u c g ch cc gh gn sch sc th tt mc er ae ey ie ai oi au ou
van_ von_ san_ _ caesar ia arac aris or ym em ar es id it ed oo uy et anger jose umb ugar eim oek olm olz tion om wicz
witz ewski owsky cz li gy gg ç ñ 1
""".split()  # noqa: SIM905


def test_sounds():
    sounds = {"john": "JN", "jon": "JN", "thumb": "0M", "laugh": "LF", "schmidt": "XMT", "highlights": "HLTS", "42": ""}
    assert {word: entries.sound_of(word) for word in sounds} == sounds
    assert entries.sound_of("b\udcffd") == "PT"


def test_sounds_are_those_of_the_c_library():
    reference = pytest.importorskip("doublemetaphone").doublemetaphone
    rng = Random(0)
    made_up = ["".join(rng.choices(PIECES, k=rng.randint(1, 5))).replace("_", " ") for _ in range(100_000)]
    assert [word for word in WORDS + made_up if primary_code(word, 4) != reference(word)[0][:4]] == []


@pytest.mark.parametrize(
    ("word", "language", "stem"),
    [
        ("running", "english", "run"),
        ("häuser", "german", "haus"),
        ("книгами", "russian", "книг"),
        ("书籍", "chinese", "书籍"),
    ],
)
def test_stems(word, language, stem):
    assert entries.stem_of(word, language) == stem


def test_a_very_long_word_is_its_own_stem():
    word = "ay" * 100_000 + "ing"
    assert entries.stem_of(word, "english") == word
