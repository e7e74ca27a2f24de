"""Gives the accelerator of scripts to tests that run the sources, beside which it is never built."""

import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from functools import cache
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType

import pytest

from makoredis.commands.lua import engine
from makoredis.commands.lua.acceleration import link
from tools.server_command import ROOT

SOURCE = Path("makoredis/commands/lua/accelerator.pyx")
SUFFIX = sysconfig.get_config_var("EXT_SUFFIX")


@cache
def built_accelerator() -> ModuleType:
    """Returns the installed module if its source is current and CFLAGS is not set, and otherwise builds one."""
    installed = Path(sysconfig.get_path("platlib"), SOURCE)
    path = installed.with_suffix(SUFFIX)
    if not path.exists() or installed.read_bytes() != (ROOT / SOURCE).read_bytes() or "CFLAGS" in os.environ:
        path = _build()
    module = module_from_spec(spec := spec_from_file_location("accelerator", path))
    spec.loader.exec_module(module)
    assert link(module), "this lupa does not export Lua's API"
    return module


@cache
def _folder() -> tempfile.TemporaryDirectory:
    return tempfile.TemporaryDirectory(prefix="makoredis-accelerator-")


def _build() -> Path:
    if find_spec("Cython") is None:
        (pytest.fail if os.environ.get("MAKOREDIS_REQUIRE_COMPILED") else pytest.skip)("Cython is not installed")
    from setup import can_compile

    if not can_compile():
        pytest.skip("no C compiler or no Python.h")
    code = Path(_folder().name, "accelerator.c")
    subprocess.run([sys.executable, "-m", "cython", ROOT / SOURCE, "-o", code], check=True)
    command = shlex.split(f"{sysconfig.get_config_var('CC')} -shared -fPIC -O1 {os.environ.get('CFLAGS', '')}")
    subprocess.run([*command, f"-I{sysconfig.get_path('include')}", code, "-o", code.with_suffix(SUFFIX)], check=True)
    return code.with_suffix(SUFFIX)


@pytest.fixture(params=["plain", "accelerated"])
def both_ways(request, monkeypatch):
    """Runs a test twice: the engines that it creates in this process have the accelerator the second time."""
    accelerator = built_accelerator() if request.param == "accelerated" else None
    monkeypatch.setattr(engine, "_find_accelerator", lambda: accelerator)
