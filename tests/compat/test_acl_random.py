"""A user with `%R` and `%W` patterns sends every command of the random test, alone, in a block or in a script.

redis-server decides which are refused. A command that it lacks must not change a key without the right to write.
With any command, nothing of a key without the right to read may reach a reply or a readable key.
"""

from contextlib import closing

import pytest

from makoredis.commands.table import TABLE
from tests.compat.conftest import connect
from tests.compat.harness import NetworkSide
from tests.swarm.commands import SECTIONS, TYPES, Commands, is_definition, names_in
from tests.swarm.model import name_of
from tests.swarm.plan import draw

RULES = b"ACL SETUSER drawn reset on nopass +@all &* %R~read:* %W~write:* ~both:*"
PREFIXES = ("read:", "write:", "both:", "none:")
HIDDEN, FIXED = (b"write:", b"none:"), (b"read:", b"none:")
SECRET = b"S3CR3T"
LEFT_OUT = ("flushes", "swaps", "libraries")
"""The commands of these sections ignore key patterns, as in Redis."""
SHOW_ENTRIES = (b"XCLAIM", b"XAUTOCLAIM")
"""Redis asks only for the right to write, although these reply with entries."""
CALL = b"return redis.call(unpack(ARGV))"
ROUNDS = 4


class Maker(Commands):
    def __init__(self, seed):
        super().__init__(draw(seed, "sim", ",".join(SECTIONS), is_exact=True))
        self.prefixes, self.mark, self.integer_share = PREFIXES, "", 0

    def _prefix(self):
        return self.rng.choice(self.prefixes)

    def _key(self, kind):
        return self._prefix() + kind

    def _value(self):
        return self.mark + super()._value()

    def _member(self):
        return self.mark + super()._member()

    def data(self, lines):
        """Returns commands that fill the keys of all prefixes. Those that the user cannot read have the secret."""
        made = []
        for prefix in PREFIXES:
            self.prefixes, self.mark = [prefix], SECRET.decode() * (prefix.encode() in HIDDEN)
            made += [self.expand(line[2:], 1) for line in lines * 3 if line[0] == "+"]
        self.prefixes, self.mark = PREFIXES, ""
        return [words for words in made if words[0] not in (b"DEL", b"UNLINK")]


def send(side, words, form):
    if form == "script":
        return side.execute([b"EVAL", CALL, b"0", *words])
    return b"".join(map(side.execute, [words] if form == "alone" else [[b"MULTI"], words, [b"EXEC"]]))


def is_refusal(reply):
    return any(text in reply for text in (b"NOPERM", b"can't access", b"ACL failure", b"ACL permissions"))


def lacks(reply):
    return any(text in reply.lower() for text in (b"unknown", b"syntax", b"not allowed from script"))


@pytest.fixture
def sides(redis_server, makoredis_process):
    """Our administrator, our restricted user, and that of redis-server."""
    with (
        closing(NetworkSide(makoredis_process.connect)) as admin,
        closing(NetworkSide(makoredis_process.connect)) as ours,
        closing(NetworkSide(lambda: connect(redis_server))) as theirs,
    ):
        for side in (admin, ours, theirs):
            side.reset(2)
        for side in (ours, theirs):
            assert side.execute(RULES.split()) == side.execute(b"AUTH drawn any".split()) == b"+OK\r\n"
        yield admin, ours, theirs
        for side in (ours, theirs):
            side.execute([b"RESET"])
            side.execute(b"ACL DELUSER drawn".split())
        admin.execute([b"FLUSHALL"])


@pytest.mark.parametrize("section", [each for each in SECTIONS if each not in LEFT_OUT])
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.release) for each in range(1, 6))])
def test_a_restricted_user_is_refused_as_in_redis(sides, section, seed):
    (admin, ours, theirs), maker, problems = sides, Maker(seed), []
    maker.types = maker.rng.sample(TYPES.split()[:9], 2)
    creators = [line for line in maker.creators if any(f"<{kind}>" in line for kind in maker.types)]
    data = maker.data([*(f"+ {line}" for line in creators), *SECTIONS[section]])
    for words in data:
        admin.execute(words)
    for line in [each for each in SECTIONS[section] for _ in range(ROUNDS * len(names_in(each)))]:
        words = maker.expand(line.removeprefix("+ "), 1)
        row = TABLE[name_of(words)]
        form = "alone" if is_definition(row.name) else maker.rng.choice(("alone", "block", "script"))
        keys = {word for word in words if word.decode("latin-1").startswith(PREFIXES)}
        before = {key: dump(admin, key) for key in keys}
        reply, expected = send(ours, words, form), send(theirs, words, form)
        after = {key: dump(admin, key) for key in keys}
        changed = [key for key in keys if key.startswith(FIXED) and before[key] != after[key]]
        shown = [reply * (words[0] not in SHOW_ENTRIES), *(after[key] for key in keys if not key.startswith(HIDDEN))]
        found = {
            f"Redis replies {expected[:80]}": not lacks(expected) and is_refusal(reply) != is_refusal(expected),
            "a key has changed": lacks(expected) and changed,
            "a secret shows": SECRET in b"".join(shown),
        }
        problems += [f"{words} ({form}): {reply[:80]}: {text}" for text, is_found in found.items() if is_found]
        for each in (each for each in data if before != after and not keys.isdisjoint(each)):
            admin.execute(each)
    assert not problems, "\n".join(problems)


def dump(side, key):
    """PFCOUNT may store its result in a key that it only reads, as in Redis."""
    return side.execute([b"PFCOUNT" if key.endswith(b"hll") else b"DUMP", key]) + side.execute([b"PEXPIRETIME", key])
