"""Real processes lose no job at a clean stop, or to the clients of a hung node."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import cycle, islice

import pytest
import redis

from tests.cluster.processes import WAIT_SECONDS, Cluster, Commands, wait_for

PUSH = "for _ = 1, 5 do redis.call('LPUSH', KEYS[1], redis.call('INCR', KEYS[2])) end"


@contextmanager
def load(pushers, workers, taken):
    """Pushes and pops until the connections end, or the block does. Half of the workers wait in two shards."""
    is_over = False

    def push(client):
        with suppress(redis.ConnectionError), client:
            while not is_over:
                client.eval(PUSH, 2, "a", "{a}count")

    def work(client, keys):
        with suppress(redis.ConnectionError), client:
            while not is_over:
                taken.extend((client.brpop(keys, 1) or ())[1:])

    with ThreadPoolExecutor(len(pushers) + len(workers)) as pool:
        before = len(taken)
        tasks = [pool.submit(work, *each) for each in zip(workers, cycle((["a"], ["b", "a"])))]
        tasks += [pool.submit(push, each) for each in pushers]
        try:
            wait_for(lambda: len(taken) > before + 200, "jobs are done")
            yield
        finally:
            is_over = True
    for task in tasks:
        task.result()


def check(client, taken):
    count = int(wait_for(lambda: client.get("{a}count"), "the queue is served"))
    assert sorted(map(int, taken + client.lrange("a", 0, -1))) == list(range(1, count + 1))


@pytest.mark.long
@pytest.mark.parametrize("shards", [1, 3])
def test_nodes_stop_one_by_one_and_together(tmp_path, shards):
    with Cluster(tmp_path, shards=shards).start() as cluster:
        taken = []
        for stopped in [*([node] for node in cluster.nodes), cluster.nodes, cluster.nodes]:
            workers = [node.client() for node in islice(cycle(stopped), 30)]
            with load([node.client() for node in cluster.nodes], workers, taken), ThreadPoolExecutor() as pool:
                assert not any(pool.map(lambda node: node.stop(), stopped))
            cluster.start(*stopped)
            check(cluster[1].client(), taken)


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_one_command_line_stops(tmp_path, count):
    with Commands(tmp_path) as commands:
        server, taken = commands.new().start(*["--workers", str(count)] * (count > 1)).ready(), []
        ports = [server.port + 100 * number * (count > 1) for number in range(1, count + 1)]

        def signal_all():
            """This is what systemd does."""
            pids = {server.client(port=port).info("server")["process_id"] for port in ports}
            for pid in {*pids, server.process.pid}:
                os.kill(pid, signal.SIGTERM)

        for stop in (signal_all, *(server.client(port=port).shutdown for port in ports)):
            workers = [server.client() for _ in range(30)]
            with load([server.client() for _ in range(4)], workers, taken):
                stop()
                assert server.process.wait(WAIT_SECONDS) == 0
            check(server.start().ready().client(), taken)


@pytest.mark.long
@pytest.mark.parametrize("is_quiesced", [False, True])
def test_workers_leave_a_hung_node(tmp_path, is_quiesced):
    with Cluster(tmp_path, quiesce_ms=1000 * is_quiesced).start() as cluster, ThreadPoolExecutor(5) as pool:
        client, hung = cluster.leader().client(), cluster.followers()[0]
        subscriber = hung.client().pubsub()
        subscriber.subscribe("news")
        pops = [pool.submit(hung.client(socket_timeout=8).blpop, "q", 0) for _ in range(5)]
        time.sleep(6)
        assert client.pubsub_numsub("news") == [(b"news", 1)]
        hung.pause()
        assert all(isinstance(pop.exception(), redis.TimeoutError) for pop in pops)
        client.rpush("q", *range(5))
        wait_for(lambda: client.pubsub_numsub("news") == [(b"news", 0)], "the subscriber no longer counts", 6)
        hung.resume()
        wait_for(lambda: hung.info("clients")["blocked_clients"] == 0, "the workers are closed")
        assert client.llen("q") == 5


def test_all_nodes_stop_while_the_leader_runs_a_long_command(tmp_path):
    with Cluster(tmp_path).start() as cluster, ThreadPoolExecutor(4) as pool:
        leader, taken = cluster.leader(), []
        client = leader.client()
        client.zadd("z", {member: member for member in range(20_000)})
        count, seconds = 5, 0
        while seconds < 0.3:
            count, began = 2 * count, time.monotonic()
            client.zintercard(count, ["z"] * count)
            seconds = time.monotonic() - began
        count = int(1.8 * count / seconds)
        with load([leader.client()], [leader.client() for _ in range(10)], taken):
            long_command = pool.submit(client.zintercard, count, ["z"] * count)
            time.sleep(0.2)
            assert not any(pool.map(lambda node: node.stop(), cluster.nodes))
        assert long_command.result() == 20_000
        check(cluster.start()[1].client(), taken)
