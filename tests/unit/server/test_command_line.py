"""What the command line refuses before anything is started, and how that is interrupted."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from makoredis.command_line import main

CONF = Path(__file__).parents[3] / "conf"
CLUSTER = CONF / "3replica.yml"


@pytest.mark.parametrize(
    "option", [("--port", "7000"), ("--dir", "data"), ("--bind", "127.0.0.2"), ("--durability", "interval")]
)
def test_an_option_of_one_node_when_all_are_started(
    option: tuple[str, str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("makoredis.command_line.launch", lambda *_: pytest.fail("the nodes are started all the same"))
    assert main(["--config", str(CLUSTER), *option]) == 1
    assert capsys.readouterr().err == (
        f"makoredis: {option[0]} is for one node; add --node NAME, or set it in {CLUSTER}\n"
    )


def test_several_nodes_are_fine_to_check(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--config", str(CLUSTER), "--check-config"]) == 0
    assert capsys.readouterr().out.startswith("the configuration is valid\ncluster: makoredis\n")


def test_a_node_is_one_of_a_file(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--node", "n1"]) == 1
    assert capsys.readouterr().err == "makoredis: --node needs --config FILE\n"


def test_no_durability_in_a_cluster_is_refused_wherever_it_is_said(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "makoredis.yml"
    nodes = "nodes: {n1: {port: 7001, dir: a}, n2: {port: 7002, dir: b}}\n"
    file.write_text(nodes)
    one = ["--config", str(file), "--node", "n1", "--check-config"]
    assert main([*one, "--durability", "memory"]) == 1
    rest = "'memory' is for a single node with one shard; use 'interval' or 'sync'\n"
    assert capsys.readouterr().err == f"makoredis: --durability: {rest}"
    file.write_text(nodes + "durability: memory\n")
    assert main(one) == 1
    assert capsys.readouterr().err == f"makoredis: {file}: durability: {rest}"
    assert main([*one, "--durability", "interval"]) == 0


def test_shards_take_nodes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "makoredis.yml"
    file.write_text("shards: 3\n")
    assert main(["--config", str(file), "--check-config"]) == 1
    assert capsys.readouterr().err == (
        f"makoredis: {file}: shards: 3 needs `nodes`, for example: 'nodes: {{n1: {{id: 1}}}}'\n"
    )
    file.write_text("shards: 3\nnodes: {n1: {id: 1}}\n")
    assert main(["--config", str(file), "--check-config"]) == 0


def test_redirections_name_other_nodes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "makoredis.yml"
    file.write_text("nodes: {n1: {port: 1, dir: a}, n2: {port: 2, dir: b}}\nredirect: moved\nshows_cluster: false\n")
    assert main(["--config", str(file), "--check-config"]) == 1
    assert "needs shows_cluster: true" in capsys.readouterr().err


@pytest.mark.parametrize(("command", "module"), [("main", "command_line"), ("makoctl", "admin.ctl.makoctl")])
def test_ctrl_c_while_modules_are_loaded_ends_the_process_in_silence(command: str, module: str) -> None:
    interrupted = f"""
import os, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)  # it may be ignored where the tests run
from makoredis.__main__ import {command}

class Finder:
    def find_spec(self, name, path, target=None):
        if name == "makoredis.{module}":
            os.kill(os.getpid(), signal.SIGINT)

sys.meta_path.insert(0, Finder())
{command}()
"""
    done = subprocess.run([sys.executable, "-c", interrupted], capture_output=True, timeout=60)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, b"", b"")
