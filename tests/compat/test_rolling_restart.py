"""A rolling restart by the manual's steps, under client libraries with their default settings.

Each client increments a counter of its own. So a request that ran twice, or ran without a reply, shows as a gap.
"""

import json
import os
import re
import shutil
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from makoredis.admin.ctl.makoctl import main as makoctl
from tests.cluster.processes import Cluster, wait_for
from tests.compat.client_programs import Background, node_packages, write
from tools.ports import free_ports

pytestmark = pytest.mark.long

WAIT_MS_MAX = 250
HAPROXY = Path(__file__).parents[2] / "conf/deploy/haproxy.cfg"
REDIS_PY = """
    import json, os, sys, time
    import redis

    kind, key, proxy, *ports = sys.argv[1:]
    nodes = [("127.0.0.1", int(port)) for port in ports]
    if kind == "sentinel":
        client = redis.Sentinel(nodes).master_for("makoredis")
    elif kind == "cluster":
        client = redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes])
    else:
        client = redis.Redis("127.0.0.1", int(proxy))
    client.ping()
    replies, errors, longest = [], [], 0
    while not os.path.exists("../end"):
        began = time.monotonic()
        try:
            replies.append(client.incr(key))
        except redis.RedisError as error:
            errors.append(repr(error))
        longest = max(longest, time.monotonic() - began)
        time.sleep(0.02)
    print(json.dumps({"replies": replies, "errors": errors, "longest_ms": round(1000 * longest)}))
"""
IOREDIS = """
    const fs = require("node:fs");
    const Redis = require("ioredis");
    const [kind, key, proxy, ...ports] = process.argv.slice(2);
    const nodes = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
    const client =
      kind === "sentinel" ? new Redis({ sentinels: nodes, name: "makoredis" })
      : kind === "cluster" ? new Redis.Cluster(nodes)
      : new Redis(Number(proxy), "127.0.0.1");
    const result = { replies: [], errors: [], longest_ms: 0 };

    async function increment() {
      const began = performance.now();
      await client.incr(key).then((reply) => result.replies.push(reply), (error) => result.errors.push(`${error}`));
      result.longest_ms = Math.max(result.longest_ms, Math.round(performance.now() - began));
    }

    async function main() {
      await client.ping();
      const requests = [];
      while (!fs.existsSync("../end")) {
        requests.push(increment()); // it does not wait, so several may be in flight
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
      await Promise.all(requests);
      process.stdout.write(JSON.stringify(result) + "\\n", () => process.exit(0));
    }

    main();
"""


def haproxy(folder, cluster, port):
    """Runs the example with this cluster's addresses."""
    text = HAPROXY.read_text().replace("127.0.0.1:6379", f"127.0.0.1:{port}")
    for node in cluster.nodes:
        place = f"127.0.0.1:{node.port} port {node.settings['http_port']}"
        text = text.replace(f"10.0.0.{node.id}:6380 port 9380", place)
    assert "10.0.0." not in text
    (folder / "haproxy.cfg").write_text(text)
    return Background(["haproxy", "-f", "haproxy.cfg"], folder, dict(os.environ))


def start_clients(stack, folder, ports):
    clients = {}
    for library, program in (("redis-py", [sys.executable, "../client.py"]), ("ioredis", ["node", "../client.js"])):
        for kind in ("sentinel", "cluster", "haproxy"):
            name = f"{library}-{kind}"
            (folder / name).mkdir()
            words = [*program, kind, name, *map(str, ports)]
            clients[name] = stack.enter_context(Background(words, folder / name, dict(os.environ)))
    return clients


def restart(cluster, node):
    assert node.stop() == 0
    cluster.start(node)
    wait_for(lambda: makoctl(["-p", str(node.port), "health"]) == 0, "the cluster is healthy")
    time.sleep(1)


def result_of(client):
    return json.loads(wait_for(lambda: re.search(r'^\{"replies.*\}$', client.output(), re.MULTILINE), "it ends")[0])


@pytest.mark.skipif(shutil.which("haproxy") is None, reason="haproxy is not installed")
def test_no_client_notices_a_rolling_restart(tmp_path):
    node_packages(tmp_path, "ioredis@5")
    write(tmp_path, "client.py", REDIS_PY)
    write(tmp_path, "client.js", IOREDIS)
    proxy_port, *http_ports = free_ports(4)
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path / "nodes", labels=[{"http_port": each} for each in http_ports]))
        cluster.start()
        stack.enter_context(haproxy(tmp_path, cluster, proxy_port))
        leader = cluster.leader()
        order = [leader, *cluster.followers(leader)]
        clients = start_clients(stack, tmp_path, [proxy_port, *[node.port for node in order]])
        wait_for(lambda: leader.client().exists(*clients) == len(clients), "all clients write")
        while order:  # the leader goes first whenever it can, which moves the most clients
            order.sort(key=lambda node: node is not cluster.leader())
            restart(cluster, order.pop(0))
        (tmp_path / "end").touch()
        results = {name: result_of(client) for name, client in clients.items()}
        counts = dict(zip(clients, map(int, leader.client().mget(list(clients)))))
    waits = {name: result["longest_ms"] for name, result in results.items()}
    print(f"requests: {counts}; longest waits in ms: {waits}")
    assert {name: result["errors"] for name, result in results.items() if result["errors"]} == {}
    for name, result in results.items():
        assert sorted(result["replies"]) == list(range(1, counts[name] + 1)), name
    assert max(waits.values()) <= WAIT_MS_MAX, waits
