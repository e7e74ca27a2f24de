"""The console in Chromium while nodes die. The tests share one cluster, and run in their order."""

import time
from contextlib import ExitStack

import pytest
from selenium.webdriver import Keys

from makoredis.admin.ctl import makoctl
from makoredis.command_line import main
from makoredis.health.advice import Cause
from tests.browser import chromium
from tests.cluster.namespaces import Network, NetworkedCluster, Unavailable, ip
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import Cluster, wait_for
from tests.http_client import Http


class Page:
    def __init__(self, cluster, browser):
        self.cluster, self.browser = cluster, browser
        self.run = browser.execute_script

    def address(self, node):
        return f"http://{self.cluster[node].host}:{self.cluster[node].settings['http_port']}/"

    def open(self, node=1):
        self.browser.get(self.address(node))
        wait_for(lambda: self.texts("#shards th"), "the page is drawn")

    def texts(self, selector):
        return self.run("return [...document.querySelectorAll(arguments[0])].map(each => each.innerText)", selector)

    def wait_for_refreshes(self):
        for _ in range(2):
            shown = self.texts("#viewpoint")
            wait_for(lambda shown=shown: self.texts("#viewpoint") != shown, "the page is refreshed")


@pytest.fixture(scope="module")
def page(tmp_path_factory):
    folder = tmp_path_factory.mktemp("incident")
    with with_http(Cluster(folder, disk_ballast_bytes=0)).start() as cluster, chromium(folder / "profile") as browser:
        yield Page(cluster, browser)


def test_a_refresh_keeps_the_focus_and_the_selection(page):
    page.open(2)
    wait_for(lambda: page.texts("#node-1 summary"), "node 1 has reported")
    page.run("document.querySelector('#node-1 summary').focus()")
    page.run("getSelection().selectAllChildren(document.querySelector('#node-1 .title .muted'))")
    page.wait_for_refreshes()
    assert page.run("return String(getSelection())") == f"127.0.0.1:{page.cluster[1].port}"
    page.browser.switch_to.active_element.send_keys(Keys.ENTER)
    page.wait_for_refreshes()
    assert page.run("return document.querySelector('#node-1 details').open")


def test_a_phone_shows_a_shard_with_its_leader(page):
    screen = {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": True}
    page.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
    page.open(2)
    wait_for(lambda: page.texts("#shard-1 .leads") == [f"node {page.cluster[1].info('raft')['raft_leader']}"], "it")
    script = "return [...document.querySelectorAll('#shard-1 :is(th, .leads)')].map(e => e.getBoundingClientRect())"
    assert [0 <= box["left"] < box["right"] <= 390 for box in page.run(script)] == [True, True]
    assert page.run(
        "return Object.assign(document.querySelector('#shards').parentNode, { scrollLeft: 999 }).scrollLeft"
    )
    assert page.run(script)[0]["left"] >= 0, "the name stays in view"
    page.browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


def test_the_slowest_command_outlasts_a_full_slow_log(page):
    client = page.cluster[2].client()
    client.config_set("slowlog-log-slower-than", 0)
    client.eval("for i = 1, 3e7 do end", 0)
    for _ in range(135):
        client.echo("later")
    assert all(b"EVAL" not in entry["command"] for entry in client.slowlog_get(-1))
    page.open(2)
    wait_for(lambda: "EVAL" in page.texts("#slow td"), "the script is listed")


def test_a_dead_node_has_a_consequence_a_next_step_and_partial_charts(page, capsys):
    """Nobody has looked at node 1's console, so node 3 takes its samples with it."""
    cluster, client = page.cluster, page.cluster[3].client()
    assert makoctl.main(["--port", str(cluster[1].port), "transfer", "3"]) == 0
    cluster[1].client().eval("for i = 1, 1e8 do end redis.call('SET', KEYS[1], 1)", 1, "key")
    served = time.time() // 5 * 5 + 5
    while time.time() < served + 2:
        client.ping()
        time.sleep(0.01)
    cluster[3].kill()
    page.open()
    consequence, next_step = Cause.NODE_DOWN.value
    expected = f"{consequence} Next: {next_step.replace('`', '')}"
    wait_for(lambda: page.texts(".advice")[:1] == [expected], "the banner says what to do")
    assert page.texts(".reason")[0] == "Node 3 is down"
    assert makoctl.main(["--port", str(cluster[1].port), "health"]) == 1
    assert f"node 3 is down\n    {consequence}\n    Next: {next_step}\n" in capsys.readouterr().out
    assert main(["--config", str(cluster[3].config), "--node", "3", "--check-config"]) == 0

    charts = Http(cluster[1].settings["http_port"])("GET", "/console/state").json()["charts"]
    wait_for(lambda: page.texts("#partial")[0].endswith("the share of node 3"), "the charts are marked")
    assert None not in charts["commands"] and [3] in charts["missing"]
    assert page.texts("#slow td")[1:3] == ["EVAL", "node 3"]


def test_an_open_page_keeps_what_its_restarted_node_has_lost(page):
    page.cluster.start(page.cluster[3])
    page.open(3)
    legend = "return [...document.querySelectorAll('.chart')[2].querySelectorAll('.u-label')].map(e => e.innerText)"
    wait_for(lambda: "node 2" in page.run(legend), "the chart has the memory of node 2")
    page.cluster[2].kill()
    page.cluster[3].kill()
    wait_for(lambda: page.browser.title.startswith("no connection"), "the page has lost its node")
    page.cluster.start(page.cluster[3])
    wait_for(lambda: not page.browser.title.startswith("no connection"), "the page has its node again")
    page.wait_for_refreshes()
    assert "node 2" in page.run(legend)


def test_a_background_tab_of_a_dead_node_claims_no_health_and_leads_to_another(page):
    page.cluster.start(page.cluster[2])
    page.open()
    wait_for(lambda: page.browser.title.startswith("healthy"), "the cluster is healthy")
    page.cluster[3].kill()
    wait_for(lambda: page.browser.title.startswith("degraded"), "node 3 is known to be down")
    page.run("Object.defineProperty(document, 'hidden', { value: true })")
    page.cluster[1].kill()
    wait_for(lambda: page.browser.title.startswith("no connection"), "the title says so")
    assert "healthy" not in page.texts("body")[0].lower()
    assert page.run("return [...document.querySelectorAll('#banner a')].map(each => each.href)") == [page.address(2)]
    assert page.run("return getComputedStyle(document.querySelector('main')).opacity") == "1"


@pytest.mark.release
def test_a_node_that_has_hung_blames_nobody(page):
    cluster = page.cluster
    if stopped := [node for node in cluster.nodes if not node.is_alive()]:  # by earlier tests of this file
        cluster.start(*stopped)
    page.open()
    wait_for(lambda: page.browser.title.startswith("healthy"), "the cluster is healthy")
    began, events = time.time(), Http(page.cluster[1].settings["http_port"])

    def absences():
        found = events("GET", "/console/state").json()["events"]
        return [each["text"] for each in found if each["time"] > began and each["text"].endswith("unreachable")]

    cluster[3].pause()
    wait_for(absences, "the others miss node 3")
    time.sleep(2)
    cluster[3].resume()
    wait_for(lambda: page.browser.title.startswith("healthy"), "node 3 is back")
    cluster[2].kill()
    wait_for(lambda: any("node 2 became unreachable" in text for text in page.texts("#events td")[:9]), "the death")
    assert absences() == ["node 2 became unreachable", "node 3 became unreachable"]


@pytest.mark.release
def test_each_side_of_a_partition_shows_what_it_can_know(tmp_path):
    try:
        network = Network(3).__enter__()
    except Unavailable as reason:
        pytest.skip(f"no network namespaces: {reason}")
    with ExitStack() as stack:
        stack.push(network)
        cluster = stack.enter_context(with_http(NetworkedCluster(tmp_path, network))).start()
        ip("-n", network.hub, "link", "set", "lo", "up")  # for Chromium's driver
        stack.enter_context(network.inside())
        page = Page(cluster, stack.enter_context(chromium(tmp_path / "profile", "198.18.0.*")))
        page.open(3)
        wait_for(lambda: page.browser.title.startswith("healthy"), "the cluster is healthy")
        for way in (ways := [(1, 3), (2, 3), (3, 1), (3, 2)]):
            network.lose(*way)
        wait_for(lambda: page.browser.title.startswith("unavailable"), "the node that is cut off says so")
        page.open(1)
        wait_for(lambda: page.browser.title.startswith("degraded"), "the majority serves")
        wait_for(lambda: "node 3 became unreachable from node 1, 2" in page.texts("#events td"), "the event is listed")
        for way in ways:
            network.find(*way)
        wait_for(lambda: page.browser.title.startswith("healthy"), "the partition is over")
        wait_for(lambda: "node 1 became unreachable from node 3" in page.texts("#events td"), "both sides are listed")
        wait_for(lambda: page.texts("#partial") == [""], "node 3 has brought its samples")
