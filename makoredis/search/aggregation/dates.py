"""Times of expressions: Unix seconds ⇄ dates and their texts, as C's `strftime` and `strptime` have them in UTC and in
the language of computers.

Left out: week numbers when a text is read, and eras.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from makoredis.base.record import record

_DAY: Final = 86_400
_DAYS_OF_ERA: Final = 146_097
"""400 years."""
_DAYS_TO_1970: Final = 719_468
"""From the 1st of March of the year 0 on."""
_SECONDS_MAX: Final = 2**55
"""Later years have no number of 32 bits."""

_WEEKDAYS: Final = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
_MONTHS: Final = (
    *("January", "February", "March", "April", "May", "June", "July"),
    *("August", "September", "October", "November", "December"),
)
_LETTER: Final = re.compile("%[EO]?(.)", re.DOTALL)
_COMPOSED: Final = {
    "D": "%m/%d/%y", "F": "%Y-%m-%d", "R": "%H:%M", "T": "%H:%M:%S", "r": "%I:%M:%S %p",
    "c": "%a %b %e %H:%M:%S %Y", "x": "%m/%d/%y", "X": "%H:%M:%S", "h": "%b",
}  # fmt: skip


@record
class Date:
    """A moment in UTC."""

    year: int
    month: int
    """From 1 on."""
    day: int
    hour: int
    minute: int
    second: int
    weekday: int
    """From Sunday, 0, on."""
    day_of_year: int
    """From 0 on."""


def days_of(year: int, month: int, day: int) -> int:
    """From 1970 to a date, whose day and month may be beyond their end."""
    year, month = year + (month - 1) // 12, (month - 1) % 12 + 1
    year -= month <= 2  # a year from March on has its odd day at the end
    era, of_era = divmod(year, 400)
    day_of_year = (153 * ((month + 9) % 12) + 2) // 5 + day - 1
    return era * _DAYS_OF_ERA + of_era * 365 + of_era // 4 - of_era // 100 + day_of_year - _DAYS_TO_1970


def date_of(seconds: int) -> Date | None:
    """None if its year is beyond all measure."""
    if abs(seconds) > _SECONDS_MAX:
        return None
    days, rest = divmod(seconds, _DAY)
    era, of_era = divmod(days + _DAYS_TO_1970, _DAYS_OF_ERA)
    years = (of_era - of_era // 1460 + of_era // 36_524 - of_era // (_DAYS_OF_ERA - 1)) // 365
    day_of_year = of_era - (365 * years + years // 4 - years // 100)
    from_march = (5 * day_of_year + 2) // 153
    month = (from_march + 2) % 12 + 1
    year = era * 400 + years + (month <= 2)
    day = day_of_year - (153 * from_march + 2) // 5 + 1
    hour, minute, second = rest // 3600, rest // 60 % 60, rest % 60
    return Date(year, month, day, hour, minute, second, (days + 4) % 7, days - days_of(year, 1, 1))


# -- a date as a text


def _week(date: Date, first: int) -> int:
    """Its number, where weeks begin on that weekday and the first one with it."""
    return (date.day_of_year + 7 - (date.weekday - first) % 7) // 7


def _iso_week(date: Date) -> tuple[int, int]:
    """Year and number of a week that belongs to the year of its Thursday."""
    thursday = days_of(date.year, 1, 1) + date.day_of_year - (date.weekday - 1) % 7 + 3
    its = date_of(thursday * _DAY)
    assert its is not None
    return its.year, its.day_of_year // 7 + 1


_FORMATS: Final[dict[str, Callable[[Date], str]]] = {
    "a": lambda date: _WEEKDAYS[date.weekday][:3],
    "A": lambda date: _WEEKDAYS[date.weekday],
    "b": lambda date: _MONTHS[date.month - 1][:3],
    "B": lambda date: _MONTHS[date.month - 1],
    "C": lambda date: f"{date.year // 100:02}",
    "d": lambda date: f"{date.day:02}",
    "e": lambda date: f"{date.day:2}",
    "g": lambda date: f"{_iso_week(date)[0] % 100:02}",
    "G": lambda date: str(_iso_week(date)[0]),
    "H": lambda date: f"{date.hour:02}",
    "I": lambda date: f"{(date.hour - 1) % 12 + 1:02}",
    "j": lambda date: f"{date.day_of_year + 1:03}",
    "k": lambda date: f"{date.hour:2}",
    "l": lambda date: f"{(date.hour - 1) % 12 + 1:2}",
    "m": lambda date: f"{date.month:02}",
    "M": lambda date: f"{date.minute:02}",
    "n": lambda date: "\n",
    "p": lambda date: "AM" if date.hour < 12 else "PM",
    "P": lambda date: "am" if date.hour < 12 else "pm",
    "s": lambda date: str(seconds_of(date)),
    "S": lambda date: f"{date.second:02}",
    "t": lambda date: "\t",
    "u": lambda date: str(date.weekday or 7),
    "U": lambda date: f"{_week(date, 0):02}",
    "V": lambda date: f"{_iso_week(date)[1]:02}",
    "w": lambda date: str(date.weekday),
    "W": lambda date: f"{_week(date, 1):02}",
    "y": lambda date: f"{date.year % 100:02}",
    "Y": lambda date: str(date.year),
    "z": lambda date: "+0000",
    "Z": lambda date: "GMT",
    "%": lambda date: "%",
}


def seconds_of(date: Date) -> int:
    """Unix time. Weekday and day of the year do not count."""
    days = days_of(date.year, date.month, date.day)
    return days * _DAY + date.hour * 3600 + date.minute * 60 + date.second


def format_date(date: Date, pattern: str) -> str:
    """What `strftime` makes of a date. What it does not know stays as it is."""
    pattern = _LETTER.sub(lambda found: _COMPOSED.get(found[1], found[0]), pattern)
    return _LETTER.sub(lambda found: _FORMATS[found[1]](date) if found[1] in _FORMATS else found[0], pattern)


# -- a text as a date


def _names(names: tuple[str, ...]) -> str:
    return "|".join(f"{name}|{name[:3]}" for name in names)


_PATTERNS: Final = {
    "a": _names(_WEEKDAYS), "A": _names(_WEEKDAYS), "b": _names(_MONTHS), "B": _names(_MONTHS),
    "d": "[0-3]?[0-9]", "e": "[0-3]?[0-9]", "H": "[0-2]?[0-9]", "k": "[0-2]?[0-9]", "I": "[01]?[0-9]",
    "l": "[01]?[0-9]", "j": "[0-3]?[0-9]?[0-9]", "m": "[01]?[0-9]", "M": "[0-5]?[0-9]", "S": "[0-6]?[0-9]",
    "p": "[AaPp][Mm]", "s": "[0-9]{1,15}", "u": "[1-7]", "w": "[0-6]", "y": "[0-9]{1,2}", "Y": "-?[0-9]{1,4}",
    "z": "Z|[+-][0-9]{2}:?(?:[0-9]{2})?",
}  # fmt: skip
"""What may be read for each letter. Each prefers its longest match."""
_DEAD_ENDS_MAX: Final = 20_000
"""The search for a way to divide a text ends here. That is enough for 100 adjacent fields of up to four digits."""


@lru_cache(maxsize=64)
def _reader(pattern: str) -> tuple[list["re.Pattern[str]"], str] | None:
    """Returns an expression for each field and one for the rest, and the fields' letters; None for an unknown one."""
    pattern = _LETTER.sub(lambda found: _COMPOSED.get(found[1], found[0]), pattern)
    letters, steps, parts = "", [], []
    for found in re.finditer(r"%[EO]?(.)|(\s+)|(.)", pattern, re.DOTALL):
        letter = found[1]
        if letter is None or letter in "nt%":
            parts.append(r"\s*+" if found[2] or letter in ("n", "t") else re.escape(found[3] or "%"))
        elif letter in _PATTERNS:
            letters += letter
            steps.append("".join(parts) + rf"\s*+({_PATTERNS[letter]})")
            parts = []
        else:
            return None
    return [re.compile(step, re.IGNORECASE) for step in (*steps, "".join(parts))], letters


def _matches(steps: list["re.Pattern[str]"], text: str) -> list["re.Match[str]"] | None:
    """Matches the steps in a row, and shortens a field if the next step fails.

    One regular expression would do the same, but in exponential time, because it does not remember its dead ends.
    """
    found: list[re.Match[str]] = []
    dead_ends: set[tuple[int, int]] = set()
    start, end = 0, len(text)
    while len(found) < len(steps):
        state = len(found), start
        match = None if state in dead_ends else steps[len(found)].match(text, start, end)
        if match is not None:
            found.append(match)
            start, end = match.end(), len(text)
        elif found and len(dead_ends) < _DEAD_ENDS_MAX:
            dead_ends.add(state)
            start, end = found.pop().start(), start - 1
        else:
            return None
    return found


def parse_date(text: str, pattern: str) -> int | None:
    """What `strptime` makes of the beginning of a text, in Unix seconds; None if it does not fit."""
    reader = _reader(pattern)
    found = _matches(reader[0], text) if reader else None
    if reader is None or found is None:
        return None
    parts = {letter: match[1] for letter, match in zip(reader[1], found)}
    if "s" in parts:
        return int(parts["s"])
    numbers = {letter: int(part) for letter, part in parts.items() if part.lstrip("-").isdigit()}
    date = Date(
        _year(numbers), _month(parts, numbers), numbers.get("d", numbers.get("e", 1 if "j" in numbers else 0)),
        _hour(parts, numbers), numbers.get("M", 0), numbers.get("S", 0), 0, 0,
    )  # fmt: skip
    is_possible = date.month in range(1, 13) and date.day <= 31 and date.hour < 24
    if "j" in numbers and not numbers.keys() & {"d", "e", "m"}:
        return seconds_of(date) + (numbers["j"] - 1) * _DAY
    return seconds_of(date) if is_possible else None


def _year(numbers: dict[str, int]) -> int:
    """Of two digits those up to 68 are in this century."""
    if "y" in numbers:
        return numbers["y"] + (2000 if numbers["y"] < 69 else 1900)
    return numbers.get("Y", 1900)


def _month(parts: dict[str, str], numbers: dict[str, int]) -> int:
    name = parts.get("b") or parts.get("B")
    if name is None:
        return numbers.get("m", 1)
    return next((number for number, month in enumerate(_MONTHS, 1) if month[:3].lower() == name[:3].lower()), 0)


def _hour(parts: dict[str, str], numbers: dict[str, int]) -> int:
    hour = numbers.get("I", numbers.get("l"))
    if hour is None:
        return numbers.get("H", numbers.get("k", 0))
    return hour % 12 + 12 * (parts.get("p", "").lower() == "pm")
