"""Finds the accelerator, the optional extension module that `accelerator.pyx` is built into (docs/adr/0153)."""

from functools import cache
from importlib import import_module
from types import ModuleType

from lupa import lua51

ENTRY_POINT = b"make_closure"


@cache
def installed_accelerator() -> ModuleType | None:
    """Returns the accelerator, or None if it was not built or this lupa cannot use it."""
    try:
        module = import_module("makoredis.commands.lua.accelerator")
    except ImportError:
        return None
    return module if link(module) else None


def link(module: ModuleType) -> bool:
    """Connects the accelerator to lupa's Lua. Returns whether that exports its API and can load C libraries."""
    if not module.link(path_of(lua51)):
        return False
    is_loadable = lua51.LuaRuntime(encoding=None).eval(b"function(...) return package.loadlib(...) ~= nil end")
    return bool(is_loadable(path_of(module), ENTRY_POINT))


def path_of(module: ModuleType) -> bytes:
    """Returns the file name of an extension module for `dlopen`."""
    return (module.__file__ or "").encode(errors="surrogateescape")
