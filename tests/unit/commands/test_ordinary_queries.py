"""The limits on work lie above the queries that applications send."""

import json
from uuid import UUID

from makoredis.commands.json import selectors
from resp.encode import encode
from tests.unit.commands.test_module_bounds import access, run  # noqa: F401 - a fixture

IDS = [str(UUID(int=977 * number)) for number in range(1000)]


def found(access, monkeypatch, condition):  # noqa: F811
    """A tenth of 10,000 elements get a tenth of the steps."""
    monkeypatch.setattr(selectors, "STEPS_MIN", selectors.STEPS_MIN // 10)
    document = json.dumps([{"id": each, "n": 1} for each in IDS], separators=(",", ":"))
    return json.loads(run(access, f"JSON.SET j $ {document}", f"JSON.GET j $[?({condition})].id"))


def any_of(ids):
    return "||".join(f'@.id=="{each}"' for each in ids)


def test_a_filter_with_a_hundred_ids(access, monkeypatch):  # noqa: F811
    assert found(access, monkeypatch, any_of(IDS[-100:])) == IDS[-100:]


def test_conditions_that_are_skipped_cost_nothing(access, monkeypatch):  # noqa: F811
    assert found(access, monkeypatch, f"@.n==2&&{'@.n&&' * 2000}@.n||@.n==1||{any_of(IDS)}") == IDS


def test_a_week_by_the_minute_over_110_hourly_series(access):  # noqa: F811
    for key in range(110):
        run(access, f"TS.CREATE {key} LABELS a b", "TS.MADD " + " ".join(f"{key} {h * 3600_000} 1" for h in range(169)))
    ((_, _, rows),) = run(access, "TS.MRANGE - + AGGREGATION sum 60000 EMPTY FILTER a=b GROUPBY a REDUCE sum")
    assert encode(rows, 2).startswith(b"*10081\r\n")
