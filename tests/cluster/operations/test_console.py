"""The console of a real cluster in which only one node has an HTTP port: its data, and its page in Chromium."""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import makoredis
from makoredis.admin.ctl import makoctl
from tests.browser import chromium
from tests.cluster.processes import Cluster, wait_for
from tests.conftest import ServerFactory
from tests.http_client import Http
from tools.ports import free_ports

NAME = "<img src=x onerror=alert(1)>"
SECRETS = {f"secret-key-{number}": "secret-value" for number in range(30)}


def console_cluster(folder: Path, **options: Any) -> tuple[Cluster, Http]:
    http = Http(free_ports(1)[0])
    cluster = Cluster(folder, 3, shards=3, disk_ballast_bytes=0, **options)
    cluster[1].settings |= {"http_port": http.port, "zone": "east"}
    cluster[2].settings["zone"] = "east"
    cluster.write_config()
    return cluster, http


def wait_state(http: Http, condition: Callable[[Any], object], what: str) -> Any:
    def look() -> Any:
        reply = http("GET", "/console/state")
        return reply.status == 200 and condition(state := reply.json()) and state

    return wait_for(look, what)


def wait_event(http: Http, text: str) -> None:
    wait_state(http, lambda state: any(text in event["text"] for event in state["events"]), text)


def test_the_page_follows_the_cluster_while_nodes_are_killed(tmp_path: Path) -> None:
    cluster, http = console_cluster(tmp_path, cluster=NAME)
    with cluster, chromium(tmp_path / "profile") as browser:
        cluster[3].start("--zone", "west")
        cluster.start(cluster[1], cluster[2])
        wait_for(lambda: cluster[3].client().flushall() and cluster[3].client().mset(SECRETS), "node 3 takes writes")

        def texts(selector: str) -> list[str]:
            script = "return [...document.querySelectorAll(arguments[0])].map(each => each.textContent)"
            return list(browser.execute_script(script, selector))

        def wait_texts(selector: str, condition: Callable[[list[str]], object]) -> None:
            try:
                wait_for(lambda: condition(texts(selector)), selector)
            except AssertionError as error:
                error.add_note(f"{texts(selector)}\n{texts('#banner')}\n{browser.get_log('browser')}")
                raise

        # Every label that is drawn on a chart's canvas.
        spy = """drawn = new Set(); const fill = CanvasRenderingContext2D.prototype.fillText;
            CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) {
                drawn.add(text); return fill.call(this, text, ...rest) }"""
        browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": spy})
        browser.get(f"http://127.0.0.1:{http.port}/")
        wait_texts("#verdict", lambda found: found == ["healthy"])
        assert (texts("#cluster"), len(texts("img"))) == ([NAME], 1)
        assert texts(".zone h3, .zone strong") == ["Zone east", "node 1", "node 2", "Zone west", "node 3"]
        wait_texts("#shards .replica", lambda found: sorted(found) == ["follower"] * 8 + ["leader"] * 4)
        wait_texts("#totals dd", lambda found: found[:4] == ["3 of 3", "3 of 3", "0", str(len(SECRETS))])
        wait_texts("#events td", lambda found: "a client of node 3 ran FLUSHALL" in found)
        assert len(texts(".chart canvas")) == 5
        labels = browser.execute_script("return [...drawn]")
        assert all(any(unit in label for label in labels) for unit in ("/s", " ms", " MiB", ":")), labels
        cluster[2].client().eval("for i = 1, 2e7 do end", 1, "secret-key-1")
        cluster[1].client().config_set("maxmemory", "1gb")
        wait_texts("#slow td", lambda found: "EVAL" in found)
        wait_texts("#node-1 summary", lambda found: found[0].endswith(" of 1 GiB"))
        assert {"Errors", "Last backup", "Disk sync, p99", "keys"} <= {*texts("dt")}
        assert "secret" not in browser.page_source

        cluster[3].kill()
        reasons = ["node 3 is down", "shards 1, 2, 3 and the metadata group are under-replicated"]
        wait_texts("#verdict, .reason", lambda found: found == ["degraded", *reasons])
        wait_texts("#shard-1 .replica", lambda found: "leader" in found[:2] and found[2] == "down")
        assert texts("#node-3 .badge") == ["down"]
        wait_texts("#events td", lambda found: "node 3 became unreachable from node 1, 2" in found)
        assert any("node 3" in text for text in texts(".u-legend th")), "its history outlives it"

        cluster[2].kill()
        wait_texts("#verdict, .reason", lambda found: found[0] == "unavailable" and "nodes 2, 3 are down" in found)
        assert "no majority" in texts("#reasons")[0]
        complaints = [entry for entry in browser.get_log("browser") if entry["source"] != "network"]
        assert complaints == [], "no script has failed, and the policy has refused nothing"

        cluster[1].kill()
        wait_texts("#verdict", lambda found: found == ["no connection"])


def test_history_events_and_silence(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    cluster, http = console_cluster(tmp_path, joining=1, quiesce_ms=1000)
    with cluster.start():
        # Node 1 serves the console; node 2 takes the requests, before anybody looks.
        client = cluster[2].client()
        for key, value in SECRETS.items():
            client.set(key, value)

        def is_silent(state: Any) -> bool:
            return all(node.info("mako")["quiesced_groups"] == 4 for node in cluster.running())

        wait_state(http, is_silent, "the groups quiesce although the console is open")
        state = wait_state(http, lambda state: any(state["charts"]["p99_ms"]), "the requests are in the charts")
        assert any(state["charts"]["commands"]) and list(state["charts"]["memory_bytes"]) == ["1", "2", "3"]
        wait_state(
            http, lambda state: all(each["keys"] and each["disk_bytes"] for each in state["shards"][1:]), "sizes"
        )
        assert "secret" not in json.dumps(state)
        wait_event(http, "leads shard 2 (term ")

        cluster[4].start("--zone", "west")
        words = ["--port", str(cluster[1].port)]
        assert makoctl.main([*words, "add", "4", f"{cluster[4].host}:{cluster[4].peer_port}"]) == 0
        zones = [line.split()[-2] for line in capsys.readouterr().out.splitlines()[2:7]]
        assert zones == ["ZONE", "east", "east", "-", "west"]
        assert makoctl.main([*words, "reshard", "0", "9", "2"]) == 0
        wait_event(http, "node 4 joined the cluster")
        wait_event(http, "10 slots moved from shard 1 to shard 2")
        assert not any("internal error" in node.output() for node in cluster.nodes)


@pytest.mark.long
def test_a_move_in_progress(tmp_path: Path) -> None:
    """With delayed messages, moving these keys takes over a minute."""
    cluster, http = console_cluster(tmp_path, peer_delay_ms=50)
    with cluster.start().wait_spread(), chromium(tmp_path / "profile") as browser:
        client = cluster[1].client()
        for part in range(50):
            client.mset({f"{{b}}{part}:{number}": 1 for number in range(1000)})  # slot 3300
        assert client.execute_command("MAKO MOVE SLOTS 3000 3999 TO 2") == b"OK"
        browser.get(f"http://127.0.0.1:{http.port}/")
        script = "return document.querySelector('#shard-1 .migration')?.textContent"
        wait_for(lambda: browser.execute_script(script) == "slots 3000–3999 to shard 2, 700 left", "the move is shown")
        wait_event(http, "slots 3000-3999 began to move to shard 2")


@pytest.mark.long
def test_a_hung_node_and_a_cut_link(tmp_path: Path) -> None:
    cluster, http = console_cluster(tmp_path, proxied=True, quiesce_ms=1000)
    with cluster.start():
        wait_state(http, lambda state: state["verdict"] == "healthy", "it is healthy")
        cluster[3].pause()
        wait_state(http, lambda state: state["reasons"][0] == "node 3 is down", "the hung node is down")
        cluster[3].resume()
        wait_state(http, lambda state: state["verdict"] == "healthy", "it is healthy again")
        for way in ((cluster[1], cluster[3]), (cluster[3], cluster[1])):
            cluster.proxies[way].is_cut = True
        expected = ("degraded", ["node 3 is not responding to this node"])
        wait_state(http, lambda state: (state["verdict"], state["reasons"]) == expected, "the link is missed")


@pytest.mark.long
def test_a_wait_for_keys_is_no_latency(new_server: ServerFactory) -> None:
    http = Http(free_ports(1)[0])
    client = new_server(settings={"disk_ballast_bytes": 0}, arguments=["--http-port", str(http.port)]).start().client()
    assert client.blpop("list", 0.3) is None

    def is_sampled(state: Any) -> bool:
        return bool(state["charts"]["time"][-1] > answered)

    answered = time.time()
    assert not any(wait_state(http, is_sampled, "the next sample is taken")["charts"]["p99_ms"])


def test_a_node_in_a_program_has_a_console_and_an_api(tmp_path: Path) -> None:
    http = Http(free_ports(1)[0])
    with makoredis.open(tmp_path, parameters={"http-port": http.port, "http-api": "yes"}) as db:
        db.put(b"a", b"1")
        assert http("GET", "/kv/a").body == b"1"
        wait_event(http, "node 1 leads shard 1")


def test_a_standalone_node_with_a_full_disk(new_server: ServerFactory) -> None:
    http = Http(free_ports(1)[0])
    settings = {"disk_free_bytes_min": 1 << 50, "disk_ballast_bytes": 0}
    server = new_server(settings=settings, arguments=["--http-port", str(http.port), "--zone", "attic"]).start()
    wait_event(http, "the disk of node 1 is full")
    state = http("GET", "/console/state").json()
    assert (state["verdict"], state["reasons"][-1]) == ("unavailable", "the disk is full on node 1")
    assert [(node["zone"], node["address"]) for node in state["nodes"]] == [("attic", f"127.0.0.1:{server.port}")]
    assert state["charts"]["memory_bytes"]["1"][0] > 1 << 20
    assert http("GET", "/console/state?since=x").status == 400
    assert http("GET", "/console/../pages.py").status == 404
    policy = http("GET", "/").headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy
