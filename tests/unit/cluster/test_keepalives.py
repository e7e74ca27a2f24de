"""The keepalive process, with this test's process as its node."""

import select
import socket
import sys
import time
from contextlib import closing, suppress
from threading import Thread

import pytest

from makoredis.base.ids import NodeId
from makoredis.cluster.net.keepalives import RESTART_SECONDS, Keepalives, take_keepalives
from makoredis.cluster.net.watcher import FIRST, LOCAL, NEXT, PERIODS_MAX, Watch, cpu_seconds_in

PEER = NodeId(2)


def test_only_cpu_time_without_a_tick_earns_a_keepalive_and_not_for_ever():
    watch = Watch(0.1)
    periods = [(True, 0.1), (False, 0.0001), (False, 0.1), (False, 0.01), (False, 0.0), (True, 0.1), (False, 0.1)]
    assert [watch.look(*each) for each in periods] == [b"", b"", FIRST, NEXT, b"", b"", FIRST]
    assert b"".join(watch.look(False, 0.1) for _ in range(2 * PERIODS_MAX)) == NEXT * (PERIODS_MAX - 1)


def test_what_follows_keepalives_stays_in_the_socket():
    here, there = socket.socketpair()
    with here, there:
        there.send(FIRST + NEXT + b"\x92" + NEXT)
        assert [take_keepalives(here), take_keepalives(here), here.recv(9)] == [FIRST + NEXT, b"", b"\x92" + NEXT]


@pytest.fixture
def watched():
    clock, lines = [0.0], []
    keepalives = Keepalives(0.1, lambda: clock[0], lambda level, text: lines.append(text))
    here, there = socket.socketpair()
    with here, there, closing(keepalives):
        keepalives.enable()
        keepalives.add(PEER, here)
        keepalives.tick()
        yield keepalives, here, there, clock, lines


def work_until_readable(sock):
    ends = time.monotonic() + 30
    while not select.select([sock], [], [], 0)[0]:
        assert time.monotonic() < ends
        sum(range(1_000_000))  # one call into C


@pytest.mark.parametrize("is_local", [True, False])
def test_a_keepalive_says_whether_the_command_is_on_one_shard(watched, is_local):
    keepalives, _, there, _, lines = watched
    keepalives.mark[0] = is_local
    work_until_readable(there)
    assert take_keepalives(there).endswith(LOCAL) == is_local and not lines


def test_a_peer_gets_keepalives_and_then_the_end_of_its_connection(watched):
    keepalives, here, there, _, lines = watched
    work_until_readable(there)
    assert take_keepalives(there).startswith(FIRST)
    here.close()
    keepalives.remove(PEER)
    there.settimeout(30)
    while take_keepalives(there):
        pass
    assert there.recv(1) == b"" and not lines


def test_a_process_that_has_ended_is_replaced(watched):
    keepalives, _, there, clock, lines = watched
    keepalives._process.kill()
    keepalives._process.wait()
    keepalives.tick()
    keepalives.tick()
    assert len(lines) == 1 and keepalives._process is None
    clock[0] += RESTART_SECONDS
    keepalives.tick()
    work_until_readable(there)
    assert take_keepalives(there).startswith(FIRST)


def test_a_program_that_embeds_python_is_not_started_again(monkeypatch):
    monkeypatch.setattr(sys, "executable", "/usr/bin/uwsgi")
    lines = []
    keepalives = Keepalives(0.1, time.monotonic, lambda level, text: lines.append(text))
    keepalives.enable()
    with socket.socket() as sock:
        keepalives.add(PEER, sock)
        keepalives.tick()
        keepalives.tick()
    assert keepalives._process is None and len(lines) == 1


def test_another_threads_work_earns_no_keepalive_for_a_blocked_loop(watched):
    _, _, there, _, _ = watched
    work_until_readable(there)  # the process has started
    time.sleep(0.2)
    take_keepalives(there)
    worker = Thread(target=sum, args=(range(30_000_000),))
    worker.start()
    worker.join()
    there.setblocking(False)
    with suppress(BlockingIOError):
        assert len(take_keepalives(there)) <= 1  # the start of the thread may complete a clock tick


@pytest.mark.parametrize(("flags", "expected"), [(0x400100, 1.5), (0x400104, None), (0x400700, None)])
def test_the_cpu_time_of_a_thread_that_exits_or_dumps_its_core_is_no_work(flags, expected):
    stat = b"7 (a) b) R 1 7 7 0 -1 %d 101 0 0 0 100 50 9 9 20 0 1 0" % flags
    assert cpu_seconds_in(stat) == expected
