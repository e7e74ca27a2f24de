"""The language of APPLY and FILTER: what comes out, and what is refused."""

import math

import pytest

from makoredis.base.errors import ClientError
from makoredis.search.aggregation.expressions import parse, properties
from makoredis.search.aggregation.values import MISSING

ROW = {b"a": 1.0, b"b": b"2", b"s": b"Hello World", b"none": None, b"gone": MISSING, b"t": 1600000000.0}


def value_of(text: str):
    node = parse(text.encode())
    assert set(properties(node)) <= ROW.keys()
    return node.bind({name: name for name in ROW})(ROW)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("@a + @b * 2 ^ 3 ^ 0", 5),
        ("(@a + 2) * 3 % 5", 4),
        ("2 - 3 - 4", -5),
        ("!@a == 1 || @b == 3", 0),
        ("!!@b", b"2"),
        ("@a < 2 && @s == 'Hello World'", 1),
        ("'10' > 9", 1),
        ("'10' > '9'", 0),
        ("@none == NULL", 1),
        ("exists(@gone) || exists(@none)", 1),
        ("1 / 0", math.inf),
        ("0 ^ -1", math.inf),
        ("log(0)", -math.inf),
        ("floor(-1.5) + ceil(1.2) + abs(-4) + sqrt(4) + log2(8) + exp(0)", 10),
        ("upper(@s)", b"HELLO WORLD"),
        ("lower(@a)", None),
        ("substr(@s, 6, -1)", b"Worl"),
        ("substr(@s, -5, 3)", b"Wor"),
        ("format('%s: %s%%', @b, @a)", b"2: 1%"),
        ("split(' a, b;;c ', ',;', ' ')", [b"a", b"b", b"c"]),
        ("contains('aaaa', 'aa') + contains(@s, 'l') + contains('ab', '')", 9),
        ("startswith(@s, 'Hell') + strlen(@s)", 12),
        ("to_number('1.5') + to_number(to_str(2))", 3.5),
        ("case(@a > 1, @gone, 'no')", b"no"),
        (r"'it\'s' == \"it's\"".replace('\\"', '"'), 1),
        ("geodistance('13.361389,38.115556', 15.087269, 37.502669)", 166274.26),
        ("timefmt(@t)", b"2020-09-13T12:26:40Z"),
        ("timefmt(@t, '%a %d %b %y, %I:%M %p, %j %V')", b"Sun 13 Sep 20, 12:26 PM, 257 37"),
        ("parsetime('2020-09-13T12:26:40Z', '%FT%TZ') == @t", 1),
        ("parsetime('soon', '%Y')", None),
        ("hour(@t) + minute(@t) - day(@t) - month(@t)", 1600000000 - 1600 + 1600000000 - 40 - 1599955200 - 1598918400),
        ("year(@t) * 100 + monthofyear(@t)", 202008),
        ("dayofmonth(@t) + dayofweek(@t) + dayofyear(@t)", 13 + 0 + 256),
        ("year(-1)", None),
    ],
)
def test_values(text: str, expected: object) -> None:
    assert value_of(text) == expected


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("", "Syntax error at offset 0 near ''"),
        ("@a +1", "Syntax error at offset 3 near '+1'"),
        ("1 == 1 == 1", "Syntax error at offset 7 near '1'"),
        ("(@a", "Syntax error at offset 1 near 'a'"),
        ("nothing(1)", "Unknown function name 'nothing'"),
        ("null", "Unknown symbol 'null'"),
        ("lower()", "Function 'lower' expects 1 arguments, but got 0"),
        ("split(1, 2, 3, 4)", "Function 'split' expects between 1 and 3 arguments, but got 4"),
        ("@gone", "Could not find the value for a parameter name, consider using EXISTS if applicable for gone"),
        ("@s + 1", "Could not convert value to a number"),
        ("@s > 1", "Error converting string 'Hello World' to number"),
        ("format('%s %s', 1)", "Not enough arguments for format"),
        ("format('%d', 1)", "Unknown format specifier passed"),
        ("to_number('x')", "to_number: cannot convert string 'x'"),
        ("strlen(1)", "Invalid type (1) for argument 0 in function 'strlen'. VALIDATE_ARG__STRING(v, 0) was false."),
        ("1" + " + 1" * 1000, "The expression is too long"),
        ("(" * 1000, "The expression is too long"),
    ],
)
def test_faults(text: str, fault: str) -> None:
    with pytest.raises(ClientError) as caught:
        value_of(text)
    assert str(caught.value) == fault
