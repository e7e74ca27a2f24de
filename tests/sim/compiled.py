"""Prepares a process to simulate the compiled build, or the sources. It has to run before makoredis is imported."""

import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tools.server_command import ROOT

NAMES = ("thread_time", "process_time", "time", "time_ns", "sleep")
clocks: dict[str, Callable[..., Any]] = {name: getattr(time, name) for name in NAMES}
"""What each function of `time` calls after `use_compiled_build`."""


def use_sources() -> None:
    sys.path.insert(0, str(ROOT))


def use_compiled_build() -> None:
    """A compiled `_now: Final = time.time` keeps the function out of reach, so each clock gets an indirection."""
    sys.path.sort(key=lambda entry: Path(entry).resolve() == ROOT)  # the installed package comes first
    for name in NAMES:
        setattr(time, name, lambda *arguments, name=name: clocks[name](*arguments))
