"""makoctl against a real cluster."""

import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha1
from pathlib import Path
from typing import Any

import pytest
import redis

from makoredis.admin.ctl.makoctl import main
from tests.cluster.processes import Cluster, Node, wait_for


def test_a_node_comes_and_another_goes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster(tmp_path, joining=1).start() as cluster:

        def makoctl(*words: str, status: int = 0) -> str:
            assert main(["--port", str(cluster[2].port), *words]) == status
            captured = capsys.readouterr()
            return captured.out if status == 0 else captured.err

        def look(*words: str) -> Any:
            return json.loads(makoctl("--json", *words))

        assert {node["id"] for node in look("status")["nodes"]} == {1, 2, 3}
        cluster[4].start()
        added = look("add", "4", f"127.0.0.1:{cluster[4].peer_port}")
        assert {node["id"] for node in added["nodes"] if node["role"] != "learner"} == {1, 2, 3, 4}
        drained = look("drain", str(added["leader"]))
        assert drained["leader"] != added["leader"]
        shown = makoctl("status")
        assert "(drained)" in shown and f"127.0.0.1:{cluster[4].port}" in shown
        look("undrain", str(added["leader"]))
        gone = look("remove", "1")
        assert {node["id"] for node in gone["nodes"]} == {2, 3, 4}
        assert look("transfer", "4")["leader"] == 4
        assert makoctl("snapshot") == "OK\n"
        assert makoctl("each", "CONFIG", "SET", "slowlog-max-len", "77") == "2: OK\n3: OK\n4: OK\n"
        for node in (2, 3, 4):
            with cluster[node].client() as client:
                assert client.config_get("slowlog-max-len") == {"slowlog-max-len": "77"}
        getting = ("each", "CONFIG", "GET", "slowlog-max-len")
        assert makoctl(*getting) == "".join(f"{node}: slowlog-max-len 77\n" for node in (2, 3, 4))
        assert makoctl("each", "GET", "nothing") == "2: (nil)\n3: (nil)\n4: (nil)\n"
        makoctl("each", "CONFIG", "SET", "slowlog-log-slower-than", "0")
        entries = makoctl("each", "SLOWLOG", "GET", "2").splitlines()
        assert [re.fullmatch(r"(\d): \d+ \d+ \d+ \w+ [^\[]*", line)[1] for line in entries] == [*"223344"]
        assert "still in progress" in makoctl("--timeout", "5", "add", "9", "127.0.0.1:1", status=3)
        for command in ("drain", "undrain", "remove", "transfer"):
            assert "node 10 is not a member of cluster" in makoctl(command, "10", status=1)
        assert main(["--port", str(cluster[2].port), "remove", "10", "--json"]) == 1
        assert json.loads(capsys.readouterr().out)["status"] == 1
        refused = makoctl("each", "CONFIG", "SET", "nosuch", "1", status=1)
        assert refused.count("Unknown option") == 3 and "node 9: its client address is unknown" in refused


def test_a_transfer_waits_briefly_for_a_node_that_lags(tmp_path, capsys):
    with Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        lagging = cluster.followers(leader)[0]
        transfer = ["--port", str(leader.port), "transfer", str(lagging.id)]
        lagging.pause()
        with leader.client() as client:
            client.set("key", "value")
            time.sleep(2.5)  # longer than an election timeout, after which the leader no longer counts on the node
            assert main(transfer) == 1
        assert f"node {lagging.id} cannot lead: it is not caught up" in capsys.readouterr().err

        threading.Timer(0.5, lagging.resume).start()
        assert main(transfer) == 0
        assert cluster.leader() is lagging


def test_a_script_that_does_not_end_is_ended(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """With one shard the leader runs it, whichever node was asked; meanwhile that answers nobody's requests."""
    with Cluster(tmp_path, parameters={"busy-reply-threshold": 100}).start() as cluster:
        leader = cluster.leader()
        follower = cluster.followers(leader)[0]
        for asked in (follower, leader):
            with ThreadPoolExecutor() as pool, follower.client() as client:
                script = pool.submit(client.eval, "while true do end", 0)
                wait_for(lambda: _is_busy(leader), "the script runs")
                if asked is follower:
                    assert main(["--port", str(asked.port), "health"]) != 0
                    shown = capsys.readouterr().out
                    assert "unavailable" in shown and "no replies from shard 1" in shown and "firewall" not in shown
                    assert sha1(b"while true do end").hexdigest() in shown and "SCRIPT KILL" in shown
                main(["--port", str(asked.port), "--timeout", "10", "each", "SCRIPT", "KILL"])
                assert f"{leader.id}: OK" in capsys.readouterr().out
                with pytest.raises(redis.ResponseError, match="Script killed by user"):
                    script.result(60)


def _is_busy(node: Node) -> bool:
    """A request in the script's own turn waits for it, and times out here."""
    try:
        with node.client(socket_timeout=2) as client:
            client.get("k")
    except redis.exceptions.ResponseError as error:
        return "busy running a script" in str(error)
    return False


def test_nobody_there(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--port", "1", "--timeout", "0", "status"]) == 1
    assert capsys.readouterr().err.startswith("makoctl: 127.0.0.1:1: ")


def test_the_status_of_a_single_node_has_its_address(new_server, capsys):
    server = new_server()
    server.start()
    assert main(["--port", str(server.port), "status"]) == 0
    row = next(line for line in capsys.readouterr().out.splitlines() if line.startswith("1 "))
    assert row.split()[2:4] == [f"127.0.0.1:{server.port}", "-"]
