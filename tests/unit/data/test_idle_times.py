"""A key's idle time outlasts a burst of other keys, and is never too long."""

from random import Random

from tests.unit.commands.test_module_bounds import access, run  # noqa: F401 - a fixture


def test_a_key_stays_idle_while_250_000_others_are_used(access):  # noqa: F811
    run(access, "SET idle 1", "SET used 1")
    access.now_ms += 17_000
    for first in range(0, 250_000, 1000):
        run(access, "MSET " + " ".join(f"{number} 1" for number in range(first, first + 1000)))
        if first == 140_000:
            run(access, "GET used")
    assert (run(access, "OBJECT|IDLETIME idle"), run(access, "OBJECT|IDLETIME used")) == (17, 0)


def test_no_key_seems_idler_than_it_is(access, monkeypatch):  # noqa: F811
    monkeypatch.setattr("makoredis.data.database.TOUCHED_MAX", 130)
    rng, used = Random(1), {}
    for _ in range(20_000):
        access.now_ms += rng.choice((0, 0, 0, 1, 700))
        key = int(rng.paretovariate(0.2)) % 2000
        run(access, f"SET {key} 1")
        used[key] = access.now_ms
    errors = [(access.now_ms - ms) // 1000 - run(access, f"OBJECT|IDLETIME {key}") for key, ms in used.items()]
    assert min(errors) == 0 and errors.count(0) > 2 * 130
    assert len(access.database._long_idle) <= 130
