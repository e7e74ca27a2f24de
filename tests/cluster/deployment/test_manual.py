"""The manual's examples run, and print what the pages show. The README's are in `test_tour`."""

import re
import shlex
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from makoredis.admin.ctl import makoctl, options
from makoredis.base.config import load_config
from tests.cluster.archiving import ctl
from tests.cluster.deployment.test_tour import READY, Desk, steps_of
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, wait_for
from tools.ports import free_ports

BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PAGES = ("operations", "shards", "regions", "recovery", "security", "connecting", "monitoring", "tuning")
OPERATIONS = "".join((ROOT / f"docs/{page}.md").read_text(encoding="utf-8") for page in PAGES)


def blocks(page: str, language: str) -> list[str]:
    return [text for name, text in BLOCK.findall(page) if name == language]


@pytest.mark.skipif(not (shutil.which("redis-cli") and shutil.which("make")), reason="needs redis-cli and make")
def test_getting_started_works_in_order(tmp_path: Path) -> None:
    desk = Desk(tmp_path)
    page = desk.with_free_ports((ROOT / "docs/getting-started.md").read_text(encoding="utf-8"))
    try:
        for block in BLOCK.finditer(page):
            if block[1] == "python":
                subprocess.run([sys.executable, "-c", 2 * block[2]], check=True, timeout=WAIT_SECONDS)
                continue
            for step in steps_of(block[0]):
                if any(map(READY.search, step.shown)):
                    desk.start(step)
                else:
                    assert desk.run(step) == step.shown, step.command
        assert desk.servers[0].wait(WAIT_SECONDS) == 0
    finally:
        desk.close()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("manual"), 3, shards=3, disk_ballast_bytes=0)
    for node, port in zip(cluster.nodes, free_ports(3)):
        node.settings["http_port"] = port
    cluster.write_config()
    with cluster.start().wait_spread():
        yield cluster


def test_the_recipes_work_in_order(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Runs each `$ makoctl` line. Shown lines are printed, except for the rows of tables, whose values vary."""
    monkeypatch.chdir(tmp_path)
    with cluster[1].client() as client:
        data = {f"key:{number}".encode(): b"%d" % number for number in range(50)}
        client.mset(data)
    recipes = [f"```\n{text}```" for text in blocks(OPERATIONS, "") if text.startswith("$ makoctl")]
    assert recipes
    for step in (step for recipe in recipes for step in steps_of(recipe)):
        words = shlex.split(step.command.replace("--port 6381", f"--port {cluster[2].port}"))
        assert makoctl.main(["--port", str(cluster[1].port), *words[1:]]) == 0, (step.command, capsys.readouterr())
        printed = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
        for line in step.shown:
            if not re.match(r"\d+  ", line):
                pattern = re.escape(" ".join(line.split())).replace("…", ".*")
                assert any(re.fullmatch(pattern, each) for each in printed), (step.command, line, printed)
    assert cluster[3].contents(is_replica=False) == data


ON_ANY_DEPLOYMENT = """
slots; snapshot; finalize; add-shard; rebalance --dry-run; rebalance; reshard 0 99 1; remove-shard LAST;
backup monday.backup; check monday.backup; restore --replace monday.backup; restore --match * monday.backup;
each CONFIG SET timeout 600; each CONFIG SET masterauth SECRET; each CONFIG REWRITE; each MAKO ARCHIVE FORGET NAME
"""
ON_SEVERAL_NODES = """
plan; balancer off; balancer on; set preferred_leader 1; unset preferred_leader; transfer 1; transfer 1 --shard all;
spread; drain 1; undrain 1
"""


@pytest.mark.parametrize(("nodes", "shards"), [(1, 1), (3, 1), (3, 2)], ids=["one node", "replicas", "shards"])
def test_the_commands_work_on_every_deployment(tmp_path: Path, nodes: int, shards: int) -> None:
    """Those that concern several nodes tell a standalone one how to get more."""
    with Cluster(tmp_path, nodes, shards=shards, disk_ballast_bytes=0).start().wait_spread() as cluster:
        node, data = cluster[1], {b"key:%d" % number: b"%d" % number for number in range(50)}
        node.client().mset(data)
        wait_for(lambda: ctl("-p", node.port, "status")["health"]["verdict"] == "healthy", "all nodes are up")
        node.client().execute_command("ACL", "SETUSER", "operator", "on", ">word", "+mako")
        operator = ("--user", "operator", "--password", "word")
        for line in ON_SEVERAL_NODES.split(";"):
            outcome = ctl("-p", node.port, *operator, *line.split(), status=int(nodes == 1))
            assert nodes > 1 or "add a node with `makoredis --join" in outcome["error"]
        for line in ON_ANY_DEPLOYMENT.replace("LAST", str(shards + 1)).replace("monday", f"{tmp_path}/day").split(";"):
            login = () if line.split()[0] in ("backup", "restore", "each") else operator
            outcome = ctl("-p", node.port, *login, *line.split())
            assert "each" not in line or len(outcome["answers"]) == nodes
        assert node.contents(is_replica=False) == data


def test_the_metrics_and_fields_to_watch_exist(cluster: Cluster) -> None:
    section = (ROOT / "docs/monitoring.md").read_text(encoding="utf-8").split("## Read the log")[0]
    first_cells = "".join(re.findall(r"^\|[^|]*", section, re.MULTILINE))
    named = {*re.findall(r"`([a-z]+_\w+)", first_cells), *re.findall(r"makoredis_\w+", section)}
    assert named
    found = {"disk_free_bytes_min"}  # a setting
    for node in cluster.nodes:
        found |= {re.sub(r"\d+$", "N", field) for field in node.info("everything")}
        with urllib.request.urlopen(f"http://127.0.0.1:{node.settings['http_port']}/metrics") as response:
            found |= set(re.findall(r"^(?:# TYPE )?(\w+)", response.read().decode(), re.MULTILINE))
    assert not named - found


def test_the_commands_for_other_machines_are_valid() -> None:
    lines = [line for text in blocks(OPERATIONS, "") for line in text.splitlines() if re.match(r"makoctl [^[]", line)]
    assert lines
    for line in lines:
        assert options.parse(shlex.split(line)[1:]).command in line


@pytest.mark.parametrize("text", blocks(OPERATIONS, "yaml"), ids=lambda text: text.split()[2].strip("{:"))
def test_the_configuration_examples_are_valid(text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MAKOREDIS_SECRET", "secret")
    file = tmp_path / "example.yml"
    file.write_text(text, encoding="utf-8")
    assert [node.name for node in load_config(file).nodes] == list(yaml.safe_load(text)["nodes"])
