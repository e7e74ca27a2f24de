"""Faults against a cluster with several shards under load, and everything that has to be true afterwards."""

import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

from tests.cluster.listening import Listening
from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.shards_workload import (
    ACCOUNTS,
    TOTAL,
    Workload,
    append,
    close_ring,
    exchange,
    look_at_ring,
    look_at_sum,
    open_accounts,
    read_snapshot,
    transfer,
    use_register,
)
from tests.sim.txn.checkers import check
from tests.sim.txn.registers import check_registers

SETTINGS: dict[str, object] = {"shards": 3, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
SHORT_LOGS: dict[str, object] = {"checkpoint_log_bytes": 16_384, "log_keep_bytes": 16_384}
"""They are cut all the time, so that a node that was away needs snapshots."""
ANSWER_SECONDS = 180.0
"""Longer than a transaction is tried; and then another time."""


class Faults:
    """Does something bad to nodes of a cluster with proxies, and repairs it after a while."""

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster = cluster
        self.rng = rng
        self.count = 0

    def one(self, kinds: tuple[str, ...] = ()) -> str:
        """Returns: what was done."""
        faults = self.kinds()
        self.count += 1
        return faults[self.rng.choice(kinds or tuple(faults))]()

    def end(self) -> None:
        """Waits for what the faults have set in motion."""

    def kinds(self) -> dict[str, Callable[[], str]]:
        return {
            "kill": self.kill,
            "kill two": self.kill_two,
            "kill all": self.kill_all,
            "pause": self.pause,
            "cut": self.cut,
            "cut pair": self.cut_pair,
            "deafen": self.deafen,
            "slow": self.slow_down,
            "restart": self.restart,
        }

    def _one(self) -> Node:
        return self.rng.choice(self.cluster.living())

    def _wait(self, least: float, most: float) -> None:
        time.sleep(self.rng.uniform(least, most))

    def kill(self) -> str:
        """A second failure may come while the first is being recovered from: see the pauses between faults."""
        node = self._one()
        node.kill()
        self._wait(0.1, 2)
        self.cluster.start(node)
        return f"killed {node}"

    def kill_two(self) -> str:
        """The second while the shards of the first elect new leaders."""
        nodes = self.rng.sample(self.cluster.living(), 2)
        for node in nodes:
            node.kill()
            self._wait(0, 1.2)
        self.cluster.start(*nodes)
        return f"killed {nodes[0]} and {nodes[1]}"

    def kill_all(self) -> str:
        for node in self.cluster.living():
            node.kill()
        self.cluster.start(*self.cluster.living())
        return "killed all"

    def pause(self) -> str:
        """Longer than a lease, and than an election."""
        node = self._one()
        node.pause()
        self._wait(0.2, 3)
        node.resume()
        return f"paused {node}"

    def cut(self) -> str:
        node = self._one()
        self.cluster.cut(node)
        self._wait(0.2, 3)
        self.cluster.heal()
        return f"cut {node} off"

    def cut_pair(self) -> str:
        """Two leaders do not reach each other; the third node reaches both."""
        pair = self.rng.sample(self.cluster.living(), 2)
        for caller, called in (pair, pair[::-1]):
            self.cluster.proxies[caller, called].is_cut = True
        self._wait(0.2, 3)
        self.cluster.heal()
        return f"cut {pair[0]} from {pair[1]}"

    def deafen(self) -> str:
        """One node does not hear another, which hears it."""
        caller, called = self.rng.sample(self.cluster.living(), 2)
        self.cluster.proxies[caller, called].is_cut = True
        self._wait(0.2, 3)
        self.cluster.heal()
        return f"deafened {called} to {caller}"

    def slow_down(self) -> str:
        node = self._one()
        self.cluster.slow_down(node, self.rng.choice((0.005, 0.05, 0.3)))
        self._wait(0.5, 3)
        self.cluster.heal()
        return f"slowed {node} down"

    def restart(self) -> str:
        node = self._one()
        status = node.stop()
        assert status == 0, f"{node} ended with status {status}"
        self.cluster.start(node)
        return f"restarted {node}"


def start_clients(work: Workload, *, per_node: int = 2) -> None:
    """Everything that clients of several shards do, on each node."""
    for at, node in enumerate(work.cluster.nodes):
        for _ in range(per_node):
            work.start(append, node)
        work.start(transfer, node)
        work.start(look_at_sum, node)
        work.start(look_at_sum, node, is_readonly=True)
        work.start(read_snapshot, node, is_readonly=True)
        work.start(exchange, node)
        work.start(use_register, node)
        work.start(look_at_ring, node, is_readonly=at > 0)


def run(
    folder: Path,
    seconds: float,
    seed: int,
    kinds: tuple[str, ...] = (),
    history: Path | None = None,
    *,
    is_quiet: bool = True,
    lull_seconds: float = 0.0,
    make_faults: type[Faults] = Faults,
    **settings: Any,
) -> str:
    """One run. Returns: what there is to say about it.

    Args:
        kinds: of faults; all if there are none.
        history: where to write what clients did and saw.
        lull_seconds: clients rest for so long, and a moment more, before every other fault; it happens in silence if
            `quiesce_ms` is less.

    Raises: AssertionError when anything was lost, done twice, or seen that could not be.
    """
    rng = Random(seed)
    with (
        Cluster(folder, proxied=True, **SETTINGS | settings).start() as cluster,
        Listening(cluster, seed) as listening,
    ):
        open_accounts(cluster)
        close_ring(cluster)
        work = Workload(cluster, seed)
        start_clients(work)
        faults, end = make_faults(cluster, rng), time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(rng.uniform(0.2, 2))
            if time.monotonic() > end - seconds / 2:
                listening.cover_keys()
            if lull_seconds and rng.random() < 0.5:
                work.rests_until = listening.rests_until = time.monotonic() + lull_seconds + rng.uniform(0, 4)
                time.sleep(lull_seconds + rng.uniform(0, 1))
            what = faults.one(kinds)
            if not is_quiet:
                print(f"{time.strftime('%H:%M:%S')} {what}; {work.done}", flush=True)
            assert not work.wrong, work.wrong[:3]
        faults.end()
        wait_for(lambda: work.wrong or has_done_enough(work), "there is something to be checked", ANSWER_SECONDS)
        work.stop()
        heard = listening.check()
        check_end(cluster, work)
        if history is not None:
            history.write_text(work.history.jsonl(), encoding="utf-8")
    check_history(work)
    done = work.done | heard
    return f"{faults.count} faults, {done}, errors {work.errors}, longest {work.longest_seconds:.1f} s: all is well"


def check_end(cluster: Cluster, work: Workload) -> None:
    """All replicas are equal, and hold what was acknowledged; nothing is unfinished."""
    client = cluster[1].client()
    keys = work.keys_used()
    lists: dict[str, list[bytes]] = {}
    for at in range(0, len(keys), 30):
        some = keys[at : at + 30]
        event = work.invoke(0, [("r", key, None) for key in some])
        answers = wait_for(lambda some=some: _read(client, some), "all shards answer", ANSWER_SECONDS)
        event.operations = [("r", key, [int(item) for item in items]) for key, items in zip(some, answers)]
        event.completed_us = time.monotonic_ns() // 1000
        lists.update(zip(some, answers))
    assert sum(map(int, wait_for(lambda: client.mget(ACCOUNTS), "all shards answer", ANSWER_SECONDS))) == TOTAL
    for node in cluster.living():
        reader = node.client(single_connection_client=True)
        reader.execute_command("READONLY")
        wait_for(
            lambda reader=reader: dict(zip(keys, _read(reader, keys))) == lists,
            f"{node} has what was acknowledged",
            ANSWER_SECONDS,
        )
        wait_for(lambda node=node: _is_at_rest(node), f"nothing is unfinished on {node}", ANSWER_SECONDS)
    cluster.verify()


def _read(client: object, keys: list[str]) -> list[list[bytes]]:
    pipe = client.pipeline(transaction=True)  # type: ignore[attr-defined]
    for key in keys:
        pipe.lrange(key, 0, -1)
    answers: list[list[bytes]] = pipe.execute()
    return answers


def _is_at_rest(node: Node) -> bool:
    """No vote without a decision, and nothing chosen or executed that the snapshot does not show."""
    info = node.client().info("mako")
    prepared = [info[f"shard{shard}"].get("prepared") for shard in range(1, info["shards"] + 1)]
    return not any(prepared) and not info["snapshot_waiting_transactions"]


def check_history(work: Workload) -> None:
    """Strict serializability, and that there was something to be checked."""
    assert not work.wrong, work.wrong[:3]
    problems = check(work.history.events) + check_registers(work.registers.events)
    assert not problems, problems[:3]
    assert has_done_enough(work), work.done


def has_done_enough(work: Workload) -> bool:
    least = {"append": 20, "transfer": 5, "snapshot": 5, "exchange": 5, "ring": 5, "register": 20}
    return all(work.done.get(what, 0) > count for what, count in least.items())
