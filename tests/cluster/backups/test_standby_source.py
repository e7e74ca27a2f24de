"""A standby takes data and users only from the cluster that it follows."""

import signal
from contextlib import closing
from itertools import product

import pytest

from makoredis.base.record import changed
from makoredis.client.wire import Address
from makoredis.copying.archive import nodes
from makoredis.copying.standby.connection import Standby
from makoredis.server.transfer.archives import HoldRequest
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_standby import catch_up, finish, following, running
from tests.cluster.processes import WAIT_SECONDS, Cluster, Commands, wait_for
from tests.forked_process import pause
from tools.ports import free_ports, free_series


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, disk_ballast_bytes=0).start() as cluster:
        yield cluster


@pytest.mark.long
def test_an_empty_server_at_the_source_address_deletes_no_user(tmp_path, cluster, new_server):
    seed, standby = cluster.leader(), new_server().start()
    other = cluster.followers(seed)[0]
    assert seed.client().acl_setuser("app")
    with following(tmp_path, seed, standby, "--users") as follow:
        catch_up(seed, standby)
        pause(follow.pid)
        seed.kill()
        new_server(port=seed.port).start()
        follow.send_signal(signal.SIGCONT)
        assert cluster.leader() and other.client().acl_setuser("new")
        wait_for(lambda: standby.client().acl_users() != ["app", "default"], "the users change")
        assert standby.client().acl_users() == ["app", "default", "new"]


def test_the_members_are_not_taken_from_a_server_that_has_just_taken_an_address(cluster, new_server, monkeypatch):
    seed, request = cluster.leader(), HoldRequest("", "", None, closes_logs=False)

    def replace_the_node_first(address, *arguments, plain=nodes.member_addresses, **options):
        next(node for node in cluster.nodes if node.port == address.port).kill()
        new_server(port=address.port).start()
        return plain(address, *arguments, **options)

    with closing(nodes.Nodes(Address("127.0.0.1", seed.port, "default", ""))) as known:
        assert known.hold(request) and len(known.links) == 3
        monkeypatch.setattr(nodes, "member_addresses", replace_the_node_first)
        monkeypatch.setattr(nodes, "MEMBERS_SECONDS", 0)
        assert len(known.hold(request)) == 3
        assert {link.address.port for link in known.links.values()} == {node.port for node in cluster.nodes}


def test_another_source_is_noticed_while_the_first_is_running(tmp_path, cluster, new_server):
    first, second, standby = cluster.leader(), new_server().start(), new_server().start()
    assert first.client().acl_setuser("app") and second.client().set("second", 1)
    with following(tmp_path, first, standby, "--users"):
        catch_up(first, standby)
    with following(tmp_path, second, standby, "--users") as follow:
        assert "resumed" not in follow.output() and follow.wait(WAIT_SECONDS) == 1
        assert "another cluster" in follow.output() and "app" in standby.client().acl_users()
    with following(tmp_path, second, standby, "--replace") as follow:
        finish(follow, standby)
    assert standby.client().keys() == [b"second"]


def check_other_spelling_is_refused(folder, source, standby):
    with running(folder, ["follow", f"localhost:{source.port}", "--port", standby.port, "--replace"]) as follow:
        wait_for(lambda: "until Ctrl-C" in follow.output() or follow.poll() is not None, "it has decided")
        assert standby.client().exists("only") and "promote-standby" in follow.output()
        assert f"127.0.0.1:{source.port} belongs to another cluster" in follow.output()


def test_a_new_server_at_the_sources_address_does_not_replace_the_only_copy(tmp_path, new_server):
    source, standby = new_server(port=free_ports(1)[0]).start(), new_server().start()
    source.client().set("only", 1)
    with following(tmp_path, source, standby):
        source.kill()
    empty = new_server(port=source.port).start()
    with following(tmp_path, empty, standby, "--replace") as follow:
        assert standby.client().exists("only") and "promote-standby" in follow.output()
    check_other_spelling_is_refused(tmp_path, empty, standby)
    ctl("-p", standby.port, "promote-standby")
    with following(tmp_path, empty, standby, "--replace"):
        assert not standby.client().exists("only")


def test_another_cluster_is_recognized_while_the_first_is_down(tmp_path, cluster, new_server):
    seed, standby = cluster.leader(), new_server().start()
    seed.client().set("only", 1)
    with following(tmp_path, seed, standby):
        catch_up(seed, standby)
    for node in cluster.nodes:
        node.kill()
    at_same_address, elsewhere = new_server(port=seed.port).start(), new_server().start()
    for source, options in product((at_same_address, elsewhere), ([], ["--replace"])):
        with following(tmp_path, source, standby, *options) as follow:
            assert follow.wait(WAIT_SECONDS) == 1
            assert standby.client().exists("only") and "promote-standby" in follow.output()
    check_other_spelling_is_refused(tmp_path, at_same_address, standby)
    ctl("-p", standby.port, "promote-standby")
    with following(tmp_path, elsewhere, standby, "--replace"):
        assert not standby.client().exists("only")


@pytest.mark.long
def test_a_server_elsewhere_does_not_replace_the_copy_of_a_single_node_that_hangs(tmp_path, new_server):
    source, standby, elsewhere = (new_server().start() for _ in range(3))
    source.client().set("only", 1)
    with following(tmp_path, source, standby):
        catch_up(source, standby)
    pause(source.pid)
    with following(tmp_path, elsewhere, standby, "--replace") as follow:
        assert standby.client().exists("only") and "promote-standby" in follow.output()


def check_is_kept(follow, standby):
    assert follow.wait(WAIT_SECONDS) == 1 and "belongs to another cluster" in follow.output()
    assert standby.client().exists("only")


def test_a_new_server_does_not_replace_a_copy_that_has_no_position(tmp_path, cluster, new_server):
    source, standby = new_server(port=free_ports(1)[0]).start(), cluster.leader()
    source.client().set("only", 1)
    with following(tmp_path, source, standby):
        catch_up(source, standby)
    for node in (source, *cluster.nodes):
        node.kill()
    standby.start("--alone")
    wait_for(standby.client().dbsize, "the survivor has its keys")
    with following(tmp_path, new_server(port=source.port).start(), standby, "--replace") as follow:
        assert "the standby has no position" in follow.output()
        follow.wait(WAIT_SECONDS)
        ctl("-p", standby.port, "promote-standby", "--force")  # a recovered standby shows no key until then
        check_is_kept(follow, standby)


def test_a_new_server_does_not_replace_the_source_of_an_unfinished_switchover(tmp_path, new_server):
    old, new = new_server().start(), new_server(port=free_ports(1)[0]).start()
    old.client().set("only", 1)
    with following(tmp_path, old, new):
        catch_up(old, new)
    ctl("-p", new.port, "switchover", "--from", f"127.0.0.1:{old.port}")
    role = Standby(Address("127.0.0.1", old.port, "default", ""), WAIT_SECONDS)
    role.set_mark(changed(role.mark, is_switching=True))
    new.kill()
    with following(tmp_path, new_server(port=new.port).start(), old, "--replace") as follow:
        check_is_kept(follow, old)


@pytest.mark.long
def test_a_new_server_is_not_copied_while_a_second_copy_waits_for_a_dead_node(tmp_path, cluster, new_server):
    seed, standby = cluster[2], new_server().start()
    cluster.leader().client().set("only", 1)
    with following(tmp_path, seed, standby):
        catch_up(seed, standby)
    for lost in (2, 3):
        cluster[lost].kill()
    ctl("-p", cluster[1].port, "recover", "--lost", "2,3", "--yes")
    with running(tmp_path, ["follow", f"127.0.0.1:{seed.port}", "--port", standby.port, "--replace"]) as follow:
        wait_for(lambda: "copying the source again" in follow.output(), "the position is of no use")
        new_server(port=seed.port).start()
        check_is_kept(follow, standby)


@pytest.mark.long
def test_a_source_that_has_got_workers_replaces_a_copy_that_has_no_position(tmp_path, cluster, new_server):
    source, standby = new_server(port=free_series()).start(), cluster.leader()
    with following(tmp_path, source, standby):
        catch_up(source, standby)
    for node in cluster.nodes:
        node.kill()
    standby.start("--alone")
    source.stop()
    source.arguments = ["--workers", "2"]
    assert source.start().client().set("later", 1)
    wait_for(lambda: standby.client().dbsize() >= 0, "the survivor serves")
    with following(tmp_path, source, standby, "--replace") as follow:
        assert "copied the keys" in follow.output() and standby.client().exists("later")


@pytest.fixture
def grown(tmp_path, new_server):
    """A standby was copied from a standalone source, which has got two workers since. The second has another id."""
    source, standby = new_server(port=free_series()).start(), new_server().start()
    with following(tmp_path, source, standby):
        catch_up(source, standby)
    source.stop()
    source.arguments = ["--workers", "2"]
    assert source.start().client().set("later", 1)
    return source, source.port + 200, standby


def test_a_grown_source_is_not_replaced_by_its_standby_through_another_node(tmp_path, grown):
    source, second_port, standby = grown
    with following(tmp_path, standby, second_port, "--replace") as follow:
        assert "is a standby of" in follow.output()
    assert source.client().exists("later")


@pytest.mark.long
def test_a_grown_source_is_switched_over_through_another_node(grown):
    _, second_port, standby = grown
    ctl("-p", standby.port, "switchover", "--from", f"127.0.0.1:{second_port}")
    assert standby.client().exists("later") and standby.client().set("new", 1)


@pytest.mark.long
def test_a_grown_source_is_not_replaced_by_its_standby_while_its_first_node_is_down(tmp_path, new_server):
    with Commands(tmp_path) as commands:
        first, standby = commands.new().start().ready(), new_server().start()
        with following(tmp_path, first, standby):
            catch_up(first, standby)
        second, _ = (commands.new().start("--join", first.address).ready() for _ in range(2))
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        with following(tmp_path, first, standby):
            catch_up(first, standby)
        first.kill()
        wait_for(lambda: second.client().set("later", 1), "the others have a leader")
        with following(tmp_path, standby, second, "--replace") as follow:
            assert "is a standby of" in follow.output()
        assert second.client().exists("later")


def test_a_standby_replaces_no_cluster_that_takes_writes(tmp_path, new_server):
    """The standby may know its source only by a node that is gone, so any such cluster may be that source."""
    source, standby, other = (new_server().start() for _ in range(3))
    other.client().set("newest", 1)
    with following(tmp_path, source, standby):
        with following(tmp_path, standby, other, "--replace") as follow:
            assert "copied" not in follow.output() and follow.wait(WAIT_SECONDS) == 1
            assert "exchange the two addresses" in follow.output()
        assert other.client().delete("newest") == 1
        with following(tmp_path, standby, other, "--replace"):
            catch_up(source, other)
