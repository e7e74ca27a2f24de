"""What a start decides, and the records that it decides by."""

import subprocess
import sys
from itertools import product
from pathlib import Path
from unittest.mock import Mock

import pytest

import makoredis
from makoredis.base.config import DEFAULT_DIRECTORY, FileConfig
from makoredis.base.errors import Fatal
from makoredis.boot.join import repair
from makoredis.boot.processes import workers
from makoredis.boot.setup.data_path import VOLUME, volume_or
from makoredis.boot.setup.decision import Content, Outcome, Peers, Refusal, Request, decide
from makoredis.boot.setup.member import Member, read_member, record_founder
from makoredis.command_line import _PREPARATIONS, main
from makoredis.storage.directory import Intent, read_intent
from makoredis.storage.store import open_store
from tests.crash.starting import start
from tools.ports import free_ports

ROOT = Path(__file__).parents[3]
INPUTS = list(product(Intent, Request, Peers, Content))


@pytest.fixture
def data(tmp_path):
    path = tmp_path / "da[t]a"
    open_store(path, cluster="makoredis", node_id=1, now_ms=0, ballast_bytes=0).close()
    return path


def test_the_documented_table_gives_every_outcome():
    section = (ROOT / "docs/internals/architecture.md").read_text().partition("### The start\n")[2].partition("\n#")[0]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line[:1] == "|"][2:]
    used = set()

    def documented(*facts):
        names = [fact.name.lower().replace("_", " ") for fact in facts]
        row = next(row for row in rows if all(not cell or name in cell.split(", ") for name, cell in zip(names, row)))
        used.add(tuple(row))
        name = row[-1].split("`")[1]
        return documented(Intent.NONE, Request.REPAIR, *facts[2:]) if name == "repair" else name

    for facts in INPUTS:
        outcome = decide(*facts)
        assert documented(*facts) == ("REFUSE" if isinstance(outcome, Refusal) else outcome.name), facts
    assert len(used) == len(rows)
    assert {decide(*facts) for facts in INPUTS} == {*Outcome, *Refusal}


def test_every_outcome_has_a_function():
    assert _PREPARATIONS.keys() == {*Outcome}


@pytest.mark.parametrize(
    ("leader", "down", "damaged", "obstacle"),
    [
        (1, [], [1], ""),
        (None, [], [], "shard 1 has no leader"),
        (3, [], [], "shard 1 has no leader"),
        (1, [1], [], "shard 1 has no leader"),
        (1, [2], [], "shard 1 would have no majority"),
        (1, [], [1, 2], "no undamaged node that is up has all of shard 1"),
    ],
)
def test_a_replacement_has_the_checks_of_the_planner(leader, down, damaged, obstacle):
    replicas = [{"node": node, "role": "voter", "state": "unknown"} for node in (1, 2, 3)]
    status = {
        "nodes": [{"id": node, "live": int(node not in down)} for node in (1, 2, 3)],
        "shards": [{"id": 1, "leader": leader, "is_changing": 0, "replicas": replicas}],
        "placement": {"damaged": damaged},
    }
    assert repair.obstacle_in(status, [3]).partition(",")[0] == obstacle
    assert not repair.obstacle_in(status, [4])


def test_no_store_is_opened_with_an_unfinished_intent():
    outcomes = {decide(*facts) for facts in INPUTS if facts[0] is not Intent.NONE}
    assert outcomes - {*Refusal} == {Outcome.REPAIR, Outcome.REPLACE, Outcome.ALONE}


@pytest.mark.parametrize(
    "place",
    ["/db/repair-requested", "/repair-unfinished", *(f"{at}damaged-20270101-000000/repair-unfinished" for at in "./")],
)
def test_the_markers_of_the_last_release_stop_the_command_and_the_library(data, place, capsys):
    marker = Path(f"{data}{place}")
    marker.parent.mkdir(exist_ok=True)
    marker.touch()
    assert main(["--dir", str(data), "--port", "0"]) == 1
    advice = f"move all that is in {marker.parent} into {data}, and delete {data / marker.name}"
    assert (advice if "damaged" in place else f"current, delete {marker}") in capsys.readouterr().err
    with pytest.raises(makoredis.DatabaseError, match="--repair was interrupted"):
        makoredis.open(data)


@pytest.mark.parametrize("is_resumed", [False, True])
def test_only_the_refusal_of_a_new_request_withdraws_it(data, is_resumed, capsys):
    if is_resumed:
        with pytest.raises(KeyboardInterrupt), repair.recorded(data):
            raise KeyboardInterrupt
    one, two, three, four = free_ports(4)
    file = data.with_name("cluster.yml")
    file.write_text(
        f"nodes:\n a: {{dir: a, id: 1, port: {one}, peer_port: {two}}}\n b: {{id: 2, port: {three}, peer_port: {four}}}"
    )
    assert main([str(file), "--node", "b", "--dir", str(data), "--repair"]) == 1
    assert "belongs to node 1" in capsys.readouterr().err
    assert read_intent(data) is (Intent.REPAIR if is_resumed else Intent.NONE)


def test_a_refusal_after_the_move_withdraws_nothing(data):
    with pytest.raises(Fatal), repair.recorded(data):
        repair.put_aside(data)
        raise Fatal("the member refuses")
    assert read_intent(data) is Intent.REPAIR


@pytest.mark.parametrize("left", ["repair", "join"])
def test_a_container_does_not_start_empty_beside_an_unfinished_intent(data, tmp_path, monkeypatch, left):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(VOLUME, "volume")
    Path("volume").mkdir()
    if left == "repair":
        repair.put_aside(data.rename(DEFAULT_DIRECTORY))
    else:
        Path("volume/member.json").touch()
    assert volume_or(DEFAULT_DIRECTORY, FileConfig()) == (DEFAULT_DIRECTORY if left == "repair" else "volume")


def test_a_start_whose_standard_input_is_no_pipe_stops_in_order(data):
    words = [sys.executable, "-m", "makoredis", "--dir", data, "--port", str(*free_ports(1)), "--stop-with-stdin"]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, cwd=ROOT)
    assert done.returncode == 0 and "standard input closed" in done.stdout, done.stderr


@pytest.mark.parametrize("text", ["0-7:00", "0-99999999999"])
def test_an_impossible_list_of_cpus_is_refused(data, text, capsys):
    assert main(["--dir", str(data), "--check-config", "--server_cpulist", text]) == 1
    assert "is not a CPU list" in capsys.readouterr().err


def test_the_library_opens_the_directory_of_a_sole_member(data):
    record_founder(data, Member(1, "127.0.0.1", *free_ports(1), "id", is_founder=True))
    with makoredis.open(data) as db:
        db.put(b"key", b"value")
        assert db.get(b"key") == b"value"


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_resumed", [False, True])
@pytest.mark.parametrize("has_options", [False, True])
def test_a_replaced_directory_passes_on_what_the_options_leave_open(data, monkeypatch, is_resumed, has_options):
    port, peer_port, new_port, new_peer_port, seed = free_ports(5)
    kept = {"announce_host": "localhost", "zone": "a", "machine": "m", "region": "r"}
    record_founder(data, Member(1, "localhost", peer_port, "id", is_founder=True, port=port, **kept))
    open_store(data / "worker-3", cluster="makoredis", node_id=2, now_ms=0, ballast_bytes=0).close()
    if is_resumed:
        repair.put_aside(data)
    monkeypatch.setattr(workers, "Workers", supervisor := Mock(return_value=Mock(run=lambda *_, **__: 1)))
    words = f"--workers 2 --zone b --port {new_port} --peer-port {new_peer_port}".split() * has_options
    start(data.with_name("told"), "id", "", "--dir", str(data), "--repair", "--join", f"127.0.0.1:{seed}", *words)
    member = read_member(data)
    found = supervisor.call_args.args[2], member.port, member.peer_port
    assert found == ((2, new_port, new_peer_port) if has_options else (3, port, peer_port))
    assert {name: getattr(member, name) for name in kept} == kept | {"zone": "b" if has_options else "a"}
