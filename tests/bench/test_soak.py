"""`makobench soak`, and the Redis with replicas that `makobench run` can start."""

import json
import subprocess

import pytest

from makobench import cli
from makobench.request import command, confirmed, multi
from makobench.soak import MEMORY, TOLERANCES, keeps_rising
from tools.server_command import server_command

ROUNDS = range(120)


@pytest.mark.parametrize(
    ("values", "is_rising"),
    [
        ([100 + at / 10 for at in ROUNDS], True),
        ([100 + at / 10 + at % 7 * 5 for at in ROUNDS], True),
        ([100 + at % 7 * 5 for at in ROUNDS], False),
        ([100 + at % 50 for at in ROUNDS], False),
        ([100 + min(at, 50) for at in ROUNDS], False),
        ([100 + at / 1000 for at in ROUNDS], False),
    ],
    ids=["leak", "leak under a sawtooth", "sawtooth", "long sawtooth", "cache", "drift"],
)
def test_only_a_figure_that_keeps_rising_fails(values, is_rising):
    assert keeps_rising(values, *TOLERANCES[MEMORY]) == is_rising


@pytest.mark.release
def test_a_short_soak_samples_every_node(tmp_path, capsys):
    options = ["--minutes", "0.4", "--rate", "100", "--shards", "3", "--out", str(tmp_path)]
    cli.main(["soak", *options, "--makoredis", " ".join(server_command())])
    curves = json.loads((tmp_path / "soak.json").read_text())["curves"]
    assert {name: len(values) for name, values in curves[MEMORY].items()} == {"n1": 8, "n2": 8, "n3": 8}
    assert "descriptors of n3" in capsys.readouterr().out and (tmp_path / "soak.png").stat().st_size


def test_only_writes_wait_for_the_replicas():
    reads = frozenset([b"get", b"multi", b"exec"])
    for request in (command("", "GET", "a"), multi("", ("GET", "a"), ("GET", "b"))):
        assert confirmed(request, reads) == request
    for request in (command("", "SET", "a", 1), multi("", ("GET", "a"), ("INCR", "b"))):
        found = confirmed(request, reads)
        assert found.replies == request.replies + 1 and b"WAITAOF" in found.data.removeprefix(request.data)


@pytest.mark.redis
def test_a_replicated_redis_is_measured_or_refused_for_its_version(capsys):
    status = cli.main(["run", "app", "--keys=100", "--seconds=0.2", "--prepared=100", "--redis-replicated"])
    output = capsys.readouterr()
    if " v=7.0." in subprocess.check_output(["redis-server", "--version"], text=True):
        assert status == 1 and "7.2 or later" in output.err
    else:
        assert status == 0 and "two replicas" in output.out
