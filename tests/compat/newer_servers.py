"""Starts Redis 8.8 and Valkey 9.1, which decide the replies to what the `redis-server` on the PATH lacks.

MAKOREDIS_REDIS_8 and MAKOREDIS_VALKEY name the two programs. Without them the tests are skipped, unless
MAKOREDIS_REQUIRE_NEWER_SERVERS is set. A test module imports the fixtures that it uses.
"""

import os
import subprocess
from contextlib import contextmanager
from random import Random

import pytest

from tests.compat.conftest import _wait_for, connect
from tests.compat.harness import Differential, InProcessSide, NetworkSide

ROUNDS = int(os.environ.get("DIFFERENTIAL_EXAMPLES", "40"))


def program(variable):
    """Returns the path that an environment variable names, or skips the test."""
    path = os.environ.get(variable, "")
    if not os.access(path, os.X_OK):
        assert not os.environ.get("MAKOREDIS_REQUIRE_NEWER_SERVERS"), f"{variable} names no program"
        pytest.skip(f"{variable} names no program")
    return path


@contextmanager
def running(variable, folder, *options):
    """Yields the server's socket."""
    path = folder / "s.sock"
    fixed = ["--port", "0", "--unixsocket", path, "--save", "", "--dir", folder, "--enable-debug-command", "yes"]
    process = subprocess.Popen([program(variable), *fixed, *options], stdout=subprocess.DEVNULL)
    try:
        _wait_for(path, process)
        yield path
    finally:
        process.terminate()
        process.wait()


def _differential(variable, tmp_path_factory):
    with running(variable, tmp_path_factory.mktemp("newer")) as path:
        theirs = NetworkSide(lambda: connect(path))
        yield Differential(InProcessSide(), theirs)
        theirs.close()


@pytest.fixture(scope="module")
def redis_8(tmp_path_factory):
    """Compares our commands, in process, with those of Redis 8.8."""
    yield from _differential("MAKOREDIS_REDIS_8", tmp_path_factory)


@pytest.fixture(scope="module")
def valkey(tmp_path_factory):
    """Compares our commands, in process, with those of Valkey 9.1."""
    yield from _differential("MAKOREDIS_VALKEY", tmp_path_factory)


def drawn(grammar, blanks, length=40):
    """Yields random sequences of a grammar's lines.

    In a line, `a|b` is a choice that may be empty, and `a,b` is two words. A word that is in `blanks` stands for one of
    the texts there.
    """
    lines = [line.split() for line in grammar.strip().splitlines()]
    for seed in range(ROUNDS):
        rng = Random(seed)
        yield [_request(rng, rng.choice(lines), blanks) for _ in range(length)]


def _request(rng, line, blanks):
    words = [word for choice in line for word in rng.choice(choice.split("|")).split(",") if word]
    return [rng.choice(blanks[word]) if word in blanks else word for word in words]


def tokens_of(arguments):
    """Returns the keywords among the arguments that COMMAND DOCS gives."""
    own = {each[b"token"].upper() for each in arguments if each.get(b"token")}
    return own.union(*(tokens_of(each.get(b"arguments", [])) for each in arguments))
