"""The tests of a takeover from Redis share these servers and checks."""

from contextlib import ExitStack, contextmanager

import redis

from tests.cluster.processes import wait_for
from tests.compat.test_follow_completeness import port_of
from tests.compat.test_rdb_tool import real_server
from tools.ports import free_ports


@contextmanager
def real_cluster(folder, program="redis-server"):
    """Yields the two masters of a Redis Cluster. The first has the hash tag `b`, and the second `a`."""
    with ExitStack() as stack:
        masters, buses = [], free_ports(2)
        for number, bus in enumerate(buses):
            (own := folder / f"master{number}").mkdir()
            master = stack.enter_context(real_server(own, program, cluster_enabled="yes", cluster_port=str(bus)))
            master.execute_command("CLUSTER", "ADDSLOTSRANGE", 8192 * number, 8192 * number + 8191)
            masters.append(master)
        masters[0].execute_command("CLUSTER", "MEET", "127.0.0.1", port_of(masters[1]), buses[1])
        wait_for(lambda: all(each.cluster("INFO")["cluster_state"] == "ok" for each in masters), "the cluster is up")
        yield masters


def reasons(server):
    """Returns what a server's health says about takeovers."""
    with redis.Redis(port=server.port, protocol=3, decode_responses=True) as client:
        return [text for text in client.execute_command("MAKO", "HEALTH")["reasons"] if "takeover" in text]
