"""A run leaves nothing behind for the next one, and patching compiled code does not change its meaning."""

from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.lua.engine import engine_of
from makoredis.commands.lua.interpreter import Interpreter
from makoredis.commands.registry import load
from makoredis.commands.scripting import eval_
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from tests.unit.commands.lua.test_interpreter import RecordingHost


def run(interpreter: Interpreter, source: str, *arguments: bytes):
    return interpreter.run_script(interpreter.compile_script(source.encode()), b"sha", arguments, 0, RecordingHost())


def register(interpreter: Interpreter):
    """Returns a call of a function that uses a global and has its memory checked."""
    declared = []
    source = b"redis.register_function('f', function() return bit.bor(1, 2) end)"
    interpreter.load_library(source, declared.append, RecordingHost())
    return lambda: interpreter.run_function(declared[0].handle, b"f", (), 0, RecordingHost())


def test_functions_work_after_another_library_has_timed_out() -> None:
    interpreter, host = Interpreter(), RecordingHost()
    call = register(interpreter)
    host.ticks_max = 1
    with pytest.raises(TimeoutError):
        interpreter.load_library(b"while true do end", [].append, host)
    assert call() == 3


def test_the_arguments_of_a_script_take_no_memory_from_later_functions() -> None:
    interpreter = Interpreter(2 << 20)
    call = register(interpreter)
    assert run(interpreter, "return 1", bytes(3 << 20)) == 1
    assert call() == 3


@pytest.mark.parametrize(
    "source",
    [
        "type(1) local function f(n) if n == 0 then return 1 end return f(n - 1) end return f(5e4)",
        "do local f f = function(n) if n > 0 then return f(n - 1) end end f(5e4) end return tonumber(1)",
        "type(KEYS) local f, g function f(n) return g(n) end "
        "function g(n) if n == 0 then return 1 end return f(n - 1) end return f(5e4)",
    ],
)
def test_tail_recursion_in_a_reused_register(source: str) -> None:
    assert run(Interpreter(), source) == 1


def test_a_long_table_constructor_keeps_all_items() -> None:
    source = "local count = 0 for _ in pairs {" + "KEYS, " * 40_000 + "} do count = count + 1 end return count"
    assert run(Interpreter(), source) == 40_000


@pytest.mark.parametrize("size", range(1, 9))
def test_struct_reads_signed_integers_of_every_size(size: int) -> None:
    interpreter = Interpreter()
    for number in (-3, 3, -(2 ** (8 * size - 1)), 2 ** (8 * size - 2)):
        packed = number.to_bytes(size, "little", signed=True)
        assert run(interpreter, f"return (struct.unpack('i{size}', ARGV[1]))", packed) == number


def test_a_subcommand_is_reached_only_through_the_present_name_of_its_command() -> None:
    load()
    access = Access(Keyspace(), Random(1))
    engine_of(access).rename({"OBJECT": "OTHER"})
    script = b"return redis.call(unpack(ARGV))"
    assert eval_(access, script, b"0", b"other", b"encoding", b"key") is None
    for name in (b"OBJECT", b"OBJECT|ENCODING"):
        with pytest.raises(ClientError, match="Unknown Redis command"):
            eval_(access, script, b"0", name, b"encoding", b"key")


def test_a_size_that_is_not_a_number_gives_the_script_no_python_exception() -> None:
    source = "return {select(2, pcall(struct.unpack, '!4dc0i', struct.pack('d', 0 / 0) .. 'aaaaaaaa'))}"
    assert b"data string too short" in b"".join(run(Interpreter(), source))


def test_a_library_that_this_node_cannot_load_costs_only_its_own_functions() -> None:
    handlers = {name: command.handler for name, command in load().items()}
    access = Access(Keyspace(), Random(1))
    source = b"#!lua name=%b\n%b redis.register_function('%b', function() return 1 end)"
    guard = b"if redis.REDIS_VERSION_NUM < 0x080000 then refuse() end"
    access.space.libraries[b"newer"] = source % (b"newer", guard, b"f")
    access.space.libraries[b"other"] = source % (b"other", b"", b"g")
    assert handlers["FCALL"](access, b"g", b"0") == 1
    with pytest.raises(ClientError, match=r"Function not found.*'newer'.*refuse"):
        handlers["FCALL"](access, b"f", b"0")
    listed = [dict(each.pairs) for each in handlers["FUNCTION|LIST"](access, b"WITHCODE")]
    assert [(len(each[b"functions"]), guard in each[b"library_code"]) for each in listed] == [(0, True), (1, False)]
    handlers["FUNCTION|LOAD"](access, b"REPLACE", source % (b"newer", b"", b"f"))
    assert handlers["FCALL"](access, b"f", b"0") == 1
    with pytest.raises(ClientError, match=r"Function not found$"):
        handlers["FCALL"](access, b"h", b"0")
