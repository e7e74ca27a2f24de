"""Marks for the protocol's rare branches, after TigerBeetle's `marks.zig`.

A test that passes proves little if it never took the branch that it is about. So such a branch calls `rare_branch`
with a literal name. A scenario asserts that it gets there, and `make sim` lists the marks that no run has reached
(`tests/sim/marks.py`). A mark stands inside its branch, so other paths pay nothing; outside tests it records nothing.
"""

from typing import Final

recorders: Final[list[set[str]]] = []
"""Each collects the names of the marks that are reached. Only tests add one."""


def rare_branch(name: str) -> None:
    for recorder in recorders:
        recorder.add(name)
