"""FILTER expressions: what matches, and what is no expression. The cases follow the tests of Redis's vector sets."""

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.vectors.filter import TOKENS_MAX, Filter

ATTRIBUTES = rb"""{"age": 25, "name": "Alice", "is": true, "no": false, "none": null, "scores": [85, "9"],
    "quoted": "a\"b"}"""


@pytest.mark.parametrize(
    ("text", "matches"),
    [
        (".age == 25", True),
        (".age > 25", False),
        (".age >= '25'", True),
        (".name == 'Alice' and .age != 5", True),
        (".name > 'A'", False),  # neither is a number
        (".is", True),
        ("!.no", True),
        ("!!.no", False),
        ("not not .is", True),
        ("!!.age == 1", True),
        (".no or .age < 30", True),
        (".missing or 1", False),
        (".age in [25, 35]", True),
        (".age in ['25']", True),
        (".name in ['Bob', 'Alice',]", True),
        (".none in ['', 0]", False),
        (".age in []", False),
        ("85 in .scores", True),
        ("9 in .scores", True),
        ("7 in .scores", False),
        ("'lic' in .name", True),
        (".name in ''", False),
        ("'' in .name", True),
        (r'.quoted == "a\"b"', True),
        (r"'\"' in .quoted", True),
        ("(.none == null)", True),
        (".age == null", False),
        (".scores", True),
        (".age + 10 > 34 && .age * 2 == 50", True),
        (".age / 5 == 5 and .age % 2 == 1", True),
        ("2 ** 3 ** 2 == 512", True),
        ("10 - 2 - 3 == 5", True),
        ("1 + 2 * 3 == 7", True),
        ("(1 + 2) * 3 == 9", True),
        (".age -5 == 20", True),
        ("-5 + .age - -5 == 25", True),
        (".age / 0 > 1e9 and 10 ** 999 > 1e9 and 0 ** .no == 1", True),
        ("1 % 0 == 1", False),
    ],
)
def test_what_matches(text: str, matches: bool) -> None:
    assert Filter(text).matches(ATTRIBUTES) == matches


@pytest.mark.parametrize("attributes", [b"", b"no json", b"[1]", b"7", b'{"a": {"b": 1}}', b'{"a": 1', b"[" * 100_000])
def test_attributes_without_the_field_do_not_match(attributes: bytes) -> None:
    assert not Filter(".a or 1").matches(attributes)
    assert not Filter(".a or 1").matches(b'{"a": %s}' % (b"9" * 400))
    assert not Filter("1").matches(None)


@pytest.mark.parametrize(
    ("text", "near"),
    [
        ("", ""),
        (".a ==", ".a =="),
        (".a == yes", ".a == yes"),
        (".a @ 2", "@ 2"),
        ("(1", "(1"),
        ("1)", "1)"),
        ("1 2", "1 2"),
        ("1.2.3 + 1", " + 1"),
        (".a == 'open", ".a == 'open"),
        ("1 in [1 2]", "2]"),
        ("1 in [1", "1 in [1"),
    ],
)
def test_syntax_errors(text: str, near: str) -> None:
    with pytest.raises(ClientError) as raised:
        Filter(text)
    assert raised.value.text == f"ERR syntax error in FILTER expression near: {near}"


def test_the_length_is_limited() -> None:
    assert Filter("1" + " + 1" * (TOKENS_MAX // 2 - 1)).matches(b"{}")
    for text in ("1" + " + 1" * TOKENS_MAX, "(" * 1_000_000):
        with pytest.raises(ClientError, match="too long"):
            Filter(text)
    assert Filter(f"1 in [{'7,' * 100_000}1]").matches(b"{}")
