"""A cluster is upgraded from the previous release while it serves, as docs/operations.md describes it."""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

import makoredis
from makoredis.admin.ctl import makoctl
from makoredis.base.levels import LEVEL_MAX, LEVEL_MIN
from makoredis.version import PREVIOUS_VERSION, VERSION
from tests.cluster.every_type import differences, read_all, write_round
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import WAIT_SECONDS, Node, wait_for
from tests.cluster.release import LAST_RELEASE, UpgradableCluster
from tests.cluster.shards_chaos import SETTINGS, SHORT_LOGS, check_end, check_history, has_done_enough
from tests.cluster.shards_workload import (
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
from tests.cluster.tpcc_load import TpccLoad
from tests.cluster.upgrades.test_release import fetch, sources_of

STEPS = (append, transfer, use_register, exchange, look_at_sum, look_at_ring)
PAUSE_SECONDS = 0.02
"""Between two transactions of a client, so that a starting node gets CPU time."""


class Bystanders(Workload):
    """Also records the errors and waits of the clients whose own node is not being restarted."""

    def __init__(self, cluster: UpgradableCluster, *more_steps: Callable[..., None]) -> None:
        super().__init__(cluster, seed=1)
        self.failures: list[str] = []
        self.waits: dict[str, float] = {}
        """The longest in seconds, by what was done to another node meanwhile."""
        self._action = "a restart"
        self._phases: Counter[Node] = Counter()
        """Odd while the node is away."""
        for node in cluster.nodes:
            for step in (*STEPS, *more_steps):
                self.start(partial(self._watch, step, node), node)
            self.start(partial(self._watch, read_snapshot, node), node, is_readonly=True)

    def _watch(self, step: Callable[..., None], node: Node, *arguments: Any) -> None:
        phase, began = self._phases[node], time.monotonic()
        try:
            step(*arguments)
        except redis.RedisError as error:
            if phase == self._phases[node] and not phase % 2:
                self.failures.append(f"{node}, during {self._action}: {error!r}")
            raise
        if phase == self._phases[node] and not phase % 2:
            with self._lock:
                self.waits[self._action] = max(self.waits.get(self._action, 0), time.monotonic() - began)
        time.sleep(PAUSE_SECONDS)

    @contextmanager
    def without(self, node: Node, action: str) -> Iterator[None]:
        self._action = action
        self._phases[node] += 1
        yield
        self._phases[node] += 1

    def wait_for_more(self) -> None:
        before = self.done.get("append", 0)
        wait_for(lambda: self.wrong or self.done.get("append", 0) > before + 30, "the clients make progress")
        assert not self.wrong and not self.failures, (self.wrong[:3], self.failures[:3])


class Operator:
    """Restarts nodes, and runs the present makoctl."""

    def __init__(self, work: Bystanders, capsys: pytest.CaptureFixture[str]) -> None:
        self.work = work
        self.cluster = work.cluster
        self._capsys = capsys

    def makoctl(self, *words: str, status: int = 0) -> str:
        found = makoctl.main(["--port", str(self.cluster[1].port), *words])
        printed = "".join(self._capsys.readouterr())
        assert found == status, printed
        return printed

    def status(self) -> Any:
        return json.loads(self.makoctl("--json", "--timeout", str(WAIT_SECONDS), "status"))

    def restart(self, id: int, sources: Path | None, *, kills: bool = False) -> None:
        node = self.cluster[id]
        with self.work.without(node, "a kill" if kills else "a restart"):
            if kills:
                node.kill()
            else:
                assert node.stop() == 0
            self.work.wait_for_more()
            self.start(node, sources)
        self.work.wait_for_more()

    def start(self, node: Node, sources: Path | None) -> None:
        node.release = sources
        self.cluster.start(node)
        with node.client(protocol=3) as client:
            wait_for(lambda: client.execute_command("MAKO", "HEALTH")[b"verdict"] == b"healthy", "it is healthy")
        self.cluster.wait_spread()


def file_names(cluster: UpgradableCluster) -> set[str]:
    return {each.name for node in cluster.nodes for each in node.data.iterdir() if each.suffix != ".new"}


def check_pending(operator: Operator) -> None:
    status, node = operator.status(), operator.cluster[2]
    assert (status["feature_level"], status["is_finalize_pending"]) == (LEVEL_MIN, 1)
    assert "warning: the upgrade is not finalized: run `makoctl finalize`" in operator.makoctl("status")
    metrics = fetch(node, "/metrics")
    assert "makoredis_finalize_pending 1" in metrics and f"makoredis_feature_level {LEVEL_MIN}" in metrics
    assert "makoctl finalize" in json.loads(fetch(node, "/console/state"))["upgrade_reminder"]


def check_finalized(operator: Operator) -> None:
    status = operator.status()
    assert {node["feature_level"] for node in status["nodes"]} == {LEVEL_MAX}
    assert not status["is_finalize_pending"] and not status["warnings"]
    assert "makoredis_finalize_pending 0" in fetch(operator.cluster[2], "/metrics")


def check_changes(through: Node, other: Node, number: int) -> None:
    """A library and a user that one node has confirmed are in force at another."""
    library = f"#!lua name=upgrade\nredis.register_function('number', function() return {number} end)"
    with through.client() as admin, other.client() as client:
        admin.function_load(library, replace=True)
        admin.execute_command("ACL", "SETUSER", "upgrade", "reset", "on", f">{number}", "+fcall")
        assert client.auth(str(number), "upgrade") and client.fcall("number", 0) == number


def check_refused(node: Node, old: Path) -> None:
    """The old program exits with one line."""
    known, node.release = len(node.output()), old
    assert node.start().process.wait(WAIT_SECONDS) == 1
    node.process = None
    (line,) = node.output()[known:].splitlines()
    assert f"feature level {LEVEL_MAX}" in line and "start the later version" in line


def test_a_cluster_is_upgraded_under_load_with_a_way_back(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    old = sources_of(LAST_RELEASE, tmp_path_factory)
    cluster = with_http(UpgradableCluster(tmp_path, **SETTINGS | SHORT_LOGS))
    with cluster.use(old).start().wait_spread():
        write_round(cluster[1], 0)
        check_changes(cluster[1], cluster[3], 0)
        open_accounts(cluster)
        close_ring(cluster)
        with Bystanders(cluster) as work:
            operator = Operator(work, capsys)
            assert operator.status()["feature_level"] == LEVEL_MIN < LEVEL_MAX
            old_names = file_names(cluster)

            operator.restart(1, None)
            operator.restart(2, None)
            assert [node["version"] for node in operator.status()["nodes"]] == [VERSION, VERSION, PREVIOUS_VERSION]
            assert f"node 3 runs {PREVIOUS_VERSION}" in operator.makoctl("finalize", status=1)
            write_round(cluster[1], 1)  # every type of value, through both programs
            write_round(cluster[3], 2)
            check_changes(cluster[1], cluster[3], 1)
            check_changes(cluster[3], cluster[1], 2)
            for node in (cluster[1], cluster[3]):
                with makoredis.connect(f"redis://{node.host}:{node.port}") as database:
                    database.put(b"library", node.name.encode())

            operator.restart(2, old)
            operator.restart(1, old)

            operator.restart(1, None)
            operator.restart(2, None, kills=True)
            operator.restart(3, None)
            check_pending(operator)
            assert file_names(cluster) <= old_names
            assert f"from {LEVEL_MIN} to {LEVEL_MAX}" in operator.makoctl("finalize")
            assert f"feature level {LEVEL_MAX} is active" in operator.makoctl("finalize")
            check_finalized(operator)
            check_changes(cluster[1], cluster[3], 3)

            with work.without(cluster[3], "a restart"):
                assert cluster[3].stop() == 0
                check_refused(cluster[3], old)
                operator.start(cluster[3], None)
            work.wait_for_more()
            wait_for(lambda: has_done_enough(work), "there is something to be checked")
        assert not work.failures, work.failures[:3]
        check_end(cluster, work)
        expected = read_all(cluster[1])
        for node in cluster.nodes:
            wait_for(lambda node=node: not differences(expected, read_all(node, as_replica=True)), f"{node} has all")
    check_history(work)
    waits = ", ".join(f"{seconds:.2f} s during {action}" for action, seconds in work.waits.items())
    with capsys.disabled():
        print(f"\nrolling upgrade: {sum(work.done.values()):,} transactions; other nodes' clients waited up to {waits}")


def home_last_requests(cluster: UpgradableCluster) -> int:
    return sum(node.client().info("everything")["home_last_requests"] for node in cluster.nodes)


def test_the_commit_protocol_is_upgraded_under_cross_shard_load(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    old = sources_of(LAST_RELEASE, tmp_path_factory)
    with UpgradableCluster(tmp_path, **SETTINGS).use(old).start().wait_spread() as cluster:
        open_accounts(cluster)
        close_ring(cluster)
        tpcc = TpccLoad(cluster[1])
        with Bystanders(cluster, tpcc.step, tpcc.step) as work:
            operator = Operator(work, capsys)
            for id in (1, 2, 3):
                operator.restart(id, None)
            assert f"from {LEVEL_MIN} to {LEVEL_MAX}" in operator.makoctl("finalize")
            work.wait_for_more()
            wait_for(lambda: has_done_enough(work), "there is something to be checked")
            wait_for(lambda: home_last_requests(cluster) > 5, "scripts have run at their homes")
        assert not work.failures, work.failures[:3]
        check_end(cluster, work)
        assert not tpcc.violations()
    check_history(work)
