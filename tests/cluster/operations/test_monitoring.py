"""The alert rules and the dashboard of conf/deploy, against scrapes of real nodes."""

import json
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from makoredis.admin.ctl import makoctl
from makoredis.health.advice import Cause
from tests.certificates import Authority
from tests.cluster.operations.test_health import _get
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import ROOT, Cluster, wait_for

ALERTS = ROOT / "conf/deploy/alerts.yml"
RULES = {rule["alert"]: rule["expr"] for rule in yaml.safe_load(ALERTS.read_text("utf-8"))["groups"][0]["rules"]}
DASHBOARD = json.loads((ROOT / "conf/deploy/grafana.json").read_text("utf-8"))
QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]
BACKUP = "makoredis_last_backup_timestamp_seconds"
EXPIRY = "makoredis_certificate_expiry_timestamp_seconds"
WARNING = "makoredis_certificate_warning_timestamp_seconds"

needs_promtool = pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool, from Prometheus")


def scrape(cluster, expected):
    """Name, labels and value of each sample, as Prometheus would store them, once all running nodes show a line."""

    def texts():
        found = {node: _get(node.settings["http_port"], "/metrics") for node in cluster.nodes}
        return all(expected in found[node][1] for node in cluster.running()) and found

    samples = []
    for node, (status, text) in wait_for(texts, expected).items():
        target = {"job": "makoredis", "instance": node.name}
        samples.append(("up", target, int(status == 200)))
        for family in text_string_to_metric_families(text if status == 200 else ""):
            samples += [(each.name, each.labels | target, each.value) for each in family.samples]
    return samples


@pytest.fixture(scope="module")
def scrapes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("monitoring")
    parameters = Authority(folder / "tls").parameters() | {"tls-replication": "yes"}
    settings = {"disk_ballast_bytes": 0, "disk_free_bytes_min": 1 << 20, "parameters": parameters}
    with with_http(Cluster(folder, shards=2, **settings)).start() as cluster:
        client = cluster[1].client()
        client.mset({"a": 1, "b": 2})
        client.pipeline(transaction=False).lpop("a").execute(raise_on_error=False)
        assert makoctl.main(["--port", str(cluster[1].port), "backup", str(folder / "backup")]) == 0
        found = {"healthy": scrape(cluster, 'makoredis_health{verdict="healthy"} 1')}
        cluster[3].kill()
        found["degraded"] = scrape(cluster, 'makoredis_health{verdict="degraded"} 1')
        cluster[2].kill()
        found["unavailable"] = scrape(cluster, 'makoredis_health{verdict="unavailable"} 1')
    return found


def evaluate(folder: Path, samples, expression, expected, hours=2, alerts=()):
    """Has promtool check a query after the samples have stood still for some hours. Its time begins at 0.

    A value that is a function of the labels gives a counter's growth in four minutes.
    """
    series = []
    for name, labels, value in samples:
        selector = ",".join(f"{label}={json.dumps(text)}" for label, text in labels.items())
        shown = 1 if name == BACKUP and time.time() - value < 3600 else value
        values = f"0+{value(labels):f}" if callable(value) else f"{shown:f}+0"
        series.append({"series": f"{name}{{{selector}}}", "values": f"{values}x{15 * hours}"})
    results = [{"labels": labels, "value": 1} for labels in expected]
    check = {"expr": expression, "eval_time": f"{hours}h", "exp_samples": results}
    test = {"interval": "4m", "input_series": series, "promql_expr_test": [check], "alert_rule_test": [*alerts]}
    file = folder / "test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "evaluation_interval": "4m", "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", str(file)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_query_names_metrics_that_exist(scrapes) -> None:
    names = {name for name, _, _ in scrapes["healthy"]}
    for query in (*RULES.values(), *QUERIES, DASHBOARD["templating"]["list"][1]["query"]):
        named = {*re.findall(r"\b(?:up\b|(?:mako)?redis_\w+)", re.sub(r"by \(.*?\)", "", query))}
        assert named and named <= names, query


def slower_than(seconds):
    return lambda labels: 100 * (float(labels["le"]) > seconds)


def test_certificates_expire_when_their_files_say(scrapes) -> None:
    found = {labels["certificate"]: value for name, labels, value in scrapes["healthy"] if name == EXPIRY}
    assert found == pytest.approx(dict.fromkeys(("server", "ca"), time.time() + 30 * 86400), abs=3600)


SHORT = {"UnderReplicated", "NodeNotScraped"}
NEARLY_FULL = {"makoredis_memory_account_bytes": 900, "redis_memory_max_bytes": 1000}
CASES = {
    "healthy": ("healthy", {}, 2, set()),
    "one node is down": ("degraded", {}, 2, {"Degraded", *SHORT}),
    "two nodes are down": ("unavailable", {}, 2, {"Unavailable", *SHORT}),
    "no further backup": ("healthy", {}, 28, {"BackupOld"}),
    "a fresh upgrade": ("healthy", {"makoredis_finalize_pending": 1}, 2, set()),
    "no finalize": ("healthy", {"makoredis_finalize_pending": 1}, 28, {"FinalizePending", "BackupOld"}),
    "a full disk": ("healthy", {"makoredis_disk_free_bytes": 1000}, 2, {"DiskFilling", "DiskFull"}),
    "little memory": ("healthy", NEARLY_FULL, 2, {"MemoryFilling"}),
    "half the memory": ("healthy", NEARLY_FULL | {"redis_memory_max_bytes": 2000}, 2, set()),
    "a full cache": ("healthy", NEARLY_FULL | {"redis_evicted_keys_total": lambda labels: 5}, 2, set()),
    "no memory": ("healthy", {"makoredis_out_of_memory": 1}, 2, {"OutOfMemory"}),
    "a leak": ("healthy", {"makoredis_memory_unaccounted_bytes": 10**9}, 2, {"UnaccountedMemory"}),
    "a slow follower": ("healthy", {"makoredis_shard_lag_entries": 5000}, 2, {"ReplicaLag"}),
    "stalled writes": ("healthy", {"makoredis_shard_watermark_lag_seconds": 9}, 2, {"WritesStalled"}),
    "a stalled archive": ("healthy", {"makoredis_archive_age_seconds": 900}, 2, {"ArchiveStalled"}),
    "a stopped consumer": ("healthy", {"makoredis_feed_lag_seconds": 900}, 2, {"ConsumerLag"}),
    "a standby behind": ("healthy", {"makoredis_standby_lag_seconds": 900}, 2, {"StandbyLag"}),
    "a slow disk": ("healthy", {"makoredis_disk_sync_seconds_bucket": slower_than(0.3)}, 2, {"SlowDisk"}),
    "a usual disk": ("healthy", {"makoredis_disk_sync_seconds_bucket": slower_than(0.01)}, 2, set()),
    "a slow peer": ("healthy", {"makoredis_peer_round_trip_seconds_bucket": slower_than(0.6)}, 2, {"SlowPeer"}),
    "a slow node": ("healthy", {"makoredis_slow": 1}, 2, {"SlowNode"}),
    "long turns": ("healthy", {"makoredis_turn_seconds_bucket": slower_than(0.3)}, 2, {"LongTurns"}),
    "a starved CPU": ("healthy", {"makoredis_cpu_wait_seconds_total": lambda labels: 120}, 2, {"CpuStarved"}),
    "busy jobs": ("healthy", {"makoredis_job_seconds_total": lambda labels: 30}, 2, {"JobsBehind"}),
    "replicas that differ": ("healthy", {"makoredis_differing_shards": 1}, 2, {"ReplicasDiffer"}),
    "a damaged key": ("healthy", {"makoredis_damaged_keys": 1}, 2, {"ReplicasDiffer"}),
    "repaired keys": ("healthy", {"makoredis_verify_findings_total": lambda labels: 1}, 2, {"ReplicasDiffer"}),
    "an old certificate": ("healthy", {WARNING: 3600}, 2, {"CertificateExpiring"}),
    "a certificate for a day": ("healthy", {EXPIRY: 86400, WARNING: 77760}, 2, set()),
    "a wrong clock": ("healthy", {"makoredis_refused_clocks": 1}, 2, {"ClockAhead"}),
}
"""A scrape, the values that are changed in it, for how many hours it lasts, and the alerts."""


@needs_promtool
@pytest.mark.parametrize("case", CASES)
def test_the_alerts_fire_when_they_should(scrapes, tmp_path: Path, case: str) -> None:
    state, changed, hours, alerts = CASES[case]
    used = " ".join(RULES.values())
    changed = {"makoredis_shard_watermark_lag_seconds": 0} | changed  # a scrape may meet a write in flight
    samples = [(name, labels, changed.get(name, value)) for name, labels, value in scrapes[state] if name in used]
    expected = [f'{{alertname="Makoredis{name}"}}' for name in alerts]
    evaluate(tmp_path, samples, 'group by (alertname) (ALERTS{alertstate="firing"})', expected, hours)


@needs_promtool
def test_an_alert_has_the_consequence_and_the_next_step_of_each_reason(scrapes, tmp_path: Path) -> None:
    causes = (Cause.NODE_DOWN, Cause.UNDER_REPLICATED)
    advice = "".join(f"[{each.name.lower()}] {' '.join(each.value)} " for each in causes)
    texts = {"summary": "makoredis is degraded", "description": f"{advice}`makoctl health` names the nodes and shards."}
    fired = {"exp_labels": {"job": "makoredis", "severity": "warning"}, "exp_annotations": texts}
    samples = [sample for sample in scrapes["degraded"] if sample[0].startswith("makoredis_health")]
    alert = {"eval_time": "2h", "alertname": "MakoredisDegraded", "exp_alerts": [fired]}
    evaluate(tmp_path, samples, "vector(1)", ["{}"], alerts=[alert])


def test_every_alert_has_a_case() -> None:
    assert {f"Makoredis{name}" for *_, alerts in CASES.values() for name in alerts} == {*RULES}


@needs_promtool
def test_every_query_of_the_dashboard_has_a_result(scrapes, tmp_path: Path) -> None:
    queries = [each.replace("$job", "makoredis").replace("$__rate_interval", "20m") for each in QUERIES]
    joined = " or ".join(f'label_replace(group({query}), "n", "{at}", "", "")' for at, query in enumerate(queries))
    evaluate(tmp_path, scrapes["healthy"], joined, [f'{{n="{at}"}}' for at in range(len(queries))], hours=1)
