"""What a script can make Lua or the library do in one step takes little time, or can be interrupted."""

import sys
import threading
import time
from collections.abc import Sequence

import pytest

from makoredis.commands.lua.interpreter import Interpreter
from resp.replies import Reply
from tests.unit.commands.lua.test_interpreter import RecordingHost

SECONDS_MAX = 5.0
"""Of processor time. All take a fraction of a second, or minutes if something is wrong."""


@pytest.fixture(scope="module")
def interpreter() -> Interpreter:
    return Interpreter()


def run(interpreter: Interpreter, source: str, host: RecordingHost) -> Reply:
    start = time.process_time()
    try:
        return interpreter.run_script(interpreter.compile_script(source.encode()), b"sha", (), 0, host)
    finally:
        assert time.process_time() - start < SECONDS_MAX


@pytest.mark.sample(5)
@pytest.mark.parametrize(
    "source, reply",
    [
        ("return #string.rep('', 2147483647)", 0),
        ("return #redis.error_reply('x' .. ('\\n'):rep(1e6) .. 'y').err", 1_000_006),
        ("return loadstring(('do return f() end '):rep(1e5)) and 1", 1),
        ("return loadstring('local f, g ' .. ('do return f(g()) end '):rep(1e5)) and 1", 1),
        ("return loadstring('local f, g return function() ' .. ('do return f() end '):rep(1e5) .. 'end') and 1", 1),
    ],
    ids=["rep", "error_reply", "tail calls", "of locals", "of upvalues"],
)
def test_takes_little_time(interpreter: Interpreter, source: str, reply: Reply) -> None:
    assert run(interpreter, source, RecordingHost()) == reply


@pytest.mark.parametrize("source", ["table.insert({1, 2, 3}, -2147483648, 1)"], ids=["insert"])
def test_can_be_interrupted(interpreter: Interpreter, source: str) -> None:
    host = RecordingHost()
    host.ticks_max = 2
    with pytest.raises(TimeoutError):
        run(interpreter, source, host)


def test_long_steps_are_interrupted_sooner(interpreter: Interpreter) -> None:
    """Taking the first of half a million elements takes as long as many thousands of other instructions."""

    class Filled(RecordingHost):
        def call(self, argv: Sequence[bytes], protocol: int) -> Reply:
            self.ticks, self.ticks_max = 0, 1
            return 1

    shift = "while true do table.insert(t, 1, table.remove(t, 1)) end"
    with pytest.raises(TimeoutError):
        run(interpreter, f"local t = {{}} for i = 1, 5e5 do t[i] = i end redis.call('x') {shift}", Filled())


def test_no_pattern_takes_more_stack_than_there_is(interpreter: Interpreter) -> None:
    """C's matcher would end the process; and asked again at the next leader, that one's too."""
    source = "return pcall(string.find, ('a'):rep(2e5), ('a?'):rep(2e5)) and 1 or 0"
    assert run(interpreter, source, RecordingHost()) == 0
    assert run(interpreter, "return (('a'):rep(9999):find(('a?'):rep(9999)))", RecordingHost()) == 1


def test_other_threads_run_during_a_script(interpreter):
    """With this interval a thread gets the GIL only when it is released."""
    has_begun, has_run = threading.Event(), threading.Event()

    class Host(RecordingHost):
        def call(self, argv, protocol):
            has_begun.set()
            return int(has_run.is_set())

    thread = threading.Thread(target=lambda: has_begun.wait() and has_run.set())
    thread.start()
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1000)
    try:
        source = "for i = 1, 1e6 do if redis.call('x') == 1 then return 1 end end"
        assert run(interpreter, source, Host()) == 1
    finally:
        sys.setswitchinterval(interval)
        thread.join()


def test_a_result_that_repeats_its_tables_can_be_interrupted(interpreter):
    host = RecordingHost()
    host.ticks_max = 3
    source = "local t = {} for i = 1, 7 do local u = {} for j = 1, 100 do u[j] = t end t = u end return t"
    with pytest.raises(TimeoutError):
        run(interpreter, source, host)
