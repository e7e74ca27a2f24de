"""A second process that ends a cut-over if the tool is killed in the middle of it (docs/adr/0220)."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from enum import IntEnum

from makoredis.client.progress import write_quietly


class Stage(IntEnum):
    """This is how far the tool may have come."""

    BEGUN = 0
    PAUSED = 1
    DEMOTED = 2
    COMMITTED = 3
    """The new master has every write, and may take more."""
    ENDED = 4


class Guard:
    """The process is a fork with a session of its own. It waits for the end of a pipe from the tool."""

    def __init__(self, end_cutover: Callable[[Stage], str]) -> None:
        """`end_cutover` runs in the fork, with the last stage, and returns what it did. Raises: OSError."""
        reading, self._pipe = os.pipe()
        self._pid = os.fork()
        if not self._pid:
            try:
                os.setsid()
                os.close(self._pipe)
                with open(reading, "rb") as pipe:
                    stage = Stage(max(pipe.read(), default=Stage.BEGUN))
                if stage is not Stage.ENDED:
                    write_quietly(sys.stderr, f"makoredis: killed during the cut-over; {end_cutover(stage)}\n")
            finally:
                os._exit(0)
        os.close(reading)

    def reach(self, stage: Stage) -> None:
        with suppress(BrokenPipeError):  # the cut-over does not need its guard
            os.write(self._pipe, bytes([stage]))

    def dismiss(self) -> None:
        self.reach(Stage.ENDED)
        os.close(self._pipe)
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)
