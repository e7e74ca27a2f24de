"""Every `*.txt` beside this file is a story that must happen exactly as told; ACCEPT_GOLDEN=1 rewrites what changed."""

from pathlib import Path

import pytest

from tests.golden.order import rounds, shards
from tests.golden.stories import check_story

STORIES = sorted(Path(__file__).parent.glob("*.txt"))


@pytest.mark.parametrize("path", STORIES, ids=lambda path: path.stem)
def test_story(path: Path) -> None:
    check_story(path, rounds.Story() if path.stem.startswith("rounds") else shards.Story())


def test_there_are_stories() -> None:
    assert len(STORIES) >= 10
