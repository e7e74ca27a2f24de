"""Sentinel's events tell clients of replicas that hang, return or join, and of a lost master."""

import pytest

from tests.cluster.processes import Cluster, wait_for
from tests.compat.client_programs import node_packages, run_program, write


class Events:
    def __init__(self, node):
        self.seen = []
        self._listener = node.client(decode_responses=True).pubsub(ignore_subscribe_messages=False)
        self._listener.psubscribe("[-+]*")
        assert self._listener.get_message(timeout=5)["type"] == "psubscribe"

    def expect(self, start):
        def has_come():
            while message := self._listener.get_message(timeout=0.05):
                self.seen.append(f"{message['channel']} {message['data']}")
            return any(each.startswith(start) for each in self.seen)

        wait_for(has_come, start)


def slave(node):
    return f"slave 127.0.0.1:{node.port} 127.0.0.1 {node.port} @ makoredis 127.0.0.1"


def test_replicas_that_hang_return_and_join(tmp_path):
    with Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        follower, events = cluster.followers(leader)[0], Events(leader)
        name = follower.client(decode_responses=True).execute_command("SENTINEL", "MYID")
        follower.pause()
        events.expect(f"+sdown {slave(follower)} {leader.port}")
        events.expect(f"+sdown sentinel {name} 127.0.0.1 {follower.port} @ makoredis")
        follower.resume()
        events.expect(f"-sdown {slave(follower)}")
        events.expect(f"+slave {slave(cluster.join())}")
        events.expect("+sentinel sentinel ")


def test_a_lost_master_returns_as_a_replica(tmp_path):
    with Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        events = Events(cluster.followers(leader)[0])
        leader.kill()
        events.expect("+switch-master")
        events.expect(f"+sdown {slave(leader)}")
        successor = cluster.leader()
        cluster.start(leader)
        events.expect(f"-sdown {slave(leader)}")
        assert not any(each.startswith(f"+sdown {slave(successor)}") for each in events.seen)


@pytest.mark.long
def test_node_redis_stops_reading_from_a_hung_replica(tmp_path):
    folder = node_packages(tmp_path, "redis@5")
    write(
        folder,
        "pool.js",
        """
        const { createSentinel } = require("redis");
        const [hung, ...ports] = process.argv.slice(2).map(Number);
        const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));
        async function main() {
          const sentinelRootNodes = ports.map(port => ({ host: "127.0.0.1", port }));
          const sentinel = createSentinel({ name: "makoredis", sentinelRootNodes, replicaPoolSize: 1 });
          await sentinel.on("error", () => {}).connect();
          await sentinel.set("key", "value");
          process.kill(hung, "SIGSTOP");
          const began = Date.now();
          for (let good = 0; good < 20; ) {
            if (Date.now() - began > 40000) process.exit(1);
            good = await Promise.race([sentinel.get("key").catch(() => null), sleep(500)]) === "value" ? good + 1 : 0;
          }
          console.log(`recovered after ${Date.now() - began} ms`);
          process.exit(0);
        }
        main();
        """,
    )
    with Cluster(tmp_path / "cluster").start() as cluster:
        hung, other = cluster.followers()
        words = ["node", "pool.js", str(hung.process.pid), str(other.port), str(cluster.leader().port)]
        assert "recovered" in run_program(words, folder)
