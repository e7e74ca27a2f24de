"""Scripts of `readers` that walk over all keys while others create and delete some. No key is created twice."""

from collections.abc import Generator
from dataclasses import dataclass
from math import inf
from typing import Any

from makoredis.data.slots import slot_of
from tests.sim.cluster.world import Words
from tests.swarm.contents import short

Script = Generator[list[Words], list[Any], None]
"""It yields pipelines, and gets their replies."""
TAGS, FIRST_KEYS = 8, 110


@dataclass
class _Life:
    """The moments at which a key's creation and its deletion were sent and answered."""

    may_begin: float
    has_begun: float = inf
    may_end: float = inf
    has_ended: float = inf


class Keys:
    """The keys of one database. Most are in a few crowded slots."""

    def __init__(self, run: Any, db: int) -> None:
        self.run, self.rng, self.select = run, run.rng, [b"SELECT", b"%d" % db]
        self.tags = [b"%d" % each for each in self.rng.sample(range(1000), TAGS)]
        self.lives: dict[bytes, _Life] = {}

    def _now(self) -> int:
        return next(self.run.moments)

    def _create(self, count: int) -> Script:
        rng, names = self.rng, []
        for _ in range(count):
            tag = b"{%b}" % rng.choice(self.tags) if rng.random() < 0.8 else b"k"
            names.append(name := b"%b%d" % (tag, len(self.lives)))
            self.lives[name] = _Life(self._now())
        replies = yield [[b"MSET", *(word for name in names for word in (name, name))]]
        assert replies == [b"OK"], f"a write is refused: {replies}"
        for name in names:
            self.lives[name].has_begun = self._now()

    def _doom(self, prefix: bytes, count: int) -> list[bytes]:
        """Returns the first keys with a prefix, whose deletion is about to be sent."""
        living = (name for name, life in self.lives.items() if life.has_begun < inf == life.may_end)
        names = sorted(name for name in living if name.startswith(prefix))[:count]
        for name in names:
            self.lives[name].may_end = self._now()
        return names

    def _bury(self, names: list[bytes]) -> None:
        for name in names:
            self.lives[name].has_ended = self._now()

    def _delete(self, prefix: bytes, count: int) -> Script:
        if names := self._doom(prefix, count):
            replies = yield [[b"DEL", *names]]
            assert replies == [len(names)], f"a deletion misses keys: {replies} for {names}"
            self._bury(names)

    def _check(self, words: Words, found: list[bytes], since: int, covers: Any) -> None:
        """Checks the keys that a reader has found since a moment, among those that it covers."""
        missed = {name for name, life in self.lives.items() if life.has_begun < since and life.may_end == inf}
        missed = [*filter(covers, missed.difference(found))]
        assert not missed, f"a walk misses keys: {short(missed)} in {words}"
        wrong = [name for name in found if name not in self.lives or self.lives[name].has_ended < since]
        wrong += [name for name in found if not covers(name)]
        assert not wrong, f"a walk finds keys that it must not: {short(wrong)} in {words}"

    def fill(self) -> Script:
        yield [self.select]
        yield from self._create(FIRST_KEYS)

    def write(self) -> Script:
        yield [self.select]
        while self.run.is_on:
            yield from self._create(self.rng.randint(1, 4))
            yield from self._delete(self.rng.choice((b"k", b"{%b}" % self.rng.choice(self.tags))), 2)

    def scan(self) -> Script:
        """Follows cursors. Between two calls it may empty the slot in which the cursor is."""
        rng = self.rng
        yield [self.select]
        while self.run.is_on:
            prefix = rng.choice((b"", b"", b"", b"k", b"{%b}" % rng.choice(self.tags)))
            options = [b"COUNT", b"%d" % rng.choice((3, 8, 25)), *[b"MATCH", prefix + b"*"] * bool(prefix)]
            options += [b"TYPE", b"string"] * (rng.random() < 0.2)
            since, cursor, found = self._now(), b"", []
            while cursor != b"0":
                cursor, page = yield from self.run.ask([b"SCAN", cursor or b"0", *options])
                found += page
                if page and page[-1][:1] == b"{" and rng.random() < 0.15:
                    yield from self._delete(page[-1][: page[-1].index(b"}") + 1], len(self.lives))
            self._check([b"SCAN", *options], found, since, lambda name, prefix=prefix: name.startswith(prefix))

    def scan_share(self) -> Script:
        """Scans as a cluster client, which means only the slots that its node is shown to lead."""

        def slots(reply: list[Any]) -> set[int]:
            return {slot for first, last, master, *_ in reply if master[2] == name for slot in range(first, last + 1)}

        since, shown, scan = self._now(), [b"CLUSTER", b"SLOTS"], [b"COUNT", b"8"]
        name, _, before, (cursor, found), after = yield [
            [b"CLUSTER", b"MYID"],
            self.select,
            shown,
            [b"SCAN", b"0", *scan],
            shown,
        ]
        while cursor != b"0":
            ((cursor, page),) = yield [[b"SCAN", cursor, *scan]]
            found += page
        share = slots(before) & slots(after)
        own = [key for key in found if slot_of(key) in share]
        self._check([b"SCAN", b"of a share"], own, since, lambda key: slot_of(key) in share)

    def read_ranges(self) -> Script:
        """Reads ordered ranges, also behind the deletion of their first keys. The first one has the order built."""
        rng = self.rng
        yield [self.select]
        while self.run.is_on:
            tag = b"{%b}" % rng.choice(self.tags)
            bounds = (b"", b"\xff"), (tag, tag[:-1] + b"~"), sorted(rng.sample([*self.lives], 2))
            (start, end), limit = rng.choice(bounds), rng.choice((1, 4, 1000, 1000))
            flags = [each for each in (b"REV", b"WITHVALUES") if rng.random() < 0.3]
            words = [b"MAKO", b"RANGE", start or b"-", end, b"LIMIT", b"%d" % limit, *flags]
            since, doomed = self._now(), self._doom(b"k", 3) if rng.random() < 0.2 else []
            found = yield from self.run.ask(words, [[b"DEL", name] for name in doomed])
            self._bury(doomed)
            if b"WITHVALUES" in flags:
                assert found[::2] == found[1::2], f"a range has wrong values: {short(found)} in {words}"
                found = found[::2]
            is_right = found == sorted({*found} - {*doomed}, reverse=b"REV" in flags)[:limit]
            assert is_right, f"a range is out of order: {short(found)} in {words}"
            if len(found) == limit:
                start, end = (found[-1], end) if b"REV" in flags else (start, found[-1] + b"\0")
            self._check(words, found, since, lambda name, start=start, end=end: start <= name < end)
