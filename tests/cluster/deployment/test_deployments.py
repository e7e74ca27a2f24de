"""The Kubernetes manifest and the compose file: their command lines and files, run as processes.

Each pod or service gets a loopback address in place of its name and of the wildcard, and a folder for its volume.
"""

import re
import shutil
from pathlib import Path

import pytest
import yaml

from makoredis.command_line import main
from tests.cluster.operations.test_health import _get
from tests.cluster.processes import ROOT, Command, Commands, wait_for
from tools.ports import free_ports

DEPLOY = ROOT / "conf" / "deploy"
DOCUMENTS = list(yaml.safe_load_all((DEPLOY / "kubernetes.yml").read_text("utf-8")))
OBJECTS = {each["kind"]: each for each in DOCUMENTS}
(CONTAINER,) = OBJECTS["StatefulSet"]["spec"]["template"]["spec"]["containers"]
SECRET = {key: text for each in DOCUMENTS for key, text in each.get("stringData", {}).items()}
ZONES = ("a", "b", "", "")
"""Of the pods. A cluster without zone labels passes an empty one."""


def _mount(folder: Path, shards: int = 1) -> Path:
    """Writes the Secrets' files, with both secrets filled in. Returns the configuration file."""
    for name, text in (SECRET | {"password": "word", "masterauth": "other"}).items():
        (folder / name).write_text(text.replace("/conf/", f"{folder}/").replace("shards: 1\n", f"shards: {shards}\n"))
    return folder / "makoredis.yml"


def _hosts(commands: Commands, count: int, password: str) -> list[Command]:
    nodes = [commands.new() for _ in range(count)]
    for at, node in enumerate(nodes):
        node.host, node.port, node.password = f"127.0.0.{at + 1}", nodes[0].port, password
    return nodes


def _start(node: Command, words: list[str], names: dict[str, str]) -> None:
    (node.http_port,) = free_ports(1)
    local = {"=/data": f"={node.data}", "6380": str(node.port), "9380": str(node.http_port), **names}
    local |= {"* -::*": node.host, "0.0.0.0": node.host}
    pattern = re.compile("|".join(map(re.escape, sorted(local, key=len, reverse=True))))
    node.run(*(pattern.sub(lambda found: local[found[0]], word) for word in words))


def _start_pod(pods: list[Command], number: int, file: Path) -> None:
    names = {f"makoredis-{at}.makoredis": pod.host for at, pod in enumerate(pods)}
    names["$(POD_NAME).makoredis.$(POD_NAMESPACE).svc"] = pods[number].host
    names["$(ZONE)"] = ZONES[number]
    names["=makoredis:6380"] = "=" + ",".join(pod.address for pod in pods)  # the headless service
    _start(pods[number], CONTAINER["args"], {**names, "/conf/makoredis.yml": str(file)})


def _wait_until_ready(nodes: list[Command]) -> None:
    wait_for(lambda: all(_get(node.http_port, "/ready", node.host)[0] == 200 for node in nodes), "the nodes are ready")


def _holders(node: Command) -> list[list[int]]:
    return [[each["node"] for each in shard["replicas"]] for shard in node.status()["shards"]]


def test_the_manifests_command_line_is_valid(tmp_path: Path) -> None:
    file = _mount(tmp_path)
    variables = [each["name"] for each in CONTAINER["env"]]
    words = [re.sub(rf"\$\(({'|'.join(variables)})\)", "x", word) for word in CONTAINER["args"]]
    assert main([*words, "--config", str(file), "--dir", str(tmp_path / "data"), "--check-config"]) == 0


@pytest.mark.parametrize("name", ["password", "masterauth"])
def test_the_manifest_starts_no_node_until_its_secrets_are_filled_in(tmp_path: Path, name: str, capsys) -> None:
    file = _mount(tmp_path)
    (tmp_path / name).write_text(SECRET[name])
    assert main(["--config", str(file), "--dir", str(tmp_path / "data"), "--check-config"]) == 1
    assert f"{name} is empty" in capsys.readouterr().err


def test_the_manifest_fits_the_schema() -> None:
    validator = pytest.importorskip("kubernetes_validate.utils")
    for each in DOCUMENTS:
        validator.validate(each, validator.latest_version(), strict=True)


@pytest.mark.parametrize("unit", sorted(DEPLOY.glob("*.service")), ids=lambda path: path.name)
def test_a_unit_says_how_to_install_its_program(unit: Path) -> None:
    text = unit.read_text("utf-8")
    program = Path(text.partition("ExecStart=")[2].split()[0])
    assert re.search(rf"(?m)^#   ln -sf .*/bin/{program.name} .*{program.parent}/$", text)


def test_the_manifest_keeps_the_shards_of_an_earlier_one(tmp_path: Path) -> None:
    file, values = _mount(tmp_path, shards=3), {f"key:{number}": b"%d" % number for number in range(20)}
    with Commands(tmp_path) as commands:
        pods = _hosts(commands, 3, "word")
        for number in range(3):
            _start_pod(pods, number, file)
        wait_for(lambda: pods[0].voters() == [1, 2, 3] and _holders(pods[0]) == [[1, 2, 3]] * 3, "three replicas")
        _wait_until_ready(pods)
        assert pods[0].client().mset(values)
        _mount(tmp_path)
        for number, pod in enumerate(pods):
            pod.kill()
            if pod is pods[-1]:
                shutil.rmtree(pod.data)
            _start_pod(pods, number, file)
            wait_for(lambda pod=pod: _get(pod.http_port, "/ready", pod.host)[0] == 200, "the pod is ready")
        assert [len(nodes) for nodes in _holders(pods[2])] == [3] * 3
        assert pods[2].client().mget(list(values)) == list(values.values())


def test_pods_form_one_cluster_and_pod_0_returns_from_an_empty_volume_as_a_new_node(tmp_path: Path) -> None:
    file = _mount(tmp_path)
    with Commands(tmp_path) as commands:
        pods = _hosts(commands, OBJECTS["StatefulSet"]["spec"]["replicas"], "word")
        for number in range(3):
            _start_pod(pods, number, file)
        wait_for(lambda: pods[0].voters() == [1, 2, 3] and _holders(pods[0]) == [[1, 2, 3]], "three replicas")
        assert [node["zone"] for node in pods[0].status()["nodes"] if node["zone"]] == ["a", "b"]
        _wait_until_ready(pods)
        assert pods[0].client().mset({"a": 1, "b": 2})
        for pod in pods:
            pod.kill()
        shutil.rmtree(pods[0].data)
        _start_pod(pods, 0, file)
        wait_for(lambda: "waiting to join" in pods[0].output(), "pod 0 waits for the others")
        for number in (1, 2):
            _start_pod(pods, number, file)
        wait_for(lambda: _get(pods[0].http_port, "/ready")[0] == 200, "pod 0 is ready")
        assert _holders(pods[1]) == [[2, 3, 4]] and pods[1].members() == [2, 3, 4], "only now may another pod go"
        wait_for(lambda: pods[0].members() == [2, 3, 4] == pods[0].voters(), "node 4 replaces node 1")
        assert pods[0].node_id() == 4
        assert pods[0].client().mget("a", "b") == [b"1", b"2"]


@pytest.mark.long
def test_a_further_pod_gets_its_share_of_the_shards(tmp_path: Path) -> None:
    file = _mount(tmp_path, shards=12)
    with Commands(tmp_path) as commands:
        pods = _hosts(commands, 4, "word")
        for number in range(3):
            _start_pod(pods[:3], number, file)
        wait_for(lambda: _holders(pods[0]) == [[1, 2, 3]] * 12, "three replicas of each shard", 180)
        _start_pod(pods, 3, file)
        wait_for(lambda: sum(4 in nodes and len(nodes) == 3 for nodes in _holders(pods[0])) == 9, "an even share", 180)


def test_the_services_of_the_compose_file_form_one_cluster(tmp_path: Path) -> None:
    services = yaml.safe_load((DEPLOY / "compose.yml").read_text("utf-8"))["services"]
    with Commands(tmp_path) as commands:
        nodes = _hosts(commands, len(services), "word")
        names = {name: node.host for name, node in zip(services, nodes)}
        for node, service in zip(nodes, services.values()):
            assert (DEPLOY / service["build"] / "Dockerfile").exists()
            program, *words = [*service["entrypoint"], *service["command"]]
            assert program == "makoredis"
            _start(node, [re.sub(r"\$\{MAKOREDIS_.*\}", "word", word) for word in words], names)
        wait_for(lambda: nodes[2].voters() == [1, 2, 3], "three replicas")
        wait_for(lambda: nodes[1].client().set("k", "v"), "the first write is taken")
        assert nodes[2].client().get("k") == b"v"
