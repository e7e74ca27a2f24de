"""Converts a configuration value, as it was typed, by the type of its key.

Every converter raises ValueError with the rest of a sentence that begins with the value: "'1,5s' has a comma …".
"""

import os
import re
from collections.abc import Mapping
from fractions import Fraction

BYTES = {
    "b": 1,
    **{letter: 1000**power for power, letter in enumerate("kmgt", 1)},
    **{letter + rest: 1024**power for power, letter in enumerate("kmgt", 1) for rest in ("b", "i", "ib")},
}
"""As in redis.conf (`1k` is 1000, `1kb` is 1024), and the binary prefixes of Kubernetes."""
MILLISECONDS = {"ms": 1, "s": 1000, "sec": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000}
SECONDS = {unit: factor // 1000 for unit, factor in MILLISECONDS.items() if factor >= 1000}
NO_UNITS: dict[str, int] = {}

_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
_NUMBER = re.compile(r"([+-]?[0-9][0-9_]{0,30}(?:\.[0-9]{1,30})?)\s*([a-z]*)")
_HEXADECIMAL = re.compile(r"0x[0-9a-f]{1,16}")
_MAYBE_THOUSANDS = re.compile(r"[1-9][0-9]{0,2}\.[0-9]{3}")
_VARIABLE = re.compile(r"\$\$|\$\{(?P<braced>\w+)\}|(?<![^/])\$(?P<bare>[A-Za-z_]\w*)|\$\{", re.ASCII)


def number(text: str, units: Mapping[str, int] = NO_UNITS) -> int:
    """A whole number, perhaps with one of the units: `6380`, `64mb`, `1.5 s`. A leading zero does not make it octal."""
    word = text.strip().lower()
    if _HEXADECIMAL.fullmatch(word):
        return int(word, 16)
    if re.search(r"[0-9],[0-9]", word):
        raise ValueError("has a comma, which may separate thousands or decimals; write 1500 or 1.5")
    match = _NUMBER.fullmatch(word)
    if match is None or (match[2] and not units):
        raise ValueError("is not an integer")
    digits, unit = match.groups()
    if unit and unit not in units:
        raise ValueError(f"has the unknown unit '{unit}'; valid units are: {', '.join(units)}")
    if _MAYBE_THOUSANDS.fullmatch(digits) and units.get(unit, 1) == 1:
        raise ValueError("has a point, which may separate thousands or decimals; write it without")
    value = Fraction(digits.replace("_", "")) * units.get(unit, 1)
    if value.denominator != 1 and not (units is BYTES and units.get(unit, 1) > 1):
        raise ValueError("is not an integer")
    return int(value)


def boolean(text: str) -> bool | None:
    """`true`, `yes`, `on` and their opposites, in any case; None for any other text."""
    return _BOOLEANS.get(text.strip().lower())


def expand_path(text: str) -> str:
    """Expands a leading `~` or `~user`, `${NAME}`, and `$NAME` at the start of a component. `$$` is a dollar sign."""
    if text.startswith(("\N{LEFT DOUBLE QUOTATION MARK}", "\N{LEFT SINGLE QUOTATION MARK}")):
        raise ValueError("is in typographic quotes, which would become part of the name; use straight ones")
    first, slash, rest = text.partition("/")
    if not first.startswith("~"):
        return _VARIABLE.sub(_variable, text)
    home = os.path.expanduser(first)
    if home == first:
        raise ValueError(f"begins with '{first}', which is no user's home directory; write ./{first} for that name")
    return home + _VARIABLE.sub(_variable, slash + rest)


def _variable(match: re.Match[str]) -> str:
    if match[0] == "$$":
        return "$"
    name = match["braced"] or match["bare"]
    if name is None:
        raise ValueError("has a '${' that is not of the form ${NAME}; write $$ for a dollar sign")
    if not os.environ.get(name):
        raise ValueError(f"needs the environment variable {name}, which is not set or is empty")
    return os.environ[name]


def bare_secret(text: str) -> str:
    """Returns a secret without the line end that editors and `echo` add, and that Kubernetes passes on to variables."""
    return text.rstrip("\r\n")


def secret_variable(name: str, default: str = "") -> str:
    """Returns the secret in an environment variable, as a file with the same content gives it."""
    return bare_secret(os.environ.get(name, default))
