"""Makes up requests from what COMMAND DOCS says. Many have odd or wrong arguments, which the grammar never has."""

from random import Random

from makoredis.commands.table import TABLE, documents
from tests.compat.test_random_documented import START, Maker
from tests.swarm.model import name_of

GROUPS = ("generic", "string", "list", "hash", "set", "sorted_set", "stream", "bitmap", "hyperloglog", "geo")
BY_HAND = ("INCREX", "XCFGSET", "XIDMPRECORD", "XNACK", "MAKO.LOAD")
"""These commands are drawn only from `commands.txt`."""
LEFT_OUT = ("RAND", "SPOP", "SCAN", "EXPIRE", "SETEX", "TTL", "CLAIM", "SORT", "LEX", "OBJECT", "RESTORE", "MIGRATE")
"""The result of a command with one of these in its name may depend on chance, the time, or a value's encoding."""
LEFT_OUT_WORDS = {b"EX", b"PX", b"EXAT", b"PXAT", b"BLOCK", b"IDLE", b"~", b"BYLEX", b"DB", b"MOVE", b"PFDEBUG"}
LEFT_OUT_WORDS |= {b"IDMP", b"IDMPAUTO", b"BYPOLYGON", b"CLAIM", b"4294967296", b"4294967295", b"9223372036854775807"}
"""These do the same, leave the client's databases, or make values of half a gigabyte."""


def _encoded(documented):
    if isinstance(documented, dict):
        return {name: _encoded(value) for name, value in documented.items()}
    if isinstance(documented, list):
        return [_encoded(value) for value in documented]
    return documented.encode() if isinstance(documented, str) else documented


COMMANDS = [
    (name, row.group.replace("_", "-"), _encoded(documents()[name].get("arguments", [])))
    for name, row in sorted(TABLE.items())
    if row.group in GROUPS and row.key_specs and name in documents() and name not in BY_HAND
    if "blocking" not in row.flags or row.group == "stream"
    if not any(part in name for part in LEFT_OUT)
]


def draw_documented(rng: Random, prefix: bytes) -> list[bytes]:
    """Returns a request on keys with a prefix."""
    while True:
        words = rng.choice(START).encode().split() if rng.random() < 0.25 else Maker(rng, COMMANDS).request()
        row = TABLE[name_of(words)]
        if not row.accepts(len(words)) or not row.keys(words) or LEFT_OUT_WORDS & {word.upper() for word in words}:
            continue
        if words[0] == b"XADD":
            words = [b"99999999999999-*" if word == b"*" else word for word in words]
        elif words[0] == b"XPENDING":
            words = words[:3]  # the long form has idle times
        elif words[0] == b"PFCOUNT":
            words.append(words[1])  # a lone key may cache its count or not
        for at in {at for at, _ in row.key_positions(words)}:
            words[at] = prefix + words[at]
        return words
