"""A leader whose machine was suspended does not answer from a lease that expired meanwhile."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.processes import ROOT, Cluster, Node, wait_for

SUSPENDABLE = """
import os, signal, sys, time

real, read, lost = time.monotonic, time.clock_gettime, 0.0

def suspend(number, frame):
    global lost
    before = real()
    os.kill(os.getpid(), signal.SIGSTOP)
    lost += real() - before

time.monotonic = time.perf_counter = lambda: real() - lost
time.clock_gettime = lambda clock: read(clock) - lost * (clock == time.CLOCK_MONOTONIC)
signal.signal(signal.SIGUSR2, suspend)

from makoredis import command_line

sys.exit(command_line.main(sys.argv[1:]))
"""
"""A node that SIGUSR2 stops as a suspend does: CLOCK_MONOTONIC does not count the time until SIGCONT."""


def start_suspendable(node: Node) -> None:
    words = [sys.executable, "-c", SUSPENDABLE, "--config", str(node.config), "--node", node.name]
    with node.log_path.open("ab") as log:
        node.process = subprocess.Popen(words, cwd=ROOT, stdout=log, stderr=log)


def is_stopped(node: Node) -> bool:
    return Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


def leads_the_keys(node: Node, shards: int) -> bool:
    if shards > 1:
        return node.info("mako")["shards_led"] == shards
    return node.info("replication")["role"] == "master"


@pytest.mark.parametrize("shards", [1, 3])
def test_a_resumed_leader_answers_no_stale_read(tmp_path: Path, shards: int) -> None:
    settings = {"shards": shards, "prefer_spread_leaders": False}
    with Cluster(tmp_path, proxied=True, **settings) as cluster:
        old, other = cluster[1], cluster[2]
        start_suspendable(old)
        cluster.start(other, cluster[3])
        if shards == 1 and cluster.leader() is not old:
            wait_for(lambda: other.client().execute_command("MAKO", "TRANSFER", old.id), "node 1 is asked to lead")
        wait_for(lambda: leads_the_keys(old, shards), "node 1 leads")
        with old.client(single_connection_client=True) as reader, other.client() as writer:
            reader.set("key", "old")
            assert reader.get("key") == b"old"
            old.process.send_signal(signal.SIGUSR2)
            wait_for(lambda: is_stopped(old), "node 1 is suspended")
            cluster.cut(old)
            wait_for(lambda: writer.set("key", "new"), "another leader takes a write")
            reader.connection.send_command("GET", "key")
            old.resume()
            wait_for(lambda: not leads_the_keys(old, shards), "node 1 steps down")
            cluster.heal()
            assert reader.connection.read_response() == b"new"
