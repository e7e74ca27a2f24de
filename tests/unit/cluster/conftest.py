"""Small limits, so that a handful of keys meets all of them."""

import pytest

from makoredis.storage import log, state
from tests.unit.cluster.world import write_no_blocks


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "PIECE_BYTES_MAX", 40)
    monkeypatch.setattr(state, "CHECKPOINT_BATCH_BYTES", 150)
    monkeypatch.setattr(state, "DELETE_ROWS", 3)
    monkeypatch.setattr(log, "TRUNCATE_PIECE_ROWS", 2)


@pytest.fixture
def without_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    write_no_blocks(monkeypatch)


@pytest.fixture(params=["rows", "blocks"])
def both_formats(request: pytest.FixtureRequest) -> None:
    if request.param == "rows":
        request.getfixturevalue("without_blocks")
