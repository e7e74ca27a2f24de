"""Five slowdowns. Each time, the commands and the table of docs/troubleshooting.md lead to the right cause."""

import os
import re
import shutil
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.cluster.processes import ROOT, Cluster, wait_for
from tests.http_client import Http
from tools.ports import free_ports

PAGE = (ROOT / "docs/troubleshooting.md").read_text("utf-8").partition("\n## Replies are slow")[2]
PREPARE, ASK = (block.split("\n") for block in re.findall(r"```\n(.*?)\n```", PAGE, re.DOTALL))
WITH_SHARDS = (ROOT / "docs/shards.md").read_text("utf-8").partition("\n## Replies are slow")[2].partition("\n## ")[0]
LINES = (PAGE + WITH_SHARDS).splitlines()
ROWS = [[cell.strip() for cell in line.split("|")[1:-1]] for line in LINES if line.startswith("| `")]
SPIKES_MIN = 3


def row_of(event):
    """Returns the cause and the confirmation that the page gives for an event."""
    for events, cause, confirmation, _ in ROWS:
        if any(re.fullmatch(re.sub("[A-Z]+", ".+", name), event) for name in re.findall("`(.*?)`", events)):
            return cause, confirmation.strip("`")
    raise AssertionError(f"the page lacks the event {event}")


@contextmanager
def repeated(work):
    stop = threading.Event()

    def run():
        while not stop.wait(0.02):
            work()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def diagnose(node, work, cause):
    """Follows the page while a client works. Returns the first finding, and how the page confirms it.

    Other tests may really starve the node, so `cpu` is passed over unless it is the cause.
    """
    client, reports = node.client(), []

    def first_finding():
        time.sleep(0.3)
        reports.append(client.execute_command(*ASK[0].split()).decode())
        findings = re.finditer(r"([\w-]+): (\d+) latency spikes.*(\n  .*)*", reports[-1])
        found = next((each for each in findings if each[1] != "cpu" or cause == row_of("cpu")[0]), None)
        return found and int(found[2]) >= SPIKES_MIN and row_of(found[1])[0] == cause and found

    for line in PREPARE:
        client.execute_command(*line.split())
    with repeated(work):
        try:
            found = wait_for(first_finding, cause, 30)
        except AssertionError as error:
            error.add_note(reports[-1])
            raise
    assert found[1].encode() in [event[0] for event in client.execute_command("LATENCY", "LATEST")]
    return found[0], row_of(found[1])[1]


def metric(node, name, /, **labels):
    text = Http(node.settings["http_port"])("GET", "/metrics").body.decode()
    samples = [sample for family in text_string_to_metric_families(text) for sample in family.samples]
    return next(each.value for each in samples if each.name == name and labels.items() <= each.labels.items())


def slow_count(node, name, /, **labels):
    """Returns how many of a histogram's samples took more than a quarter of a second."""
    return metric(node, f"{name}_count", **labels) - metric(node, f"{name}_bucket", le="0.268435", **labels)


def confirm(node, work, name, /, **labels):
    """Waits for slow samples in a histogram. LATENCY has a lower threshold, so it may have counted others."""
    with repeated(work):
        wait_for(lambda: slow_count(node, name, **labels) >= SPIKES_MIN, f"{name} has slow samples", 30)


def with_http(cluster):
    cluster[1].settings["http_port"] = free_ports(1)[0]
    cluster.write_config()
    return cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("troubleshooting")
    with with_http(Cluster(folder, shards=2, proxied=True, disk_ballast_bytes=0)).start() as started:
        yield started


@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
def test_a_slow_disk(tmp_path):
    library, flag = tmp_path / "slow_sync.so", tmp_path / "slow"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_sync.c")], check=True)
    with with_http(Cluster(tmp_path, 1, disk_ballast_bytes=0)) as alone, alone[1].log_path.open("w") as log:
        node = alone[1]
        words = [sys.executable, "-m", "makoredis", "--config", node.config, "--node", node.name]
        environment = os.environ | {"LD_PRELOAD": str(library), "SLOW_SYNC_FLAG": str(flag)}
        node.process = subprocess.Popen(words, cwd=ROOT, env=environment, stdout=log, stderr=log)
        client = node.client()
        wait_for(lambda: client.set("key", 0), "the node takes writes")
        flag.touch()
        work = partial(client.incr, "key")
        confirm(node, work, diagnose(node, work, "a slow disk")[1])


def test_a_big_key(cluster):
    node = cluster[1]
    client = node.client()
    for part in range(10):
        client.sadd("big", *(f"{part}:{number}" for number in range(10_000)))
    finding, command = diagnose(node, lambda: client.sort_ro("big", 0, 1, alpha=True), "a big key")
    assert re.search(r"ago: SORT", finding)
    assert client.execute_command(*command.split())[0][3][1] == b"big"
    client.unlink("big")


def test_a_hot_key_across_shards(cluster):
    """Both shards have one, and the clients share no group commit."""
    node = cluster[1]
    request = b"CLIENT NO-TOUCH ON\r\nMULTI\r\nINCR {a}hot\r\nINCR {b}hot\r\nEXEC\r\n"
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_connection((node.host, node.port), 60)) for _ in range(200)]
        files = [stack.enter_context(each.makefile("rb")) for each in sockets]

        def transact():
            for each in sockets:
                each.sendall(request)
            for file in files:
                lines = [file.readline() for _ in range(5)]
                if lines[-1] == b"*2\r\n":
                    file.readline(), file.readline()

        finding, _ = diagnose(node, transact, "a hot key across shards")
    assert re.search(r"key '\{[ab]\}hot'", finding)


def test_a_slow_peer(cluster):
    node = cluster[1]
    work = partial(node.client().mset, {"a": 1, "b": 1})
    cluster.slow_down(cluster[3], 0.3)
    try:
        finding, name = diagnose(node, work, "a slow peer")
        confirm(node, work, name, node="3")
    finally:
        cluster.heal()
    assert finding.startswith("peer-3: ")


@pytest.mark.skipif(not os.path.exists("/proc/self/schedstat"), reason="the kernel does not count waits for a CPU")
def test_a_starved_cpu(tmp_path):
    with with_http(Cluster(tmp_path, 1, disk_ballast_bytes=0)).start() as alone:
        node, core = alone[1], {min(os.sched_getaffinity(0))}
        client, before = node.client(), metric(node, "makoredis_cpu_wait_seconds_total")
        rival = subprocess.Popen([sys.executable, "-c", "while True: pass"])
        try:
            for pid in (rival.pid, node.process.pid):
                os.sched_setaffinity(pid, core)
            os.setpriority(os.PRIO_PROCESS, node.process.pid, os.getpriority(os.PRIO_PROCESS, 0) + 15)
            _, name = diagnose(node, lambda: client.mset(dict.fromkeys(range(200), 1)), "a starved CPU")
        finally:
            rival.kill()
            rival.wait()
        assert metric(node, name) > before + 0.1
