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
_PART = r"([0-9]{1,6}(?:\.[0-9]{1,6})?) *([a-z]+) *"


def duration_us(text: str) -> int:
    """Of `7d`, `90 seconds` or `1 hour 30 minutes`. Raises: ValueError."""
    words = text.strip().lower()
    parts = re.findall(_PART, words)
    if not re.fullmatch(f"(?:{_PART}){{1,5}}", words) or any(unit not in _UNITS for _, unit in parts):
        raise ValueError(f"'{text}' is not a duration, such as 90s, 30m, 12h or 7d")
    return round(sum(float(count) * _UNITS[unit] for count, unit in parts) * 1e6)


def parse_moment(text: str, now_ts: int) -> int | None:
    """Of ISO 8601 with a zone, or of `DURATION ago`; None for `latest`. Raises: ValueError."""
    words = text.strip()
    if words.lower() == LATEST:
        return None
    try:
        if words.lower().endswith(" ago"):
            return max(0, now_ts - duration_us(words[:-4]))
        moment = datetime.fromisoformat(re.sub(r" *(UTC|Z)$", "Z", words.upper()).replace(" +", "+").replace(" -", "-"))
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
