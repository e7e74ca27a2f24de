"""Every `*.txt` beside this file is a story that must happen exactly as told; ACCEPT_GOLDEN=1 rewrites what changed."""

from pathlib import Path

import pytest

from makoredis.server.request import homes
from tests.golden.order import loans, rounds, shards
from tests.golden.stories import check_story

STORIES = sorted(Path(__file__).parent.glob("*.txt"))


@pytest.mark.parametrize("path", STORIES, ids=lambda path: path.stem)
def test_story(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(homes, "RIVAL_SHARE_MAX", 2.0)  # the loans repeat their few keys
    check_story(path, {"rounds": rounds, "loans": loans}.get(path.stem.partition("_")[0], shards).Story())


def test_there_are_stories() -> None:
    assert len(STORIES) >= 10
