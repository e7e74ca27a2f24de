"""The two promises to users of a release: its data opens whole, and its interfaces keep working in the next one.

Each release itself writes the data and shows its interfaces, so nothing here is a recording that could be updated.
"""

import json
import re
import shutil
import urllib.request
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from makoredis.base.levels import LEVEL_MAX, LEVEL_MIN
from makoredis.storage.layout import FORMAT_VERSION
from tests.cluster.every_type import READS, differences, read_all, write_round
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, Node, wait_for
from tests.cluster.release import (
    EIGHTH_RELEASE,
    FIFTH_RELEASE,
    FOURTH_RELEASE,
    LAST_RELEASE,
    NINTH_RELEASE,
    RELEASE,
    SECOND_RELEASE,
    SEVENTH_RELEASE,
    SIXTH_RELEASE,
    TENTH_RELEASE,
    THIRD_RELEASE,
    UpgradableCluster,
    extract_release,
    run_makoctl,
    run_python,
)
from tests.cluster.shards_chaos import SETTINGS, check_end, check_history, has_done_enough, start_clients
from tests.cluster.shards_workload import Workload, close_ring, open_accounts
from tools.ports import free_ports

DEPLOYMENTS = {
    "format2-single-node": (RELEASE, 1, 1),
    "format2-three-replicas": (RELEASE, 3, 1),
    "format2-three-shards": (RELEASE, 3, 3),
    "format3-single-node": (SECOND_RELEASE, 1, 1),
    "format3-three-shards": (SECOND_RELEASE, 3, 3),
    "format4-three-shards": (THIRD_RELEASE, 3, 3),
    "level3-three-shards": (FOURTH_RELEASE, 3, 3),
    "level4-three-shards": (FIFTH_RELEASE, 3, 3),
    "level5-three-shards": (SIXTH_RELEASE, 3, 3),
    "level6-three-shards": (SEVENTH_RELEASE, 3, 3),
    "level7-three-shards": (EIGHTH_RELEASE, 3, 3),
    "level8-three-shards": (NINTH_RELEASE, 3, 3),
    "level9-three-shards": (TENTH_RELEASE, 3, 3),
    "level10-three-shards": (LAST_RELEASE, 3, 3),
}
"""The commit, nodes and shards."""
BETWEEN = ("level3", "level4", "level5", "level6", "level7", "level8", "level9")
"""Only the release check runs these levels. CI has the first release of each format, and the last release."""
ROUNDS = 4
HISTORY_FIELDS = ("cmdstat_", "errorstat_", "latency_percentiles_")
"""INFO has these for the commands that a process happens to have run."""

# Run in a tree: prints the options of every command, and the public names of `resp`.
STATIC_INTERFACES = r"""
import contextlib, importlib, io, pkgutil, re, sys
import resp
from makoredis.__main__ import main, makoctl

def options(program, *words):
    sys.argv[1:] = [*words, "--help"]
    with contextlib.redirect_stdout(io.StringIO()) as text, contextlib.suppress(SystemExit):
        program()
    for option in re.findall(r"(?:^  |, )(--?[a-z][a-z-]*)", text.getvalue(), re.M):
        print(program.__name__, *words, option)
    return text.getvalue()

for words in [], ["import"], ["export"], ["follow"]:
    options(main, *words)
for command in re.findall(r"^    ([a-z-]+)(?:  |$)", options(makoctl), re.M):
    options(makoctl, command)
for module in [resp, *(importlib.import_module(each.name) for each in pkgutil.iter_modules(resp.__path__, "resp."))]:
    for name, value in vars(module).items():
        if not name.startswith("_") and getattr(value, "__module__", "").startswith(module.__name__):
            print(module.__name__, name)
"""


@dataclass
class Released:
    """What the release has left behind, and what it showed while it ran."""

    commit: str
    sources: Path
    cluster: UpgradableCluster
    backup: Path
    data: dict[object, Any]
    interfaces: set[str]
    backup_fields: set[str]


def sources_of(commit: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_release(tmp_path_factory.getbasetemp() / f"release-{commit[:8]}", commit)


def cases(names: Iterable[str]) -> list[Any]:
    return [pytest.param(name, marks=[pytest.mark.release] * name.startswith(BETWEEN)) for name in names]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return sources_of(LAST_RELEASE, tmp_path_factory)


@pytest.fixture(scope="module", params=cases(DEPLOYMENTS))
def released(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Released:
    """Two rounds of writes are in checkpoints and two in the log; one replica missed the last. All nodes are killed."""
    commit, nodes, shards = DEPLOYMENTS[request.param]
    release = sources_of(commit, tmp_path_factory)
    folder = tmp_path_factory.mktemp(request.param)
    cluster = UpgradableCluster(folder, nodes, shards=shards, disk_ballast_bytes=0)
    for node, port in zip(cluster.nodes, free_ports(nodes)):
        node.settings["http_port"] = port
    cluster.write_config()
    with cluster.use(release).start().wait_spread():
        leader = cluster.leader()
        for round in range(ROUNDS - 2):
            write_round(leader, round)
            for node in cluster.nodes:
                with node.client() as client:
                    assert client.save()
            assert leader.client().swapdb(3, 9)
        assert leader.client().swapdb(9, 4)
        write_round(leader, ROUNDS - 2)
        interfaces = interfaces_of(cluster, release) if commit == LAST_RELEASE else set()
        for behind in cluster.followers(leader)[:1]:
            behind.kill()
        write_round(leader, ROUNDS - 1)
        data = read_all(leader)
        backup_fields = set(key_paths(makoctl(release, leader, "backup", folder / "backup"), ""))
    assert {reply for name, reply in data.items() if name[-1] == "TYPE"} == set(READS) - {b"array"}  # from level 9
    return Released(commit, release, cluster.use(None), folder / "backup", data, interfaces, backup_fields)


def makoctl(tree: Path, node: Node, *words: object) -> Any:
    return json.loads(run_makoctl(tree, "--json", "--port", node.port, *words))


def key_paths(value: Any, path: str) -> Iterator[str]:
    """The keys of a JSON value, at any depth."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield f"{path}.{key}"
            yield from key_paths(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            yield from key_paths(inner, f"{path}[]")


def fetch(node: Node, path: str) -> str:
    """A page, which has to come with status 200."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{node.host}:{node.settings['http_port']}{path}", timeout=WAIT_SECONDS) as response:
        return response.read().decode()


def interfaces_of(cluster: Cluster, tree: Path) -> set[str]:
    """The names that programs rely on, over all nodes, since some depend on a node's role."""
    names = set(key_paths(makoctl(tree, cluster.leader(), "status"), "makoctl status "))
    for node in cluster.nodes:
        with node.client() as client:
            info = client.info("everything")
            fields = {name: value for name, value in info.items() if not name.startswith(HISTORY_FIELDS)}
            names.update(re.sub(r"(?<=peer)\d+", "N", name) for name in key_paths(fields, "INFO "))
            names.update(f"parameter {name}" for name in client.config_get("*"))
            names.update(f"command {name}" for name in client.command_list())
        for path in ("/", "/live", "/ready"):
            assert wait_for(lambda node=node, path=path: fetch(node, path), f"{path} is served")
        names.update(key_paths(json.loads(fetch(node, "/status"))["status"], "/status "))
        metrics = fetch(node, "/metrics")
        names.update(re.findall(r"^# TYPE .*", metrics, re.M))
        for metric, labels in re.findall(r"^(\w+)\{(.*)\}", metrics, re.M):
            names.update(f"label {metric} {label}" for label in re.findall(r'(\w+)="', labels))
    return names


def assert_every_node_has(cluster: Cluster, expected: dict[object, Any]) -> None:
    different = differences(expected, read_all(cluster.leader()))
    assert not different, "\n".join(different[:20])
    if len(cluster.nodes) > 1:
        for node in cluster.nodes:
            wait_for(lambda node=node: read_all(node, as_replica=True) == expected, f"{node.name} has all data")


@pytest.mark.release
def test_directories_open_with_cold_values(released: Released, tmp_path: Path) -> None:
    cluster = released.cluster
    originals = [shutil.copytree(node.data, tmp_path / node.name) for node in cluster.nodes]
    with cluster:
        for node in cluster.nodes:
            node.start("--cold-values", "always")
        wait_for(lambda: all(node.info("memory")["values_on_disk"] for node in cluster.nodes), "values are on disk")
        different = differences(released.data, read_all(cluster.leader()))
    for node, original in zip(cluster.nodes, originals):
        shutil.rmtree(node.data)
        shutil.move(original, node.data)
    assert not different, "\n".join(different[:20])


def test_directories_open_whole_and_interfaces_remain(released: Released) -> None:
    with released.cluster.start() as cluster:
        assert_every_node_has(cluster, released.data)

        # The present code adds its own checkpoint and log to the release's.
        write_round(cluster.wait_spread().leader(), ROUNDS)
        for node in cluster.nodes:
            with node.client() as client:
                assert client.save()
        write_round(cluster.leader(), ROUNDS + 1)
        missing = sorted(released.interfaces - interfaces_of(cluster, ROOT))
        assert not missing, "\n".join(missing)
        said = makoctl(ROOT, cluster[1], "backup", released.backup.with_name("present"))
        assert released.backup_fields <= set(key_paths(said, ""))
        expected = read_all(cluster.leader())
        for node in cluster.nodes:
            node.kill()
        assert_every_node_has(cluster.start(), expected)

        # The release refuses what the present code has used.
        assert makoctl(ROOT, cluster[1], "status")["feature_level"] == (LEVEL_MIN if cluster.nodes[1:] else LEVEL_MAX)
        refusal = f"format version {FORMAT_VERSION}, this makoredis reads"
        if released.commit not in (RELEASE, SECOND_RELEASE):  # the format is the same
            makoctl(ROOT, cluster[1], "finalize")
            refusal = f"feature level {LEVEL_MAX}"
            write_round(cluster.leader(), ROUNDS + 2)
            expected = read_all(cluster.leader())
            assert all(node.client().save() for node in cluster.nodes)
            for node in cluster.nodes:
                node.kill()
            assert_every_node_has(cluster.start(), expected)
        node = cluster.use(released.sources)[1]
        node.kill()
        assert node.start().process.wait(WAIT_SECONDS) == 1
        assert refusal in node.output().splitlines()[-1]


def test_transactions_in_flight_in_format_3_end_whole(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Its cross-shard entries have another content. All nodes are killed under load, so some are undecided."""
    with UpgradableCluster(tmp_path, **SETTINGS).use(sources_of(SECOND_RELEASE, tmp_path_factory)).start() as cluster:
        open_accounts(cluster)
        close_ring(cluster)
        with Workload(cluster, seed=1) as work:
            start_clients(work, per_node=1)
            wait_for(lambda: work.wrong or has_done_enough(work), "there is something to be checked")
            for node in cluster.nodes:
                node.kill()
        check_end(cluster.use(None).start(), work)
    check_history(work)


def test_backups_restore_whole_into_any_number_of_shards(released: Released, tmp_path: Path) -> None:
    nodes = len(released.cluster.nodes)
    with Cluster(tmp_path, nodes, shards=2 if nodes == 1 else 1, disk_ballast_bytes=0).start() as cluster:
        makoctl(ROOT, cluster[1], "check", released.backup)
        makoctl(ROOT, cluster[1], "restore", released.backup)
        assert_every_node_has(cluster, released.data)


def test_options_and_the_resp_package_remain(release: Path) -> None:
    released, present = (set(run_python(tree, "-c", STATIC_INTERFACES).splitlines()) for tree in (release, ROOT))
    assert {"main --repair", "main follow --port", "makoctl restore --replace", "resp.replies Error"} <= released
    removed = ("makoctl switchover --stopped",)  # it was only for a source at feature level 9
    assert not sorted(name for name in released - present if not name.startswith(removed))


def test_make_targets_remain(release: Path) -> None:
    released, present = (re.findall(r"^([a-z-]+):", (tree / "Makefile").read_text(), re.M) for tree in (release, ROOT))
    assert "run" in released
    assert not set(released) - set(present)


@pytest.mark.parametrize("name", ["single.yml", "3replica.yml", "3shard.yml"])
def test_configuration_files_remain_valid(release: Path, name: str) -> None:
    assert "is valid" in run_python(ROOT, "-m", "makoredis", "--check-config", "--config", release / "conf" / name)
