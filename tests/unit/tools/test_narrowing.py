"""The search for narrowed types that a call may make untrue."""

from pathlib import Path

from tools.narrowing import Analysis

SAMPLE = """
from collections.abc import Callable


class Session:
    def __init__(self, on_end: Callable[[], None]) -> None:
        self.reason: str | None = None
        self.is_open = True
        self.on_end = on_end

    def close(self) -> None:
        self.reason = "closed"
        self.is_open = False

    def check(self) -> None:
        self.close()

    def look(self) -> None:
        print(self.reason)


def new() -> Session:
    session = Session(lambda: session.close())
    return session


def indirectly(session: Session) -> object:
    if session.reason is not None:
        return None
    session.check()
    return session.reason  # endangered


def in_the_next_round(session: Session) -> None:
    if session.reason is None:
        for _ in range(2):
            print(session.reason)  # endangered
            session.on_end()


def unreachable(session: Session) -> None:
    if session.is_open:
        session.close()
        if not session.is_open:  # endangered
            print("closed")


def harmless(session: Session) -> object:
    if session.reason is None:
        session.look()
        return session.reason
    session.close()
    return session.reason
"""


def test_endangered_reads_are_found_and_no_others(tmp_path: Path) -> None:
    path = tmp_path / "sample.py"
    path.write_text(SAMPLE)
    found = [int(line.split(":")[1]) for line in Analysis([path]).hazards(path)]
    assert found == [number for number, line in enumerate(SAMPLE.splitlines(), 1) if "# endangered" in line]
