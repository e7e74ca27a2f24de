"""Earlier versions, taken from the git history and run uncompiled beside the present code."""

import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, Node

RELEASE = "da17fdfb69a5f5db5e767368b8f1a8bf087e1941"
SECOND_RELEASE = "3a6a1d6122679d576ca50bb1a872f5295b89d51f"
THIRD_RELEASE = "425cd0b5ab1ea2bda78a458edbc9705f49acbb99"
FOURTH_RELEASE = "757a84f2ec21baf2b1a923baac56d43684c9b2fc"
FIFTH_RELEASE = "414776bcc730510d001547c8f2c09a6c879b8321"
SIXTH_RELEASE = "5018f783daa8d8f46360948a207e63f58570951a"
SEVENTH_RELEASE = "c56b42c5d2084bd679be1d4cbb49c12613929fee"
EIGHTH_RELEASE = "a6562153f3c9bd0bf2180bc278ef0cc67bc4e41d"
NINTH_RELEASE = "7004ffed05b6d60398ae72adcd7072361981216d"
TENTH_RELEASE = "73eeed7040aebc7411b2639b56c61c276a90a675"
ELEVENTH_RELEASE = "095842294d2d1d6a30411dadceba9dde7d0795cb"
LAST_RELEASE = ELEVENTH_RELEASE
_FOR_THE_FIRST_RELEASES = """
import importlib.util, socket, sys
socket.TCP_NOTSENT_LOWAT = 25
if not importlib.util.find_spec("plyvel"):
    sys.modules["plyvel"] = importlib.import_module("plyvel_next")
"""
"""The first two releases know no fork of plyvel, and use a name that conda's `socket` lacks."""


@cache
def extract_release(folder: Path, commit: str = RELEASE) -> Path:
    """Writes the release's sources into a folder, once. Skips the test in a copy without history, except in CI."""
    folder.mkdir(exist_ok=True)
    command = ["git", "archive", commit, "makoredis", "resp", "conf", "Makefile"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True)
    if archive.returncode:
        give_up = pytest.fail if os.environ.get("CI") else pytest.skip
        give_up(f"the release is not in the git history (git fetch --unshallow): {archive.stderr.decode()}")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    if commit in (RELEASE, SECOND_RELEASE):
        (folder / "sitecustomize.py").write_text(_FOR_THE_FIRST_RELEASES)
    return folder


def _python_in(tree: Path, *words: object) -> dict[str, Any]:
    """Arguments for `subprocess` that run Python on the sources in a tree, whatever is installed."""
    environment = {**os.environ, "PYTHONPATH": str(tree)}
    if tree != ROOT:  # an extracted tree is temporary, and compiling it takes most of each start
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
    return {"args": [sys.executable, "-u", *map(str, words)], "cwd": tree, "env": environment}


def run_python(tree: Path, *words: object) -> str:
    """The output of Python, run on the sources in a tree. It has to succeed."""
    done = subprocess.run(**_python_in(tree, *words), capture_output=True, text=True, timeout=2 * WAIT_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def makoctl_module(tree: Path) -> str:
    """The module that runs the makoctl in a tree. It has moved between releases."""
    is_old = (tree / "makoredis/admin/makoctl.py").exists()
    return "makoredis.admin.makoctl" if is_old else "makoredis.admin.ctl.makoctl"


def run_makoctl(tree: Path, *words: object) -> str:
    return run_python(tree, "-m", makoctl_module(tree), *words)


class UpgradableNode(Node):
    """A node that runs the release or the present code, on the same files."""

    release: Path | None = None
    """The sources that the next start runs; None for the present code."""

    def start(self, *options: str) -> Node:
        if self.release is None:
            return super().start(*options)
        command = _python_in(self.release, "-m", "makoredis", "--config", self.config, "--node", self.name, *options)
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(**command, stdout=log, stderr=log)
        return self


class UpgradableCluster(Cluster):
    node_class = UpgradableNode

    def use(self, release: Path | None) -> "UpgradableCluster":
        """Chooses the sources that nodes run from their next start on; None for the present code."""
        for node in self.nodes:
            node.release = release
        return self
