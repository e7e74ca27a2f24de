"""Servers for makobench to run against."""

import shlex
import subprocess
import sys

import pytest

from makobench.servers import start_makoredis, topology_of
from tools.server_command import ROOT, server_command

PROGRAM = ["--makoredis", shlex.join(server_command())]


def makobench(*words, timeout=300):
    command = [sys.executable, "-m", "makobench", *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=timeout)


@pytest.fixture(scope="package")
def node():
    with start_makoredis("node", topology_of(1, durability="memory"), server_command()) as deployment:
        yield deployment


@pytest.fixture
def client(node):
    """Of the node, which is empty."""
    with node.target.client() as client:
        client.flushall()
        yield client
