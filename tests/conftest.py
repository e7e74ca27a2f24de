"""Real makoredis servers for all tests that want one."""

import gc
import os
import shutil
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from itertools import chain, count
from unittest.mock import patch

import pytest
from hypothesis import settings

from tests import sampling
from tests.certificates import Authority
from tests.cluster.processes import ServerProcess
from tests.differential_cluster import NODES, SHARDS, follower_port
from tools.ports import free_ports

# A deadline per example measures how busy the machine is, not whether the code is right.
# The same examples in every run: a run must not fail by chance. DIFFERENTIAL_EXAMPLES asks for new ones, and more.
settings.register_profile("makoredis", deadline=None, derandomize="DIFFERENTIAL_EXAMPLES" not in os.environ)
settings.load_profile("makoredis")

# Full collections are rare, as in a server. By default they take most of the time of a test that builds many objects.
gc.set_threshold(700, 10, 100)

ServerFactory = Callable[..., ServerProcess]
_STATES = count()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", sampling.MARKER)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The marks have to be there before `-m` selects by them."""
    sampling.mark_the_rest(items)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Modules and test items live as long as the process. Unless frozen, they cost each full collection 0.3 s."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """With `--durations`, also the slowest files: the Makefile divides the tests by file."""
    seconds = Counter[str]()
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            seconds[report.nodeid.partition("::")[0]] += report.duration
    if terminalreporter.config.option.durations and seconds:
        terminalreporter.section(f"slowest files, of {seconds.total():.0f} s in all")
        for name, total in seconds.most_common(25):
            terminalreporter.line(f"{total:.0f} s {name}")


@pytest.fixture(autouse=True)
def own_tool_state(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Tools remember no members from another test, and use no profile of the person who runs the tests."""
    with patch.dict(os.environ, XDG_STATE_HOME=str(tmp_path_factory.getbasetemp() / f"state-{next(_STATES)}")):
        for name in ("STATE_DIRECTORY", "MAKOREDIS_PROFILE", "MAKOREDIS_ADDRESSES"):
            os.environ.pop(name, None)
        yield


@pytest.fixture(autouse=True)
def real_system_afterwards() -> Iterator[None]:
    """A simulation replaces the operating system for the whole process, in whichever folder its test is."""
    yield
    if (module := sys.modules.get("tests.sim.cluster.system")) is not None:
        module.System.shut_down()


@pytest.fixture(scope="session")
def makoredis_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """One server that the tests of a session share: leave its configuration as it was.

    The environment may give it several shards and nodes (`tests.differential_cluster`).
    """
    if NODES > 1:
        folder = tmp_path_factory.mktemp("makoredis")
        with follower_port(folder) as port:
            server = ServerProcess(folder)
            server.port = port
            yield server
        return
    node = {"id": 1, "peer_port": free_ports(1)[0]}
    options = {"shards": SHARDS, "nodes": {"n1": node}} if SHARDS > 1 else {}
    with ServerProcess(tmp_path_factory.mktemp("makoredis"), settings=options) as server:
        yield server


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    """Whose certificates servers and clients have in tests of TLS."""
    if shutil.which("openssl") is None:
        pytest.skip("no openssl program to make certificates with")
    return Authority(tmp_path_factory.mktemp("certificates") / "own")


@pytest.fixture(scope="session")
def makoredis_auth_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """The same with the password `secret`."""
    with ServerProcess(tmp_path_factory.mktemp("makoredis"), parameters={"requirepass": "secret"}) as server:
        yield server


@pytest.fixture(scope="session")
def shared_s3_models() -> Iterator[None]:
    """Each boto3 session of this process would parse the description of S3 again, which takes a tenth of a second."""
    import botocore.session

    with patch.object(botocore.session, "create_loader", cache(botocore.session.create_loader)):
        yield


@pytest.fixture
def new_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerFactory]:
    """Makes servers of a test's own, with the arguments of `ServerProcess` behind the folder. Not started yet."""
    servers: list[ServerProcess] = []

    def make(**options: object) -> ServerProcess:
        servers.append(ServerProcess(tmp_path_factory.mktemp("own"), **options))  # type: ignore[arg-type]
        return servers[-1]

    yield make
    for server in servers:
        server.kill()
