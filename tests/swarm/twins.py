"""Runs the bare handlers twice: with `small_sizes` and a history, and then on the model, with the usual sizes.

Without servers a command is cheap, so a seed sends thousands to a few keys. The first run has a leader and a replica.
The replica applies the effects, answers each read before the leader has deleted what is due, and loads values anew.
The leader rolls commands back, and `views` read both meanwhile. A real redis-server judges the model.
Further sequences go to `newer_referee`, or come from `plain_values`.
"""

from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack
from copy import copy
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.commands.registry import load
from makoredis.commands.table import TABLE
from makoredis.data import digest
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import decode_effects
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from resp.encode import encode
from tests.recount import check_counts
from tests.sim.consensus.network import Clock
from tests.swarm import newer_referee, plain_values, views
from tests.swarm.commands import SECTIONS, TYPED, Commands, read_sections
from tests.swarm.contents import ABSOLUTE_MS, Contents, short
from tests.swarm.limits import set_limit
from tests.swarm.model import PICKS, Model, name_of
from tests.swarm.plan import CORE, draw
from tests.swarm.referee import refereed
from tests.swarm.replies import Error, agrees, new_reader
from tests.swarm.small_sizes import lower_sizes
from tests.swarm.weights import GENERIC, Words

FURTHER = read_sections(Path(__file__).with_suffix(".txt"))
SUBJECTS = [name for name in TYPED if name != "search"] + [*CORE, "field-deadlines"] * 2
VISITS, REFEREED_VISITS, COMMANDS, VIEWS_MAX = 12, 4, 500, 3
START_MS = ABSOLUTE_MS // 3
LOWERED = {"parts.PART_LENGTH": 3, "parts.PART_BYTES": 100}
_PAIRED = (b"WITHVALUES", b"WITHSCORES")


class Step(NamedTuple):
    now_ms: int
    words: Words
    reply: Any


class _Maker(Commands):
    """Makes commands on few keys, whose collections have tens of elements."""

    is_timeless = False
    """No deadline or idle time is near."""

    def _count(self) -> int:
        return self.rng.choice((1, 1, 2, 3, self.rng.randint(4, self.spread + 4)))

    def _length(self) -> int:
        return self.rng.choice((1, 3, 6, 6, self.rng.randint(7, 70)))

    def _member(self) -> object:
        self._repeats = 1
        return super()._member()

    def _place(self) -> int:
        return self.rng.randrange(10 * self.spread)

    def _time(self) -> int:
        return 1 + self._place()

    def _soon(self) -> int:
        self.serial += 1
        return self._ms() + 60_000 * (self.serial % 10_000 + 1) if self.is_timeless else self.rng.randint(1, 40)

    def _call(self) -> str:
        return "return redis.call(unpack(ARGV))"

    def _copy_by_dump(self) -> str:
        return "return redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]) or '', 'REPLACE')"

    def _pattern(self) -> str:
        return "".join(self.rng.choices(("*", "*", "?", "m", "1", "[1-3]", "[^m2]", "[4m]", "\\1"), k=3))


class Copy:
    """A keyspace on which handlers run. Its search indexes follow its effects."""

    def __init__(self, config: DataConfig, is_replica: bool = False) -> None:
        self.space, self.is_replica, self.rng = Keyspace(config=copy(config)), is_replica, Random(1)
        self._handlers, self.now_ms = load(), START_MS

    def call(self, words: Words) -> Any:
        """Returns the parsed reply. `access` then has the effects."""
        self.access = access = Access(self.space, self.rng, 0, self.now_ms)
        access.is_replica, name, reader = self.is_replica, name_of(words), new_reader()
        try:
            reader.feed(encode(self._handlers[name].handler(access, *words[1 + name.count("|") :]), 2))
        except ClientError as error:
            return Error(error.text)
        finally:
            self.note(access.effects)
        return reader.gets()

    def note(self, effects: list[Any]) -> None:
        if self.space.changes is not None:
            self.space.changes.note(effects)

    def keys(self) -> list[bytes]:
        return sorted(self.space.databases[0].keys())

    def digests(self) -> dict[bytes, int]:
        db = self.space.databases[0].id
        return {key: digest.total(digest.key_terms(self.space, db, key)) for key in self.keys()}


def in_turn(choices: Sequence[Any], seed: int, count: int) -> list[Any]:
    """Returns some choices. Consecutive seeds go through all of them."""
    return [choices[at % len(choices)] for at in range(seed * count, (seed + 1) * count)]


def without_expired_fields() -> ExitStack:
    """Returns a context in which any use of a hash first deletes all its expired fields, so no handler meets one."""
    set_limit(stack := ExitStack(), "data.access.FIELDS_AT_ONCE_MAX", 1 << 40)
    return stack


class Twins:
    """One run. The number of shards means nothing to it."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        self.clock, self.rng = Clock(), Random(f"twins {seed}")
        self.maker = _Maker(draw(seed, "sim", ",".join(SECTIONS), is_exact=True))
        self.subjects = in_turn(SUBJECTS, seed, VISITS)
        self.refereed_subjects = in_turn(newer_referee.SUBJECTS, seed, REFEREED_VISITS * newer_referee.is_there())
        self.config = DataConfig(has_peers=True, stream_node_max_entries=self.rng.choice((2, 5, 100)))

    def story(self) -> str:
        return ", ".join(self.subjects)

    def run(self) -> None:
        """Raises: AssertionError."""
        with ExitStack() as stack:
            lower_sizes(stack, self.rng)
            for name, value in LOWERED.items():
                set_limit(stack, name, value)
            visits = [self._visit(self._commands(subject)) for subject in self.subjects]
            self.maker.is_timeless = True
            timeless = [self._visit(self._commands(subject))[0] for subject in self.refereed_subjects]
            set_limit(stack, "effects.documents._ORDERED_MAX", self.rng.choice((2, 128)))
            for checked in (plain_values.of_series(self.rng), plain_values.of_document(self.rng)):
                self._follow([*checked])
        if timeless:
            newer_referee.judge(timeless)
        judged = SimpleNamespace(model=Model(START_MS, has_scripts=False), referee=None)
        with refereed(judged), without_expired_fields():
            for steps, families in visits:
                self._judge(steps, families, judged.referee)

    def _commands(self, subject: str) -> Iterator[Words]:
        """Yields commands of one section. For a while they mostly add, and then they mostly do not."""
        maker, rng = self.maker, self.rng
        creators, lines = maker.focus_on_few_keys(subject)
        maker.name_count, maker.spread = rng.choice((1, 2, 3)), rng.choice((6, 20, 20, 90))
        lines += [*FURTHER.get(subject, []), "COPY <key> <key> REPLACE"]
        generic = [line.removeprefix("+ ") for name in GENERIC for line in SECTIONS[name] + FURTHER.get(name, [])]
        generic = [line for line in generic if "<db>" not in line or line.startswith("COPY")]
        for _ in range(COMMANDS // 50):
            weights = rng.choice((1, 4, 12)), 10, rng.choice((0, 1))
            for some in rng.choices((creators, lines, generic), weights, k=50):
                words = maker.expand(rng.choice(some), 1)
                if not maker.is_timeless or newer_referee.has(words):
                    yield words

    def _follow(self, checked: list[plain_values.Checked]) -> None:
        steps, _ = self._visit(words for words, _ in checked)
        for at, (step, (_, is_right)) in enumerate(zip(steps, checked)):
            assert not isinstance(step.reply, Error) and (is_right is None or is_right(step.reply)), (
                f"a reply is wrong: {step.words} gave {short(step.reply)} after {steps[at - 1].words}"
            )

    def _visit(self, commands: Iterable[Words]) -> tuple[list[Step], Any]:
        """Returns the steps on a new keyspace, and its contents afterwards."""
        rng, steps, readers = self.rng, list[Step](), list[Generator[None, None, None]]()
        self.leader, self.replica = leader, replica = Copy(self.config), Copy(self.config, is_replica=True)
        leader.space.scripting = ScriptEngine()
        for words in commands:
            leader.now_ms = replica.now_ms = leader.now_ms + rng.choice((0, 0, 1, 5))
            if rng.random() < 0.15:
                self._roll_back(words)
            steps.append(Step(leader.now_ms, words, self._commit(words)))
            if (keys := leader.keys()) and len(readers) < VIEWS_MAX and rng.random() < 0.2:
                space, key = rng.choice((leader, replica)).space, rng.choice(keys)
                readers += [views.frozen(space, key, rng), views.scanned(leader, key, rng, self._commit)]
            readers = [each for each in readers if next(each, ...) is None]
            if keys and rng.random() < 0.02:
                self._reload(rng.choice(keys))
        for reader in readers:
            reader.close()
        assert leader.digests() == replica.digests(), f"a replica differs: {leader.keys()}"
        check_counts(leader.space)
        check_counts(replica.space)
        return steps, self._contents(leader.space, leader.now_ms)

    def _contents(self, space: Keyspace, now_ms: int) -> Any:
        return Contents(now_ms).add_space(space).families[1]

    def _commit(self, words: Words) -> Any:
        name = name_of(words)
        is_open = name in (*PICKS, "PFCOUNT") or (name.endswith("SCAN") and b"1000000" not in words)
        early = self.replica.call(words) if "readonly" in TABLE[name].flags and not is_open else ...
        reply = self.leader.call(words)
        assert early is ... or agrees(name, reply, early), (
            f"a replica replies otherwise: {short(words)}: {short(early)}, not {short(reply)}"
        )
        effects = decode_effects(wire_encode(self.leader.access.effects))
        for effect in effects:
            effect.apply(self.replica.space)
        self.replica.note(effects)
        return reply

    def _roll_back(self, words: Words) -> None:
        database, keys = self.leader.space.databases[0], TABLE[name_of(words)].keys(words)

        def state() -> object:
            return [(views.content(database.get(key)), database.deadline(key)) for key in keys]

        before = state()
        self.leader.call(words)
        effects = [*self.leader.access.effects]
        self.leader.access.rollback()
        self.leader.note(effects)
        assert state() == before, f"a roll back leaves a trace: {short(words)}"

    def _reload(self, key: bytes) -> None:
        database = self.replica.space.databases[0]
        if (value := database.get(key)) is not None:
            database.put(key, decode_value(encode_value(value)))

    def _judge(self, steps: list[Step], families: Any, referee: Any) -> None:
        model = Model(START_MS, copy(self.config))
        for model.start_ms, words, reply in steps:
            if name_of(words) in PICKS and len(words) > 2:
                _check_picks(model, words, reply)
            else:
                complaint, _ = model.apply(0, [words], [reply], referee)
                assert not complaint, f"a reply depends on sizes or on the past: {complaint}"
                if model.access.effects:
                    noted, found = model.families.get(1, {}), self._contents(model.space, model.start_ms)
                    assert noted == found, (
                        f"a write changes other keys: {short(words)}: {model.differing(noted, found)}"
                    )
        found = self._contents(model.space, model.start_ms)
        assert found == families, f"a value depends on sizes or on the past: {model.differing(found, families)}"


def _check_picks(model: Model, words: Words, reply: Any) -> None:
    """Checks random members that were asked for with a count."""
    whole = {b"S": [b"SMEMBERS"], b"H": [b"HGETALL"], b"Z": [b"ZRANGE", b"0", b"-1", b"WITHSCORES"]}[words[0][:1]]
    (there,), count, width = model.run(0, [[whole[0], words[1], *whole[1:]]]), int(words[2]), 1 + (words[-1] in _PAIRED)
    if isinstance(there, list):
        step = 1 if words[0] == b"SRANDMEMBER" else 2
        known = {tuple(there[at : at + width]) for at in range(0, len(there), step)}
        picks = [tuple(reply[at : at + width]) for at in range(0, len(reply), width)]
        size = -count * bool(known) if count < 0 else min(count, len(known))
        is_right = known.issuperset(picks) and len(picks) == size and (count < 0 or len({*picks}) == size)
        assert is_right, f"random members are wrong: {short(words)} gave {short(reply)} of {short(there)}"
