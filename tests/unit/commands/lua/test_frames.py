"""A script's own tail calls take no stack, library errors name their line, and error handlers can be interrupted."""

import pytest

from makoredis.commands.lua.interpreter import Interpreter
from tests.unit.commands.lua.test_interpreter import RecordingHost
from tests.unit.commands.lua.test_interrupts import run


@pytest.mark.parametrize(
    "source",
    [
        "local M = {} function M.find(n) STOP return M.find(n - 1) end return M.find(3e4)",
        "local M = setmetatable({}, {}) function M:match(n) STOP return self:match(n - 1) end return M:match(3e4)",
        "local M M = {size = function(n) STOP local f = M.size return f(n - 1) end} return M.size(3e4)",
        "local M, name = {}, 'call' M[name] = function(n) STOP return M.call(n - 1) end return M.call(3e4)",
        "local M = {} function M.f(n) STOP local f = rawget(M, 'f') return f(n - 1) end return M.f(3e4)",
        "local f = assert(function(f, n) STOP return f(f, n - 1) end) return f(f, 3e4)",
        "local function f(n) STOP return (f or tostring)(n - 1) end return f(3e4)",
        "local function f(g, n) STOP g = g or tostring return g(g, n - 1) end return f(f, 3e4)",
    ],
)
def test_own_tail_calls_take_no_stack(source: str) -> None:
    assert run(Interpreter(), source.replace("STOP", "if n == 0 then return 1 end"), RecordingHost()) == 1


@pytest.mark.parametrize(
    "source",
    [
        "local M = {decode = 1} \n return cjson.decode()",
        "local json, M = cjson, {} function M.decode() \n return json.decode() end return M.decode()",
        "local decode = cjson.decode if decode == 1 then end local function f() \n return decode() end return f()",
        "\n return cjson.decode(KEYS[1] or {})",
        "\n return cjson.new().decode()",
        "\n return ('a'):find()",
    ],
)
def test_a_library_error_names_its_line(source: str) -> None:
    assert run(Interpreter(), source, RecordingHost()).text.endswith(b"on @user_script:2.")


def test_no_handler_runs_for_a_lack_of_memory() -> None:
    """The hook raises this error, so nothing could interrupt the handler."""
    fill = "function() local t = {} while true do t[#t + 1] = {} end end"
    source = f"return select(2, xpcall({fill}, function() return 'handled' end))"
    assert run(Interpreter(2 << 20), source, RecordingHost()) == b"not enough memory"
