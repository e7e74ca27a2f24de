"""A takeover's record is not taken for that of another source, or for that of restored data."""

import pytest

from tests.cluster.archiving import ctl
from tests.compat import test_takeover
from tests.compat.test_follow import following
from tests.compat.test_follow_completeness import port_of, stop
from tests.compat.test_rdb_tool import real_server
from tests.compat.test_takeover import follow_once
from tools.ports import free_ports

real, target, log = test_takeover.real, test_takeover.target, test_takeover.log


@pytest.fixture
def other(tmp_path):
    (folder := tmp_path / "other").mkdir()
    with real_server(folder) as client:
        yield client


@pytest.mark.long
def test_a_killed_takeover_whose_source_has_a_new_address_and_id(real, other, target, log):
    real.mset({"stays": 1, "goes": 1})
    other.set("stays", 2)
    with following(real, target, log):
        pass
    status, text = follow_once(other, target, log, "--replace")
    assert status == 1 and "may have left them" in text, text
    target.client().flushall()
    assert follow_once(other, target, log, "--verify")[0] == 0
    assert not ctl("-p", target.port, "status")["takeovers"]


def test_a_second_source_at_the_same_address_is_refused(real, other, target, log, tmp_path):
    real.set("first", 1)
    with following(real, target, log) as process:
        real.config_set("port", free_ports(1)[0])
        other.config_set("port", port_of(real))
        status, text = follow_once(real, target, tmp_path / "second", "--replace")
        assert status == 1 and "an address of its own" in text, text
        other.config_set("port", port_of(other))
        real.config_set("port", port_of(real))
        assert stop(process, log)[0] == 0
    assert target.client().keys() == [b"first"]


def test_a_whole_restore_ends_the_takeover(real, target, log, tmp_path):
    target.client().set("own", 1)
    ctl("-p", target.port, "backup", tmp_path / "backup")
    with following(real, target, log) as process:
        real.flushall()
        assert process.wait(60) == 1
    ctl("-p", target.port, "restore", "--replace", tmp_path / "backup")
    assert not ctl("-p", target.port, "status")["takeovers"]
