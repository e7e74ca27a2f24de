"""Clients whose keys keep expiring, under `faults` and with skewed clocks.

Each transaction appends to a list beside its keys, which gives their order, and reports the time that it has seen. The
time must not go back along that list. A lease that somebody has found expired must never be seen or renewed again.
A READONLY read may be older than what others have seen, but not than what its own session has seen.
"""

from dataclasses import dataclass
from itertools import groupby, pairwise
from typing import Any

import hiredis

from tests.sim.cluster import crowd

FAR_MS = 10**9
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
    session: int = 0
    is_readonly: bool = False


class Client(crowd.Client):
    """Takes, renews and reads the leases of one to three tags."""

    def _speak(self, life: int) -> None:
        world, rng = self.world, self.rng
        if life != self.life or world.is_over:
            return
        self.tags, self.kind = rng.sample(world.tags, rng.randint(1, 3)), rng.choice(world.kinds)
        self.event, ttl = world.history.invoke(self.life, [], world.clock.now), b"%d" % rng.choice((1, 5, 20, 60))
        keys = [[b"{%b}%b" % (tag.encode(), name) for name in (b"log", b"lease", b"time")] for tag in self.tags]
        if self.kind == "read":
            self._send([[b"MGET", *(lease for _, lease, _ in keys)]])
        elif self.kind == "readonly":
            leases = [lease for _, lease, _ in keys]
            read = rng.choice(([b"MGET"], [b"EVAL_RO", READ_SCRIPT, b"%d" % len(leases)]))
            self._send([[b"READONLY"], [*read, *leases], [b"READWRITE"]])
        elif self.kind == "script":
            self._send([[b"EVAL", SCRIPT, b"%d" % (3 * len(keys)), *(key for each in keys for key in each), ttl]])
        else:
            commands = [command for each in keys for command in self._commands(*each, ttl)]
            watch = [[b"WATCH", b"nobody writes this"]] * (self.kind == "watch")
            self._send([*watch, [b"MULTI"], *commands, [b"EXEC"]])

    def _commands(self, log: bytes, lease: bytes, time: bytes, ttl: bytes) -> list[list[bytes]]:
        take = [b"SET", lease, b"%d" % self.world.next_number(), b"NX", b"PX", ttl]
        return [
            *([b"RPUSH", log, b"0"], [b"PSETEX", time, b"%d" % FAR_MS, b""], [b"PEXPIRETIME", time], [b"GET", lease]),
            *([b"PEXPIRE", lease, ttl], take, [b"GET", lease]),
        ]

    def _is_expected(self, error: hiredis.ReplyError) -> bool:
        return self.kind == "readonly" and str(error).startswith("STALE")

    def _answered(self) -> None:
        world, found = self.world, self.replies[-2 if self.kind == "readonly" else -1]
        found = None if isinstance(found, hiredis.ReplyError) else found
        for at, tag in enumerate(self.tags if found is not None else ()):
            sight = Sight(tag, self.event.invoked_us, world.clock.now, None, session=self.life)
            if self.kind in ("read", "readonly"):
                sight.lease, sight.is_readonly = found[at], self.kind == "readonly"
            elif self.kind == "script":
                (sight.place, sight.time_us, sight.lease), sight.is_script = found[3 * at : 3 * at + 3], True
            else:
                sight.place, _, deadline_ms, sight.lease, _, is_taken, taken = found[7 * at : 7 * at + 7]
                sight.time_us = 1000 * (deadline_ms - FAR_MS)
                world.taken_us.update({taken: world.clock.now} if is_taken else {})
            world.sights.append(sight)
        self.event = None
        world.answered += 1
        self._think()


class World(crowd.World):
    """One run."""

    milliseconds = 1500

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.tags = [f"tag{number}" for number in range(self.rng.choice((3, 8, 20)))]
        self.kinds = ["read", "block", *self.rng.sample(["read", "block", "watch", "script"], 2)]
        self.kinds += ["readonly"] * (4 if seed % 2 and len(self.members) > 1 else 0)
        self.sights: list[Sight] = []
        self.taken_us: dict[bytes, int] = {}
        """By lease, when its taker was answered."""

    def _set_clocks(self) -> None:
        """A standalone node follows a wall clock that is set back, as Redis does."""
        if len(self.members) > 1:
            super()._set_clocks()

    def _make_clients(self) -> list[Any]:
        return [Client(self, number) for number in range(self.rng.choice((6, 15)))]

    def _await_answers(self) -> None:
        self._await_clients()

    def _check(self) -> None:
        for tag in self.tags:
            sights = [each for each in self.sights if each.tag == tag]
            check_times(sorted((each for each in sights if each.place), key=lambda each: each.place))
            check_leases([each for each in sights if not each.is_readonly], self.taken_us)
            for session in {each.session for each in sights}:
                check_session([each for each in sights if each.session == session])


def check_times(ordered: list[Sight]) -> None:
    """A script's microsecond may lie in the millisecond after the one that its deadlines count from."""
    for before, after in pairwise(ordered):
        assert before.place < after.place, f"two transactions have one place: {before} {after}"
        assert (before.time_us - 999 * before.is_script) // 1000 <= after.time_us // 1000, f"{before} then {after}"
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
