"""A command that a tool advises keeps the options that matter."""

from pathlib import Path

import pytest

from makoredis.admin.ctl.options import parse
from makoredis.admin.tools import follow
from makoredis.admin.tools.standby import follow_options
from makoredis.base.config import FileConfig, NodeConfig
from makoredis.boot.join.repair import advice


@pytest.mark.parametrize(
    ("given", "advised"),
    [
        ("", ""),
        ("--users -a secret", "--users"),
        ("--node-log-max 2kb", "--node-log-max 2048"),
        ("--user b", "--user b --source-user b"),
        ("--user b --source-user a", "--user a --source-user b"),
        ("--tls --cacert b.crt", "--tls --cacert b.crt --source-tls --source-cacert b.crt"),
        ("--source-tls --source-insecure", "--tls --insecure"),
        ("--tls --source-tls --source-cert a.crt --source-key a.key", "--tls --cert a.crt --key a.key --source-tls"),
    ],
)
def test_the_follow_after_a_switchover_has_the_sides_exchanged(given: str, advised: str) -> None:
    words = follow_options(parse(["switchover", "--from", "a:1", *given.split()]))
    assert list(words) == advised.split()
    assert follow._parser().parse_args(["b:1", *words]).users == ("--users" in given)


def test_a_repair_is_advised_for_the_same_directory() -> None:
    file = FileConfig(path=Path("my nodes.yml"), nodes=[NodeConfig("n1", 1), NodeConfig("n2", 2)])
    assert "makoredis --config 'my nodes.yml' --node n1 --dir /data --repair " in advice(file, "n1", directory="/data")
