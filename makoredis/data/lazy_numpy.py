"""numpy for modules that every server loads. Its import takes a fifth of a second and 17 MB, so it waits for a use."""

from functools import cache
from importlib import import_module
from typing import Any


@cache
def numpy() -> Any:
    return import_module("numpy")
