"""Moments and durations as people write them. A moment is a timestamp: Unix microseconds."""

import re
from datetime import UTC, datetime, timedelta

LATEST = "latest"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86_400),
}
_PART = r"([0-9]{1,6}(?:\.[0-9]{1,6})?) *([A-Za-z]+) *"
_DURATIONS = "such as 90s, 30min, 12h, 7d or 26w"
_ISO_8601 = re.compile(r"[\dW-]{7,10}[^\d+]\d\d(:?\d\d(:?\d\d([.,]\d+)?)?)?(Z|[+-]\d\d(:?[0-5]\d){0,2})")
"""`fromisoformat` alone takes `10.41` for 0.41 s past ten, and `+01:75` for an offset."""


def duration_us(text: str) -> int:
    """Of `7d`, `90 seconds` or `1 hour 30 minutes`. Raises: ValueError."""
    parts = re.findall(_PART, text) if re.fullmatch(f"(?:{_PART}){{1,5}}", text.strip()) else []
    if not parts or any(unit.lower() not in _UNITS for _, unit in parts):
        raise ValueError(f"'{text}' is not a duration, {_DURATIONS}; give months and years in days")
    seconds = [_UNITS[unit.lower()] for _, unit in parts]
    for at, (count, unit) in enumerate(parts):
        # `1H30M` and `5M30S` can only be minutes; `6M`, `1w6M` and `1m15d` may be months.
        is_beside_time = 3600 in seconds[:at] or 1 in seconds[at + 1 :]
        if (unit == "M" and not is_beside_time) or (unit in "mM" and max(seconds[at:]) > 3600):
            raise ValueError(f"'{text}' could mean minutes or months; write {count}min, or days, {_DURATIONS}")
    return round(sum(float(count) * factor for (count, _), factor in zip(parts, seconds)) * 1e6)


def parse_moment(text: str, now_ts: int) -> int | None:
    """Of ISO 8601 with a zone, or of `DURATION ago`; None for `latest`. Raises: ValueError."""
    words = text.strip()
    if words.lower() == LATEST:
        return None
    if words.lower().endswith(" ago"):
        return max(0, now_ts - duration_us(words[:-4]))
    words = re.sub(r" *(UTC|Z)$", "Z", words.upper()).replace(" +", "+").replace(" -", "-")
    try:
        moment = datetime.fromisoformat(words)
        if moment.tzinfo is not None and not _ISO_8601.fullmatch(words):
            raise ValueError
    except ValueError:
        examples = "2026-12-27T09:41:07.250Z, '2026-12-27 10:41+01:00', '10 minutes ago' or latest"
        raise ValueError(f"'{text}' is not a time, such as {examples}") from None
    if moment.tzinfo is None:
        raise ValueError(f"'{text}' has no time zone; give a time of day with Z for UTC, or an offset such as +01:00")
    if not 1970 < moment.year < 9999:
        raise ValueError(f"'{text}' is out of range")
    return (moment - _EPOCH) // timedelta(microseconds=1)


def moment_text(ts: int) -> str:
    """Exact, so that it can be passed to `--at`."""
    return (_EPOCH + timedelta(microseconds=ts)).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
