"""Finds the marks of rare branches in the source (`makoredis/base/marks.py`), and records which are reached."""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from makoredis.base.marks import recorders

ROOT = Path(__file__).resolve().parents[2]
MARK = re.compile(r'\brare_branch\("([^"]+)"\)')
MARKS_FILE = "MARKS_FILE"
"""If this variable of the environment names a file, each recording adds its marks there, one on a line."""


def find_marks() -> Iterator[tuple[str, str]]:
    """Each mark's name, and its file and line."""
    for path in sorted((ROOT / "makoredis").rglob("*.py")):
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            for name in MARK.findall(line):
                yield name, f"{path.relative_to(ROOT)}:{number}"


@cache
def all_marks() -> dict[str, str]:
    return dict(find_marks())


@contextmanager
def recording() -> Iterator[set[str]]:
    """Yields a set that collects the names of the marks that are reached."""
    recorders.append(set())
    try:
        yield recorders[-1]
    finally:
        reached = recorders.pop()
        if path := os.environ.get(MARKS_FILE):
            with Path(path).open("a") as file:
                file.write("".join(f"{name}\n" for name in reached))


@contextmanager
def reaches(*names: str) -> Iterator[None]:
    """Asserts that the block reaches each of these marks. It also works as a decorator."""
    unknown = set(names) - all_marks().keys()
    assert not unknown, f"no such marks: {unknown}"
    with recording() as reached:
        yield
    assert reached >= set(names), f"not reached: {set(names) - reached}"
