"""INFO does no work per client; a job does it."""

import re

from makoredis.server.info import census, sections
from makoredis.server.info.sections import info_text
from makoredis.server.memory.meter import anonymous_bytes
from tests.unit.server.clients import Client


def field(server, name, *names):
    text = info_text(server, list(names), next(iter(server.by_id.values())))
    return int(re.search(rf"^{name}:(\d+)", text, re.MULTILINE)[1])


def run_jobs(server):
    server.node.jobs.wake_all()
    while server.node.jobs.ready:
        server.node.jobs.run_slice()


def test_info_visits_no_client_when_there_are_many(server, monkeypatch):
    clients = [Client(server) for _ in range(census.AT_ONCE_MAX + 1)]
    run_jobs(server)
    monkeypatch.setattr(census, "session_bytes", None)
    monkeypatch.setattr(census, "held_bytes", None)
    assert field(server, "connected_clients") == len(clients)
    assert field(server, "mem_clients_normal") == field(server, "mem_account_clients") >= 4096 * len(clients)


def test_used_memory_follows_the_data_between_readings(server, monkeypatch):
    client = Client(server)
    monkeypatch.setattr(census, "PAUSE_SECONDS_MIN", 1000.0)
    before = field(server, "used_memory")
    client.say("SETRANGE key 5000000 x")
    assert field(server, "used_memory") > before + 5_000_000


def test_the_accounts_add_up(server, monkeypatch):
    resident = anonymous_bytes() + (2 << 30)  # what earlier tests have left counts as the interpreter's
    monkeypatch.setattr(sections, "resident_and_mapped_bytes", lambda: (resident + 5, 5))
    info = Client(server).say("INFO memory")
    sizes = {name: int(size) for name, size in re.findall(rb"mem_(account_\w+|unaccounted):(\d+)", info)}
    assert sum(sizes.values()) == resident
    used = resident - sizes[b"account_interpreter"] - sizes[b"unaccounted"]
    assert b"used_memory:%d\r" % used in info


def test_a_reading_is_repeated_only_while_it_is_wanted():
    now, results = [0.0], iter(range(10))
    reading = census.Reading(lambda: next(results), lambda: now[0])
    reading.keep_current()
    assert reading.get() == 0
    now[0] = 10
    assert reading.get() == 0
    reading.keep_current()
    assert reading.get() == 1
    now[0] += census.WANTED_SECONDS + 1
    reading.keep_current()
    assert reading.get() == 2


def test_the_scripts_memory_follows_a_load_and_a_flush(server):
    client = Client(server)
    before = field(server, "used_memory_lua", "memory")
    client.ask([b"SCRIPT", b"LOAD", b"return '%b'" % (b"x" * 100_000)])
    assert field(server, "used_memory_lua", "memory") > before + 90_000
    client.say("SCRIPT FLUSH")
    assert field(server, "used_memory_lua", "memory") < before + 10_000


def test_a_percent_sign_in_an_error_code_is_shown(server):
    client = Client(server)
    client.ask([b"EVAL", b"return {err='A%s%d failed'}", b"0"])
    assert b"errorstat_A%s%d:count=1" in client.say("INFO errorstats")
