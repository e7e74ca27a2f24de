"""A certificate's end is logged ahead of time, and degrades health once it has come."""

import shutil
import time

import pytest

from makoredis.base.tls import TlsSettings
from tests.certificates import Authority
from tests.sim.cluster.health import health, recorder_of
from tests.sim.cluster.node import EPOCH_US
from tests.sim.cluster.world import World


@pytest.mark.parametrize(("name", "is_directory"), [("server", False), ("ca", False), ("ca", True)])
def test_a_certificate_that_lives_for_a_day(tmp_path, name, is_directory):
    world = World(size=1)
    process = world.node(1)

    def load(folder, days):
        authority = Authority(folder, days if name == "ca" else 1000)
        files = authority.issue("server", days=days if name == "server" else 1000)
        copy = shutil.copy(authority.certificate, folder / "0123abcd.0")
        trusted = {"authorities_directory": str(folder)} if is_directory else {"authorities": str(copy)}
        process.server.config.tls.load(TlsSettings(*files, **trusted), has_peers=True)

    def after(hours):
        process.lines.clear()
        process.skew_us = int((time.time() + 3600 * hours) * 1e6) - EPOCH_US
        recorder_of(process)._look(process.wall_us() / 1e6)
        return [line.partition(": ")[2].partition(" at ")[0] for line in process.lines], health(world, 1)[0]

    load(tmp_path / "old", 1)
    assert after(20) == ([], "healthy")
    assert after(22) == ([f"the {name} certificate expires"], "healthy")
    assert after(23) == ([], "healthy")
    assert after(25) == ([f"the {name} certificate expired"], "degraded")
    assert health(world, 1)[1] == [f"the {name} certificate of node 1 has expired"]
    load(tmp_path / "new", 3)
    assert after(25) == ([], "healthy")
