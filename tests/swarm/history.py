"""Finds a strictly serializable order of what clients saw, and remembers every state for the copies.

Transactions come in small batches on one family, and the batches of a family do not overlap. So all orders of a batch
can be tried (Wing and Gong, 1993). A transaction whose reply is lost may be left out, or take effect much later.
"""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import count, product
from math import inf

from makoredis.commands.table import TABLE
from tests.swarm.contents import DEFINITIONS, difference, short
from tests.swarm.model import ANY, is_random_write, name_of

SCRIPTS = ("script", "undeclared-script", "function")
LOST_MAX = 6
"""Each subset of a batch's writes without a reply is tried, so there may be only this many."""
STATES_MAX = 3000
"""The search through a pipeline with more of them gives up after so many states."""


@dataclass(eq=False)
class Transaction:
    db: int
    commands: list
    form: str = "alone"
    replies: list | None = None
    """None means that the outcome is unknown."""
    sent: float = 0.0
    answered: float = inf
    connection: object = None
    number: int = 0
    """This is its place on its connection."""
    is_aborted: bool = False
    """An atomic block was rolled back, so one of its commands has to fail in the model too."""
    has_rival: bool = False
    """Another connection writes to the family at the same time."""
    protocol: int = 2
    encoded: list | None = None
    """With the row `exact-replies`, this has the bytes of each reply."""
    is_silent: bool = False
    """CLIENT REPLY turns its replies off."""
    is_waiting: bool = False
    """It blocks until another connection writes its key."""
    follows: "Transaction | None" = None
    """Both replies were lost with their connection, and this one can have taken effect only behind the other."""

    def precedes(self, other):
        return self.number < other.number if self.connection is other.connection else self.answered < other.sent

    def __repr__(self):
        times = f"{self.sent:.3f} to {self.answered:.3f} at {self.connection}"
        return f"\n    {times}, db {self.db}, {self.form}: {short(self.commands)} -> {short(self.replies)}"


@dataclass
class Version:
    """One state of a family, which has existed at most between two times."""

    entries: dict | None
    """None stands for any state."""
    since: float
    until: float = inf
    judge: Callable | None = None
    """With this, the version stands for the states on the way to its entries. It takes a copy's entries, the version's
    entries and the copy's two times, and returns what is wrong."""


class History:
    def __init__(self, model, now, excuse=lambda name: False):
        self.model, self.now, self.excuse, self.referee = model, now, excuse, None
        self._commits = count()
        self.versions = defaultdict(lambda: [Version({}, -inf)])

    def settle(self, batch, families, observe=None):
        """Applies a batch to the model. Returns False, and changes nothing, if its result has to be read later.

        Args:
            observe: takes some names, and returns a server's `Contents` with at least these, or None.
        """
        if not batch:
            return True
        if all(each.replies is not None and each.connection is batch[0].connection for each in batch):
            self._commit(batch, families, batch, [])
            return True
        ends = self._ends(batch, families)
        names = {name for end in ends for pair in zip(end, next(iter(ends))) for name, _ in pair[0] ^ pair[1]}
        if names and (contents := observe(sorted(names))) is None:
            return False
        found = {name: entry for each in families for name, entry in contents.families[each].items()} if names else {}
        found, fitting = {name: found[name] for name in names & found.keys()}, []
        for end, way in ends.items():
            expected = {name: entry for family in end for name, entry in family if name in names}
            fitting += [way] * (not self.model.differing(expected, found))
        assert fitting, f"no order of these transactions leads to the stored {short(sorted(names))}: {batch}"
        # Several fit if the keys that tell them apart were evicted.
        self._commit(batch, families, fitting[0][0], [state for _, states in fitting for state in states])
        return True

    def _ends(self, batch, families):
        """Returns each state that some order leads to, with one such order, and the states along all of them."""
        model, seen, complaints = self.model, {}, []

        def search(done):
            state = tuple(frozenset(model.families.get(family, {}).items()) for family in families)
            if (done, state) not in seen:
                due = [each for each in batch if each not in done and each.replies is not None]
                ends = {} if due else {state: ([], {})}
                for each in batch:
                    if each in done or any(other.precedes(each) for other in due) or any(map(each.precedes, done)):
                        continue
                    if each.follows and each.follows not in done:
                        continue
                    complaint, roll_back = self._apply(each)
                    complaints.append(complaint)
                    for end, (order, states) in ({} if complaint else search(done | {each})).items():
                        ends.setdefault(end, ([each, *order], {}))[1].update(states)
                    roll_back()
                for _, states in ends.values():
                    states[state] = {family: model.families.get(family, {}) for family in families}
                seen[done, state] = ends
            return seen[done, state]

        ends = search(frozenset())
        assert ends, f"no order explains the replies: {next(filter(None, complaints))}: {batch}"
        return {end: (order, list(states.values())) for end, (order, states) in ends.items()}

    def _apply(self, transaction, referee=None):
        if transaction.is_aborted:
            return "" if self.model.fails(transaction.db, transaction.commands) else "no command fails", list
        replies = transaction.replies or [ANY] * len(transaction.commands)
        is_script = transaction.form in SCRIPTS
        protocol = 2 if is_script else transaction.protocol
        return self.model.apply(
            transaction.db, transaction.commands, replies, referee, protocol, transaction.encoded, is_script=is_script
        )

    def _commit(self, batch, families, order, states):
        for each in order:
            if DEFINITIONS not in families and next(self._commits) % 4 == 0:  # this tests the effects' inverses
                self._apply(each)[1]()
            complaint, _ = self._apply(each, self.referee)
            assert not complaint, f"a reply is wrong: {complaint}: {batch}"
            states.append(self.model.families)
        self.record([*states, {each: {} for each in families} | self.model.families], min(each.sent for each in batch))

    def record(self, states, since):
        """Notes that the families have gone through some states between a time and now."""
        for state in states:
            for family, entries in state.items():
                versions = self.versions[family]
                if entries is not versions[-1].entries and entries != versions[-1].entries:
                    versions[-1].until = self.now()
                    versions.append(Version(entries, since))

    def adopt(self, contents, families, since, judge=None):
        """Takes over a server's data. In these families, copies since then may have whatever a `judge` accepts."""
        self.model.adopt(contents, families)
        self.model.peak_bytes = inf
        self.record([dict.fromkeys(families), self.model.families], self.now() if judge else since)
        for family in families if judge else ():
            *_, before, _, after = versions = self.versions[family]
            before.until, versions[-2] = since, Version(after.entries, since, self.now(), judge)

    def resolve(self, batch, families, contents):
        """Settles a batch whose outcome was unknown, now that nothing is under way."""
        since = min((each.sent for each in batch), default=0)
        is_long = sum(each.replies is None and not each.follows for each in batch) > LOST_MAX
        # Under eviction, the replies would have said which keys were evicted.
        if (is_unknown := batch and self.excuse("lost reply under eviction")) or is_long:
            if not is_unknown:
                self._check_pipeline(batch, families[0], contents.families[families[0]])
            self.adopt(contents, families, since)
            return
        for each in batch:
            if each.replies is None and is_random_write(each.commands[0]):
                each.replies = self._lost_reply(each, families[0], contents)
        self._settle_lost(batch, [each for each in families if each != DEFINITIONS], contents)
        if DEFINITIONS in families:  # a flush drops the indexes in a second commit
            self.adopt(contents, [DEFINITIONS], since)

    def _check_pipeline(self, batch, family, found):
        """Checks that a long pipeline, without some of the writes whose replies are lost, leads to a family's entries.

        A key has to be right once no later command names it, which ends most branches of the search early.
        """

        def is_possible(at):
            names = self.model.differing(self.model.families.get(family, {}), found)
            return all(key in named[at] or at <= last_series for _, key in names)

        def search(at):
            state = at, frozenset(self.model.families.get(family, {}).items())
            if state in seen or not is_possible(at):
                return False
            seen.add(state)
            if at == len(batch) or (len(seen) > STATES_MAX and self.excuse("many lost replies")):
                return True
            complaint, roll_back = self._apply(batch[at])
            is_found = not complaint and search(at + 1)
            roll_back()
            return is_found or (batch[at].replies is None and search(at + 1))

        seen, commands = set(), [each.commands for each in batch]
        named = [{word for each in commands[at:] for words in each for word in words} for at in range(len(batch) + 1)]
        # A time series also writes to its compactions.
        last_series = max((at for at, each in enumerate(commands) if any(map(_is_series, each))), default=-1)
        has_script = any(each.replies is None and each.form in SCRIPTS for each in batch)
        is_right = search(0) or (has_script and is_possible(0) and self.excuse("lost script refused in part"))
        assert is_right, f"no part of this pipeline leads to the stored {short(found)}: {batch}"

    def _settle_lost(self, batch, families, contents):
        """A script goes on behind a command that is refused for lack of room, and only its reply would tell."""
        try:
            self.settle(batch, families, lambda names: contents)
        except AssertionError:
            scripts = [each for each in batch if each.replies is None and each.form in SCRIPTS]
            if not scripts or not self.excuse("lost script refused in part"):
                raise
            for choice in product(*[_without_refused(each.commands) for each in scripts]):
                for each, commands in zip(scripts, choice):
                    each.commands = commands
                with suppress(AssertionError):
                    self.settle(batch, families, lambda names: contents)
                    return
            raise

    def _lost_reply(self, transaction, family, contents):
        """Returns what SPOP or XADD must have replied, if it has changed its key."""
        (words,) = transaction.commands
        name = transaction.db, words[1]
        old, new = self.model.families.get(family, {}).get(name), contents.families[family].get(name)
        if old == new:
            return None
        if words[0] == b"XADD":
            return [b"%d-%d" % divmod(new[1][0], 1 << 64)]
        popped = sorted(old[1] - new[1] if new else old[1])
        return [popped] if len(words) > 2 else popped[:1]

    def check(self, what, contents, since, until, families=None, keeps=None):
        """Checks that each family of a copy is as it was at some moment between two times.

        Args:
            keeps: takes a name and an entry, and says whether this kind of copy has them.
        """
        for family in sorted({*self.versions, *contents.families}) if families is None else families:
            found = contents.families[family]
            versions = [each for each in self.versions[family] if each.since <= until and each.until >= since]
            states = [each.entries for each in versions if not each.judge]
            if None in states or (not keeps and found in states):
                continue
            verdicts = [each.judge(found, _kept(each.entries, keeps), since, until) for each in versions if each.judge]
            if "" in verdicts:
                continue
            states, when = [_kept(each, keeps) for each in states], f"between {since:.3f} and {until:.3f}"
            assert states, f"{what} differs from the model: {when}: {verdicts}"
            misses = []
            for expected in reversed(states):
                misses.append((self.model.differing(expected, found), expected))
                if not misses[-1][0]:
                    break
            names, expected = min(misses, key=lambda miss: len(miss[0]))
            # Shards with different clocks may order transactions without a conflict against real time.
            is_mixed = not any(all(name in others for others, _ in misses) for name in names)
            if names and not (is_mixed and self.excuse("copy against real time")):
                detail = "".join(verdicts) or difference(expected.get(names[0]), found.get(names[0]))
                raise AssertionError(f"{what} differs from the model: {when}, in {short(names)}: {detail}")


def _is_series(words):
    return name_of(words).startswith("TS.") or words[0] in (b"RENAME", b"RENAMENX")


def _kept(entries, keeps):
    return {name: entry for name, entry in entries.items() if keeps(name, entry)} if keeps else entries


def _without_refused(commands):
    """Returns what may have run of a script: until its first write, a full server refuses what needs more room."""
    rows = [TABLE[name_of(words)] for words in commands]
    ends = [at for at, row in enumerate(rows) if row.is_write and "denyoom" not in row.flags]
    kept = (
        tuple(at for at, row in enumerate(rows) if at >= end or "denyoom" not in row.flags)
        for end in (0, *ends, len(rows))
    )
    return [[commands[at] for at in each] for each in dict.fromkeys(kept)]
