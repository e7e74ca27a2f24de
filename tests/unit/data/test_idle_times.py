"""Every key's idle time is right, however many other keys are used."""

from random import Random

import pytest

from makoredis.data import uses
from makoredis.data.database import WAKING_OVERWRITES
from makoredis.data.effects import SetString
from tests.unit.commands.test_module_bounds import access, run  # noqa: F401 - a fixture
from tests.unit.data.test_resting import NOW_MS, rest


def test_a_key_stays_idle_while_250_000_others_are_used(access):  # noqa: F811
    access.now_ms = NOW_MS
    run(access, "SET idle 1", "SET used 1")
    access.now_ms += 17_000
    for first in range(0, 250_000, 1000):
        run(access, "MSET " + " ".join(f"{number} 1" for number in range(first, first + 1000)))
        if first == 140_000:
            run(access, "GET used")
    assert (run(access, "OBJECT|IDLETIME idle"), run(access, "OBJECT|IDLETIME used")) == (17, 0)


@pytest.mark.parametrize("packs", [False, True])
def test_every_key_has_its_idle_time(access, monkeypatch, packs):  # noqa: F811
    monkeypatch.setattr(uses, "RECENT_MAX", 30)
    rng, used, database, access.now_ms = Random(1), {}, access.database, NOW_MS
    for _ in range(12_000):
        access.now_ms += rng.choice((0, 0, 0, 1, 700))
        key = int(rng.paretovariate(0.2)) % 1000
        command = rng.choice(["SET {} 1", "SET {} 1", "APPEND {} 1", "GET {}", "GET {}", "TTL {}", "DEL {}"])
        access.notes_absent = command[0] in "SAD"
        run(access, command.format(key))
        if command[0] in "SA" or (command[0] == "G" and key in used):
            used[key] = access.now_ms
        elif command[0] == "D":
            used.pop(key, None)
        if packs and rng.random() < 0.01:
            rest(database, 40, access.now_ms)
        assert len(database.uses.recent) < 45
    assert len(used) > 500 and all(0 <= ms - database.last_use(b"%d" % key, 0) < 8 for key, ms in used.items())
    run(access, *(f"DEL {key}" for key in used))
    assert database.uses._older is None


def test_a_key_that_no_command_has_used_is_idle_since_its_arrival_or_the_election(access):  # noqa: F811
    space, start_ms, access.now_ms = access.space, NOW_MS, NOW_MS
    SetString(0, b"loaded", b"1").apply(space)
    space.note_time(start_ms, False)
    assert access.database.last_use(b"loaded", start_ms + 5000) == start_ms
    for seconds in (10, 20):
        space.note_time(start_ms + 1000 * seconds, True)
    SetString(0, b"migrated", b"1").apply(space)
    access.now_ms += 25_000
    assert [run(access, f"OBJECT|IDLETIME {key}") for key in ("loaded", "migrated")] == [15, 5]


@pytest.mark.parametrize("is_known", [False, True], ids=["unused since the start", "used"])
@pytest.mark.parametrize(
    ("command", "is_lrm"), [("GET k", True), ("GET k", False), ("SET k 2", False), ("INCR k", False)]
)
def test_a_command_that_is_no_use_keeps_the_idle_time_of_a_resting_key(access, command, is_lrm, is_known):  # noqa: F811
    space, database, access.now_ms = access.space, access.database, NOW_MS + 10_000
    SetString(0, b"k", b"1").apply(space)
    space.note_time(NOW_MS, True)
    if is_known:
        run(access, "GET k")
    space.config.uses_are_changes, database.notes_uses = is_lrm, is_lrm  # either the policy or NO-TOUCH
    access.notes_absent = command != "GET k"
    for _ in range(2 * WAKING_OVERWRITES):
        access.now_ms += 1000
        space.note_time(access.now_ms, True)
        rest(database, now_ms=access.now_ms)
        run(access, command)
        assert database.last_use(b"k", access.now_ms) == NOW_MS + 10_000 * is_known
