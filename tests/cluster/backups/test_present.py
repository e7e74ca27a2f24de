"""The tools take the present from the committed logs, whatever a node's clock shows."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest

from makoredis.admin.ctl.makoctl import main
from makoredis.client.wire import Address, Wire
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.archive.nodes import describe
from makoredis.copying.feed.feed import Feed, Subscription
from tests.cluster import processes
from tests.cluster.archiving import Archiver, ctl, now_ts
from tests.cluster.backups.test_archive_clock import STEPPED
from tests.cluster.backups.test_standby import catch_up, following
from tests.cluster.processes import WAIT_SECONDS, Cluster, wait_for
from tests.forked_process import MAKOREDIS, start_forked

MINUTE_US = 60_000_000
TRUSTING = f"from makoredis.cluster.net import clocks; clocks.EXCESS_US_MAX = 10**12\n{MAKOREDIS}"
"""A node otherwise goes by its peers' time for the first minute of its isolation."""


def start_with_own_clocks(cluster, monkeypatch):
    for node in cluster.nodes:
        (hours := node.log_path.with_suffix(".hours")).write_bytes(b"\0")
        with monkeypatch.context() as patch:
            patch.setattr(processes, "start_forked", partial(start_forked, program=STEPPED.format(hours) + TRUSTING))
            node.start()
    return cluster.leader()


def set_clock(node, hours):
    with node.log_path.with_suffix(".hours").open("r+b") as file:
        file.write(bytes([hours]))


def wall_us(node):
    with closing(Wire(Address(node.host, node.port, "default", ""))) as wire:
        return describe(wire, "").wall_us


def feed_at(node):
    return closing(Feed(Address(node.host, node.port, "default", ""), Subscription(), WAIT_SECONDS, print))


@pytest.mark.parametrize("is_leader", [True, pytest.param(False, marks=pytest.mark.long)])
def test_an_isolated_node_that_is_an_hour_ahead_delays_no_tool(tmp_path, monkeypatch, new_server, is_leader):
    with Cluster(tmp_path, proxied=True, disk_ballast_bytes=0) as cluster:
        leader, standby = start_with_own_clocks(cluster, monkeypatch), new_server().start()
        healthy, other = cluster.followers(leader)
        wrong = leader if is_leader else other
        with (
            Archiver(tmp_path).start(healthy) as archiver,
            following(tmp_path, healthy, standby) as follow,
            feed_at(healthy) as feed,
            feed_at(wrong) as second,
            ThreadPoolExecutor() as pool,
        ):
            assert archiver.wait() and second.check_cluster() and healthy.client().set("key", 1)
            cluster.cut(wrong)
            set_clock(wrong, 1)
            wait_for(lambda: wall_us(wrong) > now_ts() + MINUTE_US, "the node shows its new time")
            follow.send_signal(signal.SIGINT)
            started = pool.submit(feed.start, None)
            assert second.present_ts() < now_ts() + MINUTE_US
            started.result()
            wrong.kill()
            assert feed.ts < now_ts() + MINUTE_US
            assert follow.wait(WAIT_SECONDS) == 1 and "before Ctrl-C was copied" in follow.output()
            ctl("-p", standby.port, "promote-standby", "--force")
            assert standby.client().incr("key") == 2
            assert archiver.restore(standby, archiver.wait())["keys"] == 1
            assert archiver.status()["clock_steps"] == []


def test_the_lag_of_a_standby_grows_while_timestamps_are_ahead(tmp_path, monkeypatch, new_server):
    with Cluster(tmp_path, 1, disk_ballast_bytes=0) as cluster:
        source, standby = start_with_own_clocks(cluster, monkeypatch), new_server().start()
        set_clock(source, 1)
        with following(tmp_path, source, standby):
            catch_up(source, standby)
        wait_for(lambda: standby.client().info("mako")["standby_lag_ms"] > 500, "the lag grows")
        assert ctl("-p", standby.port, "status")["standby"]["lag_ms"] > 500


@pytest.mark.long
@pytest.mark.parametrize(("count", "settings"), [(1, {}), (2, {"replication_factor": 1})])
def test_a_moment_lacks_the_later_write_of_a_shard_with_lower_timestamps(tmp_path, monkeypatch, count, settings):
    with Cluster(tmp_path, count, shards=2, **settings, disk_ballast_bytes=0) as cluster:
        node, moments = start_with_own_clocks(cluster, monkeypatch), []
        with Archiver(tmp_path, is_quick=False).start(node) as archiver:
            archiver.wait()
            for each in cluster.nodes:
                set_clock(each, 1)
            wait_for(lambda: archiver.status()["clock_steps"], "the archiver has seen the jump")
            for each in cluster.nodes:
                set_clock(each, 0)
            wait_for(lambda: "set back" in str(archiver.status()["clock_steps"]), "the archiver has seen the step")
            for number in range(1, 7):
                client = node.client()
                assert all(client.incr("a") for _ in range(20))
                time.sleep(0.25)
                moments.append(now_ts())
                time.sleep(0.2)
                node.client().set("b", number)
            archiver.wait()
        restored = {
            number: int(client.get("b") or 0)
            for number, moment in enumerate(moments)
            if not main(["-p", str(node.port), "restore", "--replace", "--at", moment_text(moment), *archiver.place])
        }
        assert restored and list(restored) == list(restored.values())
