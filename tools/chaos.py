"""Real nodes, real faults: clients write, read, subscribe and cache while nodes are killed, stopped and cut off.

    python -m tools.chaos [--seconds N] [--seed S] [--history FILE]      for N seconds, then checks everything
    python -m tools.chaos shards [--seconds N] [--seed S] [--history F]  the same with three shards (conf/3shard.yml)
    python -m tools.chaos placement [--seconds N] [--seed S] …           six shards on nodes that join, leave and die
    python -m tools.chaos bank [--seconds N] [--without-once]            default clients resend transfers (MAKO ONCE)
    python -m tools.chaos failover [--count N]                           from kill -9 of the leader to the next write

The first two also empty disks, run strangers at members' addresses, and lose a majority for good.
With `--quiesce-ms N` clients rest now and then, until the cluster is silent, and faults happen then too. With `--tls`
nodes speak TLS to each other, with `--delay-ms N` they are that far apart. `--consensus` and `--fast-path` set those
keys of the configuration file. `--limit-mb N` gives the first `cold-values`, with a `maxmemory` of a tenth of the data.

The history goes to FILE as JSON lines, for checkers other than ours.
"""

import argparse
import statistics
import sys
import tempfile
import time
from pathlib import Path
from random import Random
from typing import cast

from tests.certificates import Authority
from tests.cluster import bank, disasters, placement_chaos, shards_chaos
from tests.cluster.listening import Listening
from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.workload import Appender, Banker, Client, Keeper, check_appends, open_accounts, write_history

SECONDS = 600


class Faults:
    """Does something bad to a cluster, and repairs it after a while."""

    def __init__(self, cluster: Cluster, rng: Random, *, has_disasters: bool = False) -> None:
        self.cluster = cluster
        self.rng = rng
        self.disasters = [*disasters.Disasters(cluster, rng).kinds().values()] if has_disasters else []

    def one(self) -> str:
        """Returns: what was done."""
        faults = (self.kill_leader, self.kill_one, self.kill_all, self.pause, self.cut, self.slow_down, self.restart)
        return self.rng.choice([*faults, *self.disasters])()

    def _wait(self, least: float, most: float) -> None:
        time.sleep(self.rng.uniform(least, most))

    def _kill(self, node: Node) -> str:
        node.kill()
        self._wait(0.1, 3)
        self.cluster.start(node)
        return f"killed {node}"

    def kill_leader(self) -> str:
        return self._kill(self.cluster.leader())

    def kill_one(self) -> str:
        return self._kill(self.rng.choice(self.cluster.nodes))

    def kill_all(self) -> str:
        for node in self.cluster.nodes:
            node.kill()
        self.cluster.start()
        return "killed all"

    def pause(self) -> str:
        """Longer than a lease, and than an election."""
        node = self.rng.choice(self.cluster.nodes)
        node.pause()
        self._wait(0.2, 3)
        node.resume()
        return f"paused {node}"

    def cut(self) -> str:
        node = self.rng.choice(self.cluster.nodes)
        self.cluster.cut(node)
        self._wait(0.2, 4)
        self.cluster.heal()
        return f"cut {node} off"

    def slow_down(self) -> str:
        node = self.rng.choice(self.cluster.nodes)
        self.cluster.slow_down(node, self.rng.choice((0.005, 0.05, 0.3)))
        self._wait(0.5, 3)
        self.cluster.heal()
        return f"slowed {node} down"

    def restart(self) -> str:
        node = self.rng.choice(self.cluster.nodes)
        status = node.stop()
        assert status == 0, f"{node} ended with status {status}"
        self.cluster.start(node)
        return f"restarted {node}"


def run(
    seconds: float,
    seed: int,
    history: Path | None,
    *,
    is_quiet: bool = False,
    has_disasters: bool = False,
    quiesce_ms: int = 0,
    limit_mb: int = 0,
    **settings: object,
) -> str:
    """One run. Returns: what there is to say about it.

    Args:
        quiesce_ms: if not 0, clients rest for so long, and a moment more, before every other fault.
        limit_mb: if not 0, the `maxmemory` among the settings; ten times as much is written first.
        settings: keys of the configuration file.

    Raises: AssertionError when anything was lost, done twice, or seen that could not be.
    """
    rng = Random(seed)
    if quiesce_ms:
        settings["quiesce_ms"] = quiesce_ms
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), proxied=True, **settings).start() as cluster,
        Listening(cluster, seed) as listening,
    ):
        open_accounts(cluster)
        appenders = [Appender(node, rng.getrandbits(32)) for node in cluster.nodes for _ in range(2)]
        bankers = [Banker(node, rng.getrandbits(32)) for node in cluster.nodes]
        keepers = [Keeper(node, rng.getrandbits(32), 10 * limit_mb << 20) for node in cluster.nodes if limit_mb]
        for keeper in keepers[:1]:
            keeper.fill()
        clients: list[Client] = [*appenders, *bankers, *keepers]
        for client in clients:
            client.start()
        faults, count, end = Faults(cluster, rng, has_disasters=has_disasters), 0, time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(rng.uniform(0.2, 2))
            if time.monotonic() > end - seconds / 2:
                listening.cover_keys()
            if quiesce_ms and rng.random() < 0.5:
                for client in clients:
                    client.rests_until = time.monotonic() + quiesce_ms / 1000 + rng.uniform(0, 4)
                listening.rests_until = clients[0].rests_until
                time.sleep(quiesce_ms / 1000 + rng.uniform(0, 1))
            what = faults.one()
            count += 1
            if not is_quiet:
                answers = sum(client.done for client in clients)
                print(f"{time.strftime('%H:%M:%S')} {what}; {answers} answers", flush=True)
        for client in clients:
            client.stop()
        heard = listening.check()
        if history is not None:
            write_history(history, appenders)
        operations = check_appends(cluster, appenders)
        for keeper in keepers:
            keeper.check_replica()
        cluster.verify()
        answers = sum(client.done for client in clients)
        return f"{count} faults, {operations} transactions, {answers} answers, {heard}: all is well"


def failover(count: int, quiesce_ms: int = 0, **settings: object) -> list[float]:
    """Kills the leader again and again. Returns the seconds until the next acknowledged write through a survivor.

    Args:
        quiesce_ms: if not 0, the cluster is silent by then.
        settings: keys of the configuration file.
    """
    times: list[float] = []
    if quiesce_ms:
        settings["quiesce_ms"] = quiesce_ms
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), **settings).start() as cluster:
        for number in range(count):
            leader = cluster.leader()
            survivor = cluster.followers(leader)[0]
            client = survivor.client()
            client.set("before", number)
            if quiesce_ms:
                wait_for(lambda client=client: client.info("mako")["quiesced_groups"], "the cluster is silent")
            leader.kill()
            started = time.monotonic()
            client.set("after", number)
            times.append(time.monotonic() - started)
            cluster.start(leader)
            time.sleep(1)
    return times


def main() -> int:
    parser = argparse.ArgumentParser(description="Faults against a real cluster")
    kinds = ("faults", "shards", "placement", "bank", "failover")
    parser.add_argument("what", nargs="?", choices=kinds, default="faults")
    parser.add_argument("--without-once", action="store_true", help="with bank: the checker should find duplicates")
    parser.add_argument("--seconds", type=float, default=SECONDS)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--history", type=Path)
    parser.add_argument("--execution", choices=("speculative", "synchronous"), help="with shards")
    parser.add_argument("--count", type=int, default=20)
    parser.add_argument("--quiesce-ms", type=int, default=0, help="clients rest for so long, now and then")
    parser.add_argument("--tls", action="store_true", help="nodes speak TLS to each other")
    parser.add_argument("--delay-ms", type=int, default=0, help="on each way between nodes, as if they were far apart")
    parser.add_argument("--cold-values", action="store_true", help="nodes drop every value as soon as they may")
    parser.add_argument("--limit-mb", type=int, default=0, help="with faults: maxmemory, a tenth of the data")
    parser.add_argument("--consensus", choices=("raft", "paxos"), default="raft")
    parser.add_argument("--fast-path", choices=("never", "always", "adaptive"), default="never")
    options = parser.parse_args()
    if options.limit_mb and options.what != "faults":
        parser.error("--limit-mb is only for `faults`")
    with tempfile.TemporaryDirectory() as folder:
        settings: dict[str, object] = {"peer_delay_ms": options.delay_ms}
        settings |= {"consensus": options.consensus, "fast_path": options.fast_path}
        if options.tls:
            settings["parameters"] = {**Authority(Path(folder, "authority")).parameters(), "tls-cluster": "yes"}
        if options.cold_values or options.limit_mb:
            cold = {"cold-values": "always" if options.cold_values else "yes", "maxmemory": f"{options.limit_mb}mb"}
            settings["parameters"] = {**cast(dict[str, str], settings.get("parameters", {})), **cold}
        return _do(options, settings)


def _do(options: argparse.Namespace, settings: dict[str, object]) -> int:
    if options.what == "failover":
        times = failover(options.count, options.quiesce_ms, **settings)
        print(f"{len(times)} kills: median {statistics.median(times):.2f} s, worst {max(times):.2f} s")
        return 0
    print(f"seed {options.seed}")
    if options.what == "bank":
        with tempfile.TemporaryDirectory() as folder:
            print(bank.run(Path(folder), options.seconds, options.seed, uses_once=not options.without_once, **settings))
        return 0
    if options.what == "placement":
        settings |= placement_chaos.SETTINGS | {"make_faults": placement_chaos.Faults}
    if options.what == "shards":
        settings["make_faults"] = disasters.Faults
    if options.what != "faults":
        if options.execution is not None:
            settings["execution"] = options.execution
        if options.quiesce_ms:
            settings |= {"quiesce_ms": options.quiesce_ms, "lull_seconds": options.quiesce_ms / 1000}
        with tempfile.TemporaryDirectory() as folder:
            print(
                shards_chaos.run(
                    Path(folder),
                    options.seconds,
                    options.seed,
                    (),
                    options.history,
                    is_quiet=False,
                    **settings,  # type: ignore[arg-type]
                )
            )
        return 0
    settings |= {"quiesce_ms": options.quiesce_ms, "has_disasters": True, "limit_mb": options.limit_mb}
    print(run(options.seconds, options.seed, options.history, **settings))  # type: ignore[arg-type]
    return 0


if __name__ == "__main__":
    sys.exit(main())
