"""The command `makobench`, as users run it."""

import csv
import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import ExitStack

import msgspec
import pytest
import redis

from makobench import cli, results
from makobench.console import BenchError
from makobench.request import PREFIX, command, prepare
from makobench.suite import LAYOUTS, REDIS, SUMMARY_FILE, Summary, _time_limit
from makobench.workloads.bank import Transfer
from tests.bench.conftest import PROGRAM, makobench
from tests.bench.test_figures import generate, store
from tests.cluster.processes import wait_for
from tools.gen_performance import pages, record
from tools.performance_figures import recovery_seconds
from tools.ports import free_ports

SHORT = ["--seconds", "0.3", "--warmup", "0", "--prepared", "500", "--clients", "4"]
needs_redis = pytest.mark.skipif(not shutil.which("redis-benchmark"), reason="no redis-server and its tools")


@pytest.fixture
def main(capsys):
    """Runs the command in this process. Returns its status, output and errors."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}

    def call(*words):
        try:
            status = cli.main([str(word) for word in words])
        except SystemExit as exit:
            status = exit.code
        return status, *capsys.readouterr()

    yield call
    for number, handler in handlers.items():
        signal.signal(number, handler)


def url_of(node):
    return "redis://{}:{}".format(*node.target.addresses[0])


@pytest.fixture(scope="module")
def measured(node, tmp_path_factory):
    folder = tmp_path_factory.mktemp("results")
    server = ["--url", url_of(node), "--allow-other-data"]
    done = makobench("run", "tpcc", *server, "--scale", 0.002, *SHORT, "--out", folder)
    assert done.returncode == 0, done.stderr
    assert re.search(r"\| +4 × 1 \|.*passed \|", done.stdout)
    [result] = results.read(folder)
    return result


def varied(result, **changes):
    return msgspec.structs.replace(result, **changes)


@needs_redis
@pytest.mark.redis
def test_tpcc_passes_on_redis_server():
    done = makobench("run", "tpcc", "--redis", "--scale", 0.002, *SHORT, "--json")
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result["consistent"] is True and result["transactions_per_second"] > 0
    assert result["server_version"].startswith("redis-server") and result["server_cpu_shares"]["redis"] > 0


def test_results_say_where_they_come_from(measured):
    assert measured.command.startswith("makobench run tpcc --url")
    assert measured.commit and "cores of" in measured.hardware
    assert measured.client_cpu_share > 0


@pytest.mark.parametrize("database", [0, 1])
def test_other_data_is_refused_or_left_alone(main, node, client, database):
    words = ["run", "app", "--keys", 10, "--url", url_of(node), *SHORT]
    client.set("precious", "1")
    if database:
        client.move("precious", database)
    before = client.info("keyspace")
    status, _, errors = main(*words)
    assert status == 1 and "--allow-other-data" in errors and client.info("keyspace") == before
    assert main(*words, "--allow-other-data")[0] == 0
    assert client.exists("precious") == (not database) and f"db{database}" in client.info("keyspace")


def test_a_second_run_replaces_the_keys_of_the_first(main, node, client):
    for _ in range(2):
        assert main("run", "app", "--keys", 10, "--url", url_of(node), *SHORT)[0] == 0


def test_a_failed_check_fails_the_run(main, node, client, monkeypatch):
    monkeypatch.setattr(Transfer, "rows", lambda _: [command("", "SET", f"{PREFIX}a:0", 7)])
    status, output, errors = main("run", "transfer", "--keys", 10, "--url", url_of(node), *SHORT, "--json")
    assert status == 1 and json.loads(output)["consistent"] is False
    assert "check failed: the balances add up to 0: they add up to 7" in errors


def test_a_topology_leaves_the_files_that_it_names_alone(main, new_server, tmp_path):
    server = new_server().start()
    server.client().set("precious", "1")
    server.stop()
    before = {path: path.stat().st_mtime_ns for path in server.data.rglob("*")}
    nodes = {"n1": {"dir": str(server.data), "previous_dir": str(server.data)}}
    parameters = {name: str(server.data / name) for name in ("logfile", "pidfile")}
    (tmp_path / "mine.yml").write_text(json.dumps({"nodes": nodes, "parameters": {**parameters, "requirepass": "x"}}))
    assert main("run", "rw", "--keys", 10, "--topology", tmp_path / "mine.yml", *SHORT, *PROGRAM)[0] == 0
    assert {path: path.stat().st_mtime_ns for path in server.data.rglob("*")} == before


@needs_redis
@pytest.mark.long
def test_redis_cluster_is_routed_to_and_refuses_transactions_over_slots(main, tmp_path):
    ports = free_ports(4)
    with ExitStack() as stack:
        for number, port in enumerate(ports[:2]):
            options = f"--bind 127.0.0.1 --port {port} --cluster-enabled yes --cluster-port {ports[2 + number]}"
            words = ["redis-server", *options.split(), "--cluster-config-file", f"{number}.conf"]
            stack.callback(stack.enter_context(subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.DEVNULL)).kill)
        clients = [redis.Redis("127.0.0.1", port) for port in ports[:2]]
        for number, client in enumerate(clients):
            wait_for(client.ping, "a node answers")
            client.execute_command("CLUSTER", "ADDSLOTSRANGE", 8192 * number, 8192 * number + 8191)
        clients[1].execute_command("CLUSTER", "MEET", "127.0.0.1", ports[0], ports[2])
        wait_for(lambda: all(b"state:ok" in each.execute_command("CLUSTER", "INFO") for each in clients), "they meet")
        words = ["--keys", 100, "--url", f"redis://127.0.0.1:{ports[0]}", *SHORT]
        assert "use --cluster" in main("run", "rw", *words)[2]
        assert main("run", "rw", *words, "--cluster")[0] == 0
        status, output, _ = main("run", "transfer", *words, "--cluster", "--json")
        assert status == 1 and json.loads(output)["errors"] and not json.loads(output)["unanswered"]


def test_passwords_are_not_recorded(main, new_server):
    port = new_server(parameters={"requirepass": "s3cret"}, durability="memory").start().port
    status, output, _ = main("run", "rw", "--keys", 10, "--url", f"redis://:s3cret@127.0.0.1:{port}", *SHORT, "--json")
    assert status == 0 and "s3cret" not in output


@pytest.mark.parametrize(
    ("words", "expected", "text"),
    [
        ("run tpcc", 2, "name the server"),
        ("run tpcc --redis --scale 0", 2, "not a number from 0.001 to 1"),
        ("run rw --redis --seconds nan", 2, "not a number"),
        ("run rw --redis --rate 5 --in-flight 2", 2, "not allowed with"),
        ("run rw --url redis://127.0.0.1:PORT --kill-leader-at 1", 2, "need --topology"),
        ("run rw --topology conf/single.yml --kill-leader-at 1", 1, "fewer than three nodes"),
        ("run rw --topology pyproject.toml", 1, "pyproject.toml: "),
        ("run rw --topology conf/single.yml --set durability=none", 1, "is not one of: sync"),
        ("run rw --url 127.0.0.1:PORT", 1, "--url: "),
        ("run rw --url redis://127.0.0.1:PORT", 1, "refused"),
        ("report conf", 1, "has no results.jsonl"),
        ("suite --out conf", 1, "is not empty"),
    ],
)
def test_mistakes_get_a_clear_error(main, words, expected, text):
    words = words.replace("PORT", str(free_ports(1)[0])).split()
    status, output, errors = main(*words, *(PROGRAM if words[0] == "run" else ()))
    assert (status, output) == (expected, "") and text in errors


def test_report_has_a_plot_for_everything_that_varies(main, measured, tmp_path):
    base = varied(measured, workload="micro", server="=a|$b", options={"cross_shard": 0.0})
    changes = [{"clients": 9}, {"shards": 3}, {"round_trip_ms": 50}, {"killed_at": 0.1}]
    changes.append({"options": {"cross_shard": 1}})
    results.append(tmp_path, [base, *(varied(base, **each) for each in changes)])
    assert main("report", tmp_path)[0] == 0
    plots = ("clients", "shards", "round-trip-ms", "cross-shard", "latency", "failover")
    names = {f"micro-{name}.png" for name in plots}
    page = (tmp_path / "report.md").read_text()
    assert {path.name for path in tmp_path.glob("*.png")} == set(re.findall(r"\]\((.*?)\)", page)) == names
    assert "=a\\|$b" in page
    rows = list(csv.DictReader((tmp_path / "results.csv").read_text().splitlines()))
    assert len(rows) == 6 and rows[0]["server"] == "'=a|$b"
    assert float(rows[0]["transactions_per_second"]) == measured.transactions_per_second


def test_the_page_shows_measured_figures_and_names_what_failed(measured, tmp_path):
    def result(rate, **changes):
        return varied(measured, transactions_per_second=rate, **changes)

    def geo(rate, execution, delay, leader_share, **changes):
        return result(rate, execution=execution, round_trip_ms=delay, server_cpu_shares={"n1": leader_share}, **changes)

    experiments = {
        "tpcc": [
            result(1000, server=REDIS),
            *(result(250, server=name, consistent=name != "three shards") for name in LAYOUTS),
        ],
        "geo": [
            geo(1000, "speculative", 0, 1),
            geo(300, "synchronous", 50, 0.2, clients=800, unanswered=5, consistent=False),
            geo(100, "speculative", 50, 0.1),
            geo(900, "speculative", 50, 0.95, clients=400),
            geo(200, "synchronous", 50, 0.2, commit_attempts=10, commit_conflicts=7, client_cpu_share=0.0),
        ],
    }
    store(tmp_path / "results", Summary("makobench suite", failures=["micro: stopped"]), **experiments)
    page = generate(tmp_path / "results", tmp_path / "docs")
    assert "| one node | 4 | 250 · 0.25 |" in page and "| three shards | – | – |" in page
    for text in ("**4.5 times**", "**0.90 times**", "micro: stopped", "bound by CPU time", "70% of the two-phase"):
        assert text in page
    assert "synchronous execution did not keep up with 800 clients" in page
    assert all((tmp_path / "docs" / link).exists() for link in re.findall(r"\((\S+\.png)\)", page))


@pytest.mark.parametrize(("after", "seconds"), [([0] * 10 + [100] * 10, 1.0), ([100] * 20, 0), ([10] * 20, None)])
def test_recovery_time(measured, after, seconds):
    assert recovery_seconds(varied(measured, killed_at=1.0, timeline=[100] * 10 + after)) == pytest.approx(seconds)


def test_the_suite_goes_on_after_a_failure(tmp_path):
    """The suite needs its own process: a time limit that expires during a fork leaves the lock of `logging` held."""
    done = makobench("suite", "--quick", "--out", tmp_path, "--makoredis", "false", "--minutes", 0.01)
    assert done.returncode == 1, done.stderr
    failures = json.loads((tmp_path / SUMMARY_FILE).read_text())["failures"]
    assert failures[0].startswith("disks, ") and failures[-1].startswith("micro, ")


@pytest.mark.sample(1)
@needs_redis
@pytest.mark.redis
@pytest.mark.parametrize(
    ("words", "row"),
    [
        pytest.param("--memory --keys 1000", "hashes of six fields", marks=pytest.mark.long),
        pytest.param("--many --keys 4000", "write to a full cache", marks=pytest.mark.long),
        ("--only memory --rows mset,tls,/ready", "TLS connection with a login"),
        pytest.param("", "import of 20 MB", marks=pytest.mark.long),
        pytest.param("--cluster", "16 SET, WAIT 2", marks=pytest.mark.long),
        pytest.param("--shards --row GET", "GET", marks=pytest.mark.long),
        ("--big --row collections --sizes 10 --rows ZCARD", "zset: ZCARD big"),
        pytest.param("--big --row collections --sizes 10", "list: LLEN big", marks=pytest.mark.long),
        pytest.param("--big --row blocked --weight 100", "across shards: stream job", marks=pytest.mark.long),
    ],
)
def test_compare(main, words, row):
    status, output, errors = main("compare", *words.split(), "--rounds", 1, "--requests", 2000, *PROGRAM)
    assert status == 0, errors
    assert re.search(rf"^\| {row} +\| +-?\d", output, re.MULTILINE)


@needs_redis
@pytest.mark.long
def test_the_suite_fills_the_whole_page(tmp_path, monkeypatch):
    if redis_8 := os.environ.get("MAKOREDIS_REDIS_8"):
        monkeypatch.setenv("PATH", os.path.dirname(redis_8), prepend=os.pathsep)
    if re.search(rb"v=([1-6]\.|7\.0)", subprocess.check_output(["redis-server", "--version"])):
        pytest.skip("needs Redis 7.2 or later, on the PATH or as MAKOREDIS_REDIS_8")
    done = makobench("suite", "--quick", "--out", tmp_path / "results", "--checkout", ".", *PROGRAM, timeout=700)
    assert done.returncode == 0, done.stderr
    record(tmp_path / "results", tmp_path / "docs")
    lines = pages(tmp_path / "docs")[tmp_path / "docs/performance.md"].splitlines()
    # A pause of the replicated Redis can outlast a quick measurement, which leaves no figure and no ratio to it.
    assert not [line for line in lines if "–" in re.sub(r"· –|^\| redis-server, two replicas.*", "", line)]


def test_a_time_limit_may_end_the_encoding_of_requests():
    for _ in range(50):
        with pytest.raises(BenchError), _time_limit(0.002):
            while True:
                prepare("", "key", ("SET", *range(100)))
