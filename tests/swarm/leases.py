"""Clients whose keys keep expiring.

Each transaction appends to a list beside its keys, which gives their order, and reports the time that it has seen. The
time must not go back along that list. A lease that somebody has found expired must never be seen or renewed again.
A READONLY read may be older than what others have seen, but not than what its own session has seen.
"""

from dataclasses import dataclass
from itertools import count, groupby, pairwise
from math import inf
from random import Random
from typing import Any

from tests.swarm.connection import Connection, Unavailable
from tests.swarm.contents import Contents

FAR_MS = 10**9
NAMES = ("log", "lease", "time")
READ_SCRIPT = b"return redis.call('MGET', unpack(KEYS))"
SCRIPT = b"""
local found = {}
for at = 1, #KEYS, 3 do
  local now = redis.call('TIME')
  found[#found + 1] = redis.call('RPUSH', KEYS[at], 0)
  found[#found + 1] = now[1] * 1e6 + now[2]
  found[#found + 1] = redis.call('GET', KEYS[at + 1])
  redis.call('PEXPIRE', KEYS[at + 1], ARGV[1])
end
return found
"""


@dataclass
class Sight:
    """What one transaction has seen of one tag."""

    tag: str
    began_us: int
    ended_us: int
    lease: bytes | None
    place: int = 0
    """In the tag's list; 0 for a read."""
    time_us: int = 0
    is_script: bool = False
    session: object = None
    is_readonly: bool = False


class Leases:
    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng, self.numbers = run, rng, count(1)
        self.tags = [f"tag{rng.getrandbits(30)}" for _ in range(rng.choice((3, 8)))]
        self.kinds = ["read", "block", "script", *rng.sample(["block", "watch", "script", "readonly", "readonly"], 2)]
        self.sights: list[Sight] = []
        self.taken_us: dict[bytes, int] = {}
        """By lease, when its taker was answered."""

    def work(self) -> None:
        self.run.load.employ(lambda: Holder(self).act, self.rng.choice((4, 10)), self.rng, 0.25)

    def settle(self, contents: Contents) -> None:
        self.run.succeeded["leases"] += len(self.taken_us)
        # A standalone node follows a wall clock that is set back, as Redis does.
        is_steady = self.run.skew_seconds < inf if len(self.run.nodes()) > 1 else not self.run.skew_seconds
        for tag in self.tags if is_steady else ():
            sights = [each for each in self.sights if each.tag == tag]
            check_times(sorted((each for each in sights if each.place), key=lambda each: each.place))
            check_leases([each for each in sights if not each.is_readonly], self.taken_us)
            for session in dict.fromkeys(each.session for each in sights):
                check_session([each for each in sights if each.session == session])


class Holder:
    """Takes, renews and reads the leases of one to three tags."""

    def __init__(self, leases: Leases) -> None:
        self.leases, self.run, self.rng = leases, leases.run, leases.rng
        self.connection = Connection(self.run.any_node(self.rng))

    def act(self, is_last: bool) -> None:
        if is_last:
            self.connection.close()
            return
        tags, kind = self.rng.sample(self.leases.tags, self.rng.randint(1, 3)), self.rng.choice(self.leases.kinds)
        began_us = self._now_us()
        try:
            found = self.connection.ask("READONLY" if kind == "readonly" else "READWRITE", *self._requests(kind, tags))
        except Unavailable:
            self.connection.close()
            self.run.driver.sleep(0.03)
            self.connection = Connection(self.run.any_node(self.rng))
            return
        for at, tag in enumerate(tags if found and "Error(" not in repr(found) else ()):
            sight = Sight(tag, began_us, self._now_us(), None, session=self.connection)
            if kind in ("read", "readonly"):
                sight.lease, sight.is_readonly = found[at], kind == "readonly"
            elif kind == "script":
                (sight.place, sight.time_us, sight.lease), sight.is_script = found[3 * at : 3 * at + 3], True
            else:
                sight.place, _, deadline_ms, sight.lease, _, is_taken, taken = found[7 * at : 7 * at + 7]
                sight.time_us = 1000 * (deadline_ms - FAR_MS)
                self.leases.taken_us.update({taken: sight.ended_us} if is_taken else {})
            self.leases.sights.append(sight)

    def _now_us(self) -> int:
        return int(self.run.driver.now() * 1e6)

    def _requests(self, kind: str, tags: list[str]) -> list[Any]:
        keys, ttl = [f"{{{tag}}}{name}" for tag in tags for name in NAMES], self.rng.choice((1, 5, 20, 60))
        if kind in ("read", "readonly"):
            read = self.rng.choice(([b"MGET"], [b"EVAL_RO", READ_SCRIPT, b"%d" % len(tags)]))
            return [[*read, *map(str.encode, keys[1::3])]]
        if kind == "script":
            return [[b"EVAL", SCRIPT, b"%d" % len(keys), *map(str.encode, keys), b"%d" % ttl]]
        commands = ["WATCH unwritten"] * 2 * (kind == "watch") + ["MULTI"]  # the last one may be set aside
        for log, lease, time in zip(keys[::3], keys[1::3], keys[2::3]):
            commands += [f"RPUSH {log} 0", f"PSETEX {time} {FAR_MS} 0", f"PEXPIRETIME {time}", f"GET {lease}"]
            commands += [f"PEXPIRE {lease} {ttl}", f"SET {lease} {next(self.leases.numbers)} NX PX {ttl}"]
            commands += [f"GET {lease}"]
        return [*commands, "EXEC"]


def check_times(ordered: list[Sight]) -> None:
    """A script's microsecond may lie in the millisecond after the one that its deadlines count from."""
    for before, after in pairwise(ordered):
        assert before.place < after.place, f"two transactions have one place: {before} {after}"
        assert (before.time_us - 999 * before.is_script) // 1000 <= after.time_us // 1000, (
            f"the time goes back: {before} then {after}"
        )
    for before, after in pairwise(each for each in ordered if each.is_script):
        assert before.time_us < after.time_us, f"TIME repeats: {before} then {after}"


def check_leases(sights: list[Sight], taken_us: dict[bytes, int]) -> None:
    misses = [each for each in sights if each.lease is None]
    for sight in (each for each in sights if each.lease in taken_us):
        for miss in misses:
            is_between = taken_us[sight.lease] < miss.began_us and miss.ended_us < sight.began_us
            assert not is_between, f"an expired key has come back: {miss} then {sight}"


def check_session(sights: list[Sight]) -> None:
    leases = [lease for lease, _ in groupby(each.lease for each in sights) if lease is not None]
    assert len(leases) == len({*leases}), f"a lease has come back for session {sights[0].session}: {leases}"
