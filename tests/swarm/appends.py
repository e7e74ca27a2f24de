"""The oracle of the crowd: it judges a history of appends and reads, and each copy of their keys.

Every element is appended once, so the final value of a key gives the order of its writes. Elle's method then looks for
cycles (`tests.sim.txn.checkers`). A copy has to be a consistent cut through that history.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from functools import cache
from itertools import accumulate
from math import inf
from typing import Any

from tests.sim.txn.checkers import check, require_one_order
from tests.sim.txn.workload import Event
from tests.swarm.clients import STALE_SECONDS
from tests.swarm.excuses import Excuses

Lists = dict[str, list[int]]


@dataclass(eq=False)
class Request(Event):
    """One transaction of the crowd."""

    form: str = "alone"
    connection: Any = None
    is_given_up: bool = False
    lost_session: int = 0
    """This is the process of its session, as long as it has got no reply at all."""
    lengths: dict[int, int] = field(default_factory=dict)
    """For each appended element, this has the length in its reply."""

    def of_kind(self, wanted: str) -> list[tuple[str, Any]]:
        return [(key, value) for kind, key, value in self.operations if kind == wanted and value is not None]


def elements(value: Any) -> list[int]:
    """Returns the numbers in a list, in a string with a comma behind each, or in a missing key."""
    return list(map(int, value.split(b",")[:-1] if isinstance(value, bytes) else value or ()))


def lists_of(entries: dict[tuple[int, bytes], Any]) -> Lists:
    return {key.decode(): elements(content) for (_, key), (_, content, _) in entries.items()}


def has_only_numbers(entries: dict[tuple[int, bytes], Any]) -> bool:
    """Returns whether `lists_of` can read a copy. After the next rest, other clients write anything to the family."""
    try:
        lists_of(entries)
    except TypeError, ValueError:
        return False
    return True


class Appends:
    def __init__(self, requests: list[Request], final: Lists, excuses: Excuses) -> None:
        self.requests, self.final, self.excuses = requests, defaultdict(list, final), excuses
        self.places = {value: at for values in final.values() for at, value in enumerate(values, 1)}
        self.writes = [each for each in requests if any(value in self.places for _, value in each.of_kind("append"))]
        """These requests have taken effect."""
        self.writers = {value: each for each in self.writes for _, value in each.of_kind("append")}
        self._prefixes = cache(self._find_prefixes)

    def check(self, now_us: int, skew_seconds: float, *, is_patient: bool = False) -> None:
        """Raises: AssertionError."""
        keys = dict.fromkeys([*self.final, *(key for each in self.requests for _, key, _ in each.operations)])
        last = Event(0, [("r", key, self.final[key]) for key in keys], now_us, now_us)
        events = [each for each in self.requests if not each.is_stale or (each.completed_us and skew_seconds < inf)]
        problems = check([*events, last], int(skew_seconds * 1e6) if skew_seconds < inf else 0)
        assert not problems, f"a history is not strictly serializable: {problems[0][:3000]}"
        for each in self.writes:
            is_whole = all(value in self.places for _, value in each.of_kind("append"))
            assert is_whole or self.excuses.grant("transaction split by a recovery"), f"a write is partial: {each}"
        self._check_lengths()
        self._check_sessions()
        if not self.excuses.applies("transaction split by a recovery"):
            self._check_pipelines(is_patient=is_patient)
        for each in self.requests:
            if each.is_stale and each.completed_us and not each.is_failed and skew_seconds < inf:
                problem = self._cut_problem(dict(each.of_kind("r")), each.invoked_us / 1e6 - STALE_SECONDS, inf)
                assert not problem, f"a replica shows no recent snapshot: {problem}: {each}"

    def _check_lengths(self) -> None:
        lengths = {}
        for key, values in self.final.items():
            lengths.update(zip(values, accumulate(len(f"{each},") if "text" in key else 1 for each in values)))
        for each in self.writes:
            assert not each.completed_us or each.lengths.items() <= lengths.items(), f"a length is wrong: {each}"

    def _check_sessions(self) -> None:
        """Checks that the requests of a connection have met each key in the order in which they were sent.

        That includes a write that got UNKNOWN, because it is fenced before its connection goes on.
        """
        seen = defaultdict(int)
        for each in self.requests:
            for kind, key, value in () if each.is_failed else each.operations:
                if each.completed_us or (each.is_given_up and kind == "append" and value in self.places):
                    before = len(value) if kind == "r" else self.places[value] - 1
                    least = seen[each.connection, key, each.is_stale]
                    assert before >= least, f"a connection's order is broken: in {key}: {each}"
                    for is_stale in (False, True) if each.completed_us else (False,):  # a snapshot may lack that write
                        name = each.connection, key, is_stale
                        seen[name] = max(seen[name], before + (kind == "append"))

    def _check_pipelines(self, *, is_patient: bool) -> None:
        """Checks that one order of all transactions keeps that of each connection, also across different keys.

        Unless a node may have given up requests, that includes the writes whose connection was lost.
        """
        events = []
        for each in (each for each in self.requests if not (each.is_failed or each.is_stale)):
            session = each.lost_session if is_patient and each.lost_session and not each.completed_us else each.process
            events.append(Event(session, each.operations, each.invoked_us, each.completed_us))
        require_one_order(events, self.final)

    def has_rival(self, watcher: Request, keys: list[str]) -> bool:
        """Returns whether one of some keys may have been written while a request watched them."""
        return any(
            each.invoked_us <= watcher.completed_us and (each.completed_us or inf) >= watcher.invoked_us
            for each in self.writes
            if any(key in keys for key, _ in each.of_kind("append"))
        )

    def has_lost_rival(self, watcher: Request, keys: list[str]) -> bool:
        """Returns whether a write to one of some keys was sent during a watch or just before, and never answered."""
        return any(
            watcher.invoked_us - 1_000_000 <= each.invoked_us <= watcher.completed_us and not each.completed_us
            for each in self.requests
            if any(key in keys for key, _ in each.of_kind("append"))
        )

    def judge_copy(self, found: dict, final: dict, since: float, until: float) -> str:
        """Returns what is wrong with the entries of a copy, as `History.Version.judge` does."""
        for name, (kind, _, deadline) in found.items():
            if name not in final or (kind, deadline) != final[name][::2]:
                return f"it has {name} as a {kind} with the deadline {deadline}"
        if not has_only_numbers(found):
            return "it has an element that is no number"
        return self._cut_problem({key.decode(): [] for _, key in final} | lists_of(found), since, until)

    def _cut_problem(self, cut: Lists, since: float, until: float) -> str:
        for key, values in cut.items():
            if values != self.final[key][: len(values)]:
                return f"{key} is {values}, which is no beginning of {self.final[key]}"
            needs, invoked_us, completed_us = self._prefixes(key)[len(values)]
            if other := next((at for at, length in needs.items() if at in cut and len(cut[at]) < length), None):
                return f"its {key} ends with {values[-1]}, which needs {self.final[other][needs[other] - 1]} in {other}"
            if invoked_us > until * 1e6:
                return f"{key} has a write that was sent at {invoked_us / 1e6}"
            if completed_us < since * 1e6:
                return f"{key} lacks a write that was acknowledged at {completed_us / 1e6}"
        return ""

    def _find_prefixes(self, key: str) -> list[tuple[dict[str, int], float, float]]:
        """Returns three things for each length of a key: the lengths of the keys that its writers have written or read,
        when the last of these writers was sent, and when the first of the missing ones was acknowledged."""
        writers, needs = [self.writers[value] for value in self.final[key]], [dict[str, int]()]
        for each in writers:
            needs.append(dict(needs[-1]))
            lengths = [(at, self.places.get(value, 0)) for at, value in each.of_kind("append")]
            for at, length in lengths + [(at, len(value)) for at, value in each.of_kind("r") if each.completed_us]:
                needs[-1][at] = max(length, needs[-1].get(at, 0))
        invoked = accumulate((each.invoked_us for each in writers), max, initial=0)
        completed = accumulate((each.completed_us or inf for each in reversed(writers)), min, initial=inf)
        return list(zip(needs, invoked, [*completed][::-1]))
