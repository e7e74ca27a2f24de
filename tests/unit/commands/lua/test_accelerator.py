"""The accelerator changes nothing that a script, a client or another thread can see."""

import gc
import os
import sys
import threading
from random import Random

import pytest
from lupa import lua51

from makoredis.base.errors import ClientError
from makoredis.commands import registry
from makoredis.commands.lua import acceleration, engine, interpreter
from makoredis.commands.lua.interpreter import Interpreter
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from resp.encode import encode
from resp.replies import Error
from tests.accelerator import built_accelerator
from tests.unit.commands.lua import generated_scripts
from tests.unit.commands.lua.test_interpreter import RecordingHost, run
from tools.server_command import ROOT


class Side:
    """A keyspace and an engine, with or without the accelerator."""

    def __init__(self, accelerator):
        registry.load()
        self.space = Keyspace()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(engine, "_find_accelerator", lambda: accelerator)
            self.engine = self.space.scripting = engine.ScriptEngine()

    def run(self, source, arguments, key_count, *, read_only=False):
        """Returns the reply or the error, and the effects."""
        access = Access(self.space, Random(0), now_ms=1)
        try:
            script = self.engine.scripts.evaluated(source)
            reply = self.engine.run_script(access, script, arguments, key_count, read_only=read_only)
        except ClientError as error:
            return type(error), error.text, repr(access.effects)
        return encode(reply, 3), repr(access.effects)


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 100))])
def test_generated_scripts_have_the_same_replies_errors_and_effects(seed):
    rng, plain, accelerated = Random(seed), Side(None), Side(built_accelerator())
    for _ in range(400):
        request, read_only = (generated_scripts.script(rng), *generated_scripts.arguments(rng)), rng.random() < 0.1
        assert accelerated.run(*request, read_only=read_only) == plain.run(*request, read_only=read_only), request


def test_the_scripts_that_are_compared_with_redis_have_the_same_replies():
    plain, accelerated = Side(None), Side(built_accelerator())
    for source in (ROOT / "tests/data/scripts.lua.txt").read_bytes().split(b"\n%%\n")[1:]:
        request = source, (b"k1", b"k2", b"a1"), 2
        assert accelerated.run(*request) == plain.run(*request), source


@pytest.mark.parametrize("callback", ["nest", "setmetatable({}, {__index = nest})"])
def test_callbacks_of_gsub_nest_as_deeply(callback):
    source = f"""
    local depth = 0
    local function nest() depth = depth + 1 string.gsub('a', 'a', {callback}) end
    pcall(nest) return depth
    """.encode()
    assert Side(built_accelerator()).run(source, (), 0) == Side(None).run(source, (), 0)


def test_ordinary_cases_do_not_fall_back(monkeypatch):
    for name in ("call", "call_kept", "keep"):
        monkeypatch.setattr(interpreter._Bridge, name, None)
    monkeypatch.setattr(interpreter.crossing, "incoming", None)
    source = b"redis.call('hset', KEYS[1], 'f', 1.5, 'g', 2) return {redis.call('hmget', KEYS[1], 'f', 'g'), 3}"
    assert Side(built_accelerator()).run(source, (b"h",), 1)[0] == encode([[b"1.5", b"2"], 3], 3)


@pytest.mark.parametrize("step", ["redis.call('x')", "redis.call('x') string.find('a', 'a') unpack(KEYS)"])
def test_the_hook_comes_after_as_few_commands_as_without_it(step):
    """Heartbeats, BUSY and SCRIPT KILL depend on the hook."""

    def commands_until_the_end(accelerator):
        host = RecordingHost(*[1] * 50_000)
        host.ticks_max = 2
        with pytest.raises(TimeoutError):
            run(Interpreter(accelerator=accelerator), f"while true do {step} end", host)
        return len(host.calls)

    assert commands_until_the_end(built_accelerator()) <= commands_until_the_end(None)


def test_other_threads_run_during_a_script(accelerator):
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
        assert run(Interpreter(accelerator=accelerator), source, Host()) == 1
    finally:
        sys.setswitchinterval(interval)
        thread.join()


def test_a_result_that_repeats_its_tables_can_be_interrupted(accelerator):
    host = RecordingHost()
    host.ticks_max = 3
    source = "local t = {} for i = 1, 7 do local u = {} for j = 1, 100 do u[j] = t end t = u end return t"
    with pytest.raises(TimeoutError):
        run(Interpreter(accelerator=accelerator), source, host)


def test_a_reply_that_lua_has_no_memory_for_is_an_error_and_is_released():
    """The error must not jump across the frame that holds the reply and the GIL."""
    small = Interpreter(memory_bytes_max=4 << 20, reserve_bytes=1 << 20, accelerator=built_accelerator())
    reply = b"x" * (8 << 20)
    references = sys.getrefcount(reply)
    assert run(small, "return {pcall(redis.call, 'x')}", RecordingHost(reply)) == [None, b"not enough memory"]
    failure = run(small, "return redis.call('x')", RecordingHost([reply]))
    assert isinstance(failure, Error) and b"not enough memory" in failure.text
    assert sys.getrefcount(reply) == references
    assert run(small, "return redis.call('x')", RecordingHost(5)) == 5


@pytest.mark.parametrize("calls", [10_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_calls_leak_nothing(calls):
    source = b"""
    redis.call('hset', KEYS[1], 'f', ARGV[1], 'g', 1.5, 'h', 12345) redis.call('set', 's', 1) redis.call('type', 's')
    redis.pcall('incr', KEYS[1]) pcall(redis.call, 'hget', KEYS[1], {}) pcall(redis.call, 'nothing')
    redis.call('get', 'missing') redis.call('hlen', KEYS[1])
    return {redis.call('hgetall', KEYS[1]), redis.call('hget', KEYS[1], 'f'), 1e6, ARGV[1] % 2 == 0 or 'odd'}
    """
    side = Side(built_accelerator())

    def usage_after(runs):
        for number in range(runs):
            side.run(source, (b"h", b"%d" % number), 1)
        gc.collect()
        return sys.getallocatedblocks(), side.engine.interpreter.memory_bytes()

    objects_before, lua_bytes_before = usage_after(500)
    objects, lua_bytes = usage_after(calls // 10)
    assert objects - objects_before < 300  # the short test has 1,000 runs
    assert lua_bytes - lua_bytes_before < 10_000


def test_a_lupa_without_the_symbols_leaves_scripts_plain(monkeypatch):
    monkeypatch.setitem(sys.modules, "makoredis.commands.lua.accelerator", built_accelerator())
    find = acceleration.installed_accelerator.__wrapped__
    assert find() is built_accelerator()
    for library in ("libm.so.6", os.devnull):
        monkeypatch.setattr(lua51, "__file__", library)
        assert find() is None


def test_the_accelerator_stays_small():
    assert (ROOT / "makoredis/commands/lua/accelerator.pyx").read_text().count("\n") <= 400
