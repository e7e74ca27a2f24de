"""Transfers across shards under kills and resharding, with the archiver killed too: every moment restores exactly."""

import time
from collections import Counter
from dataclasses import dataclass
from itertools import chain, count
from math import inf
from pathlib import Path
from random import Random

import pytest
import redis

from makoredis.copying.archive.archive import Archive, open_store
from makoredis.copying.archive.format import decode_segment
from makoredis.data.effects import SetString
from makoredis.txn.entries import decode_payload
from tests.cluster.archiving import Archiver, ctl, now_ts, ts_of
from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.threads import Threads

ACCOUNTS = 24
BALANCE = 1000
SETTINGS = {"shards": 3, "disk_ballast_bytes": 0, "checkpoint_log_bytes": 20_000}


@dataclass
class Transfer:
    source: int
    target: int
    begun_ts: int
    acknowledged_ts: float = inf


class Bank(Threads):
    """Each transfer also writes a receipt, so a restored state shows exactly which transfers it has."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__()
        self.transfers: dict[int, Transfer] = {}
        self._numbers = count()
        with cluster[1].client() as client:
            client.mset({f"account:{number}": BALANCE for number in range(ACCOUNTS)})
        for node in cluster.nodes[:3]:
            self.run(self._transfer, node, Random(seed + node.id))

    def _transfer(self, node: Node, rng: Random) -> None:
        with node.client() as client:
            while not self.is_over.wait(0.01):
                number, (source, target) = next(self._numbers), rng.sample(range(ACCOUNTS), 2)
                transfer = self.transfers[number] = Transfer(source, target, now_ts())
                block = client.pipeline().decr(f"account:{source}").incr(f"account:{target}")
                try:
                    block.set(f"receipt:{number}", 1).execute()
                    transfer.acknowledged_ts = now_ts()
                except redis.RedisError:
                    time.sleep(0.1)

    def go_on(self) -> None:
        since = now_ts()
        wait_for(lambda: sum(since < each.acknowledged_ts < inf for each in list(self.transfers.values())) > 30, "work")

    def check(self, restored: Node, ts: int) -> None:
        found = restored.contents(is_replica=False)
        numbers = {int(key[8:]) for key in found if key.startswith(b"receipt:")}
        balances = [int(found[b"account:%d" % number]) for number in range(ACCOUNTS)]
        assert sum(balances) == ACCOUNTS * BALANCE
        received = Counter(self.transfers[number].target for number in numbers)
        received.subtract(self.transfers[number].source for number in numbers)
        assert balances == [BALANCE + received[number] for number in range(ACCOUNTS)]
        assert not {number for number, each in self.transfers.items() if each.acknowledged_ts < ts} - numbers
        assert not [number for number in numbers if self.transfers[number].begun_ts > ts]

    def check_timestamps(self, archiver: Archiver) -> None:
        """The same for all moments at once: random ones seldom fall just behind a leader change."""
        archive = Archive(open_store(archiver.place[0]), None, 0)
        manifest, found = archive.manifest(), dict[bytes | None, int]()
        for number in range(manifest.backups[0].first_segment, manifest.next_segment):
            for _, payload in chain(*decode_segment(archive.read(manifest.segment_name(number))).entries.values()):
                for record in decode_payload(payload).transactions:
                    for key in (effect.key for effect in record.effects if isinstance(effect, SetString)):
                        found[key] = max(record.ts, found.get(key, 0))  # an earlier attempt is void
        for number, each in self.transfers.items():
            if manifest.backups[0].ts < each.begun_ts and each.acknowledged_ts < inf:
                assert each.begun_ts <= found[b"receipt:%d" % number] <= each.acknowledged_ts


def restore_random_moments(tmp_path: Path, archiver: Archiver, bank: Bank, first_ts: int, rng: Random) -> None:
    last_ts = archiver.wait()
    shown = archiver.status("--verify")
    assert not shown["gaps"] and ts_of(shown["periods"][0]["from"]) <= first_ts
    bank.check_timestamps(archiver)
    with Cluster(tmp_path / "target", 1, disk_ballast_bytes=0).start() as target:
        for ts in [last_ts, *(rng.randrange(first_ts, last_ts) for _ in range(20))]:
            archiver.restore(target[1], ts)
            bank.check(target[1], ts)


@pytest.mark.release
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
def test_random_moments_under_kills_and_resharding(tmp_path: Path, seed: int) -> None:
    rng, options = Random(seed), ("--full-every", "4s")
    with Cluster(tmp_path, **SETTINGS).start() as cluster, Archiver(tmp_path).start(cluster[1], *options) as archiver:

        def restart(node: Node) -> None:
            node.kill()
            bank.go_on()
            cluster.start(node)

        with Bank(cluster, seed) as bank:
            first_ts = archiver.wait()
            restart(cluster[1])
            ctl("-p", cluster[1].port, "add-shard")
            ctl("-p", cluster[1].port, "--no-wait", "reshard", 0, 4000, 4)
            archiver.kill()
            archiver.start(cluster[2], *options)
            restart(rng.choice(cluster.nodes))
            archiver.kill()  # the shard is gone before its log is fetched
            ctl("-p", cluster[1].port, "remove-shard", 2)
            restart(rng.choice(cluster.nodes))
            archiver.start(cluster[3], *options)
            bank.go_on()
        restore_random_moments(tmp_path, archiver, bank, first_ts, rng)


@pytest.mark.release
def test_replicas_move_to_a_new_node_while_the_archiver_is_down(tmp_path: Path) -> None:
    """Each shard has one replica, and the new node is gone again before its log is fetched."""
    cluster = Cluster(tmp_path, replication_factor=1, **SETTINGS)
    with cluster.start(), Archiver(tmp_path).start(cluster[1]) as archiver:
        with Bank(cluster, 1) as bank:
            first_ts = archiver.wait()
            ctl("-p", cluster[1].port, "add-shard")
            ctl("-p", cluster[1].port, "balancer", "off")
            archiver.kill()
            new = cluster.join()
            ctl("-p", cluster[1].port, "rebalance")
            ctl("-p", cluster[1].port, "--no-wait", "balancer", "on")
            wait_for(lambda: any("deleted its replica" in node.output() for node in cluster.nodes), "a replica moves")
            bank.go_on()
            ctl("-p", new.port, "snapshot")
            new.kill()  # with the log in its memory, so its shards leave as snapshots
            cluster.start(new)
            with cluster[1].client() as client:
                wait_for(lambda: client.execute_command("MAKO", "REMOVE", new.id), "the new node is removed")
            new.kill()
            archiver.start(cluster[1])
        restore_random_moments(tmp_path, archiver, bank, first_ts, Random(1))
        wait_for(lambda: not any(node.info("mako")["archive_kept_log_bytes"] for node in cluster.running()), "logs go")


def test_a_snapshot_does_not_replace_the_kept_log(tmp_path: Path) -> None:
    """Each node in turn misses so much that it needs one."""
    cluster = Cluster(tmp_path, disk_ballast_bytes=0)
    with cluster.start(), Archiver(tmp_path).start(cluster[1]) as archiver:
        archiver.wait()
        archiver.kill()
        for node in cluster.nodes:
            node.stop()
            with cluster.leader().client() as client:
                client.set(f"without:{node.id}", 1)
            others = cluster.running()
            cluster.wait_equal(*others)
            for other in others:
                ctl("-p", other.port, "snapshot")
            for other in others:
                other.kill()  # with the log in its memory
            cluster.start(*others).leader()
            cluster.start(node)
            wait_for(lambda node=node: "shard 1: installed a snapshot" in node.output(), "a snapshot")  # type: ignore[misc]
        ts = archiver.start(cluster[1]).wait()
        assert not archiver.status()["gaps"]
        wait_for(lambda: not any(node.info("mako")["archive_kept_log_bytes"] for node in cluster.nodes), "logs go")
        archiver.stop()
        assert archiver.restore(cluster[1], ts)["keys"] == 3

        cluster[3].kill()  # it must not bring the hold back
        with cluster[1].client() as client:
            assert client.execute_command("MAKO", "ARCHIVE", "FORGET", archiver.place[0]) == 1
        cluster.start(cluster[3])
        wait_for(lambda: not any(node.info("mako")["archives"] for node in cluster.nodes), "all nodes forget")
