"""The console in Chromium while nodes die. The tests share one cluster, and run in their order."""

import time

import pytest
from selenium.webdriver import Keys

from makoredis.admin.ctl import makoctl
from makoredis.command_line import main
from makoredis.health.advice import Cause
from tests.browser import chromium
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import Cluster, wait_for
from tests.http_client import Http


class Page:
    def __init__(self, cluster, browser):
        self.cluster, self.browser = cluster, browser
        self.run = browser.execute_script

    def address(self, node):
        return f"http://127.0.0.1:{self.cluster[node].settings['http_port']}/"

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


def test_a_dead_node_has_a_consequence_a_next_step_and_a_gap(page, capsys):
    """Nobody has looked at node 1's console, so node 3 takes its samples with it."""
    cluster, client = page.cluster, page.cluster[3].client()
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

    def commands():
        charts = Http(cluster[1].settings["http_port"])("GET", "/console/state").json()["charts"]
        return dict(zip(charts["time"], charts["commands"]))

    wait_for(lambda: [*commands().values()][-1] is not None, "the chart goes on")
    assert commands()[served] is None


def test_a_background_tab_of_a_dead_node_claims_no_health_and_leads_to_another(page):
    page.cluster.start(page.cluster[3])
    page.open()
    wait_for(lambda: page.browser.title.startswith("healthy"), "the cluster is healthy")
    page.run("Object.defineProperty(document, 'hidden', { value: true })")
    page.cluster[1].kill()
    wait_for(lambda: page.browser.title.startswith("no connection"), "the title says so")
    assert "healthy" not in page.texts("body")[0].lower()
    assert page.run("return [...document.querySelectorAll('#banner a')].map(each => each.href)") == [
        *map(page.address, (2, 3))
    ]
