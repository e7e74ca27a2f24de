"""The README and the performance page show the figures of the stored run, and no others."""

import re
import shutil

import msgspec
import pytest

from makobench import results
from makobench.servers import REPLICATED_REDIS
from makobench.suite import DISKS, HEADLINE_SECONDS, REDIS, ROUNDS_FOLDER, SUMMARY_FILE, Summary
from tests.bench.test_rounds import result
from tools.gen_performance import BLOCK, README_TEMPLATE, ROOT, pages, read, record
from tools.performance_figures import DISKS_LOADS

DOCS = ROOT / "docs"
RATES = {REDIS: (1000, 1000, 1000), "one node": (510, 560, 540), REPLICATED_REDIS: (200, 200, 200)}
RATES["three replicas"] = (180, 2100, 340)


def store(folder, summary, **experiments):
    """Writes the directory of a suite."""
    folder.mkdir()
    (folder / SUMMARY_FILE).write_bytes(msgspec.json.encode(summary))
    for name, found in experiments.items():
        (folder / name / ROUNDS_FOLDER).mkdir(parents=True)
        results.write(folder / name / ROUNDS_FOLDER, found)


def generate(folder, docs, name="performance.md"):
    """Returns a page with the figures of a suite's directory, with single spaces."""
    record(folder, docs)
    return next(" ".join(text.split()) for path, text in pages(docs).items() if path.name == name)


def headline(factor=1):
    """Returns rates at which makoredis is twice as fast on the volume."""
    found = []
    for sync_ms in (0.0, 2.0):
        for server, rates in RATES.items():
            times = 1 if "redis" in server else factor * (2 if sync_ms else 1)
            common = {"server": server, "sync_ms": sync_ms, "clients": 50, "options": {"keys": 10}}
            found += [result(times * rate, workload=name, **common) for name, rate in zip(DISKS_LOADS, rates)]
    return found


def test_the_pages_have_the_stored_figures():
    """`make docs` repairs a difference, after the prose was changed in the templates."""
    found = pages(DOCS)
    assert set(found) == {ROOT / "README.md", DOCS / "performance.md"}
    for path, text in found.items():
        assert path.read_text(encoding="utf-8") == text
    assert BLOCK.findall(found[ROOT / "README.md"]) == BLOCK.findall(README_TEMPLATE.read_text(encoding="utf-8"))
    shown = re.findall(r"\((performance/\S+\.png)\)", found[DOCS / "performance.md"])
    assert {DOCS / name for name in shown} == set(DOCS.glob("performance/*.png"))


def test_the_readme_has_all_its_figures_from_full_runs():
    sections = read(DOCS)
    assert not [name for name, section in sections.items() if "--quick" in section.origin]
    assert not [block[0] for block in BLOCK.finditer(pages(DOCS)[ROOT / "README.md"]) if "–" in block[0]]
    assert float(sections[DISKS].values["disks_seconds"]) >= HEADLINE_SECONDS >= 5


def test_the_readmes_sentences_have_the_ratios_of_its_table(tmp_path):
    shutil.copy(ROOT / "README.md", tmp_path)
    store(tmp_path / "results", Summary("makobench suite"), disks=headline())
    readme = generate(tmp_path / "results", tmp_path / "docs", "README.md")
    assert "second | 1.0 / 1.0 | 0.5 / 1.0 | 0.51 / 1.02 | 0.2 / 0.2 | 0.2 / 0.4 | 0.90 / 1.80 |" in readme
    for text in ("keys | 0.51 to 0.56 | 1.02 to 1.12 |", "replicas | 0.90 to 10.50 | 1.80 to 21.00 |"):
        assert text in readme


@pytest.mark.parametrize("failure", [{"consistent": False}, {"errors": 1}])
def test_a_failed_measurement_costs_only_its_own_figures(tmp_path, failure):
    shutil.copy(ROOT / "README.md", tmp_path)
    first, *others = headline()
    store(tmp_path / "results", Summary("makobench suite"), disks=[msgspec.structs.replace(first, **failure), *others])
    readme = generate(tmp_path / "results", tmp_path / "docs", "README.md")
    assert "| – / 1.0 | 0.5 / 1.0 | – / 1.02 |" in readme and "keys | – | 1.02 to 1.12 |" in readme


def test_a_repeated_experiment_replaces_only_its_figures_and_failures(tmp_path):
    failures, sizes = ["disks, one node: hung", "soak: hung"], {"ids": [250, 100, 60, 80]}
    store(tmp_path / "all", Summary("first", failures=failures, bytes_per_key=sizes, commit="old"), disks=headline())
    page = generate(tmp_path / "all", tmp_path / "docs")
    assert "| one node | 510 · 0.51 |" in page and "one node: hung" in page
    store(tmp_path / "again", Summary("second", only=DISKS, commit="new"), disks=headline(3))
    page = generate(tmp_path / "again", tmp_path / "docs")
    assert "| one node | 1,530 · 1.53 |" in page and "one node: hung" not in page
    assert "one run of `first`" in page
    for text in ("| ids | 250 | 100 | 2.50 | 60 | 80 | 0.75 |", "soak: hung", "Those of `disks` come from `second`"):
        assert text in page


def test_the_pages_have_the_mean_of_the_features_and_the_range_of_memory(tmp_path):
    shutil.copy(ROOT / "README.md", tmp_path)
    costs = {"GET": (10.0, 10.0), "KEYS": (400.0, 100.0), "JSON.SET": (30.0, 0.0)}
    sizes = {"ids": [50, 100, 40, 100], "noise": [120, 100, 90, 100]}
    many = {"many": {"DEL": (8.0, 2.0)}, "many_keys": 10**6}
    store(tmp_path / "results", Summary("makobench suite", features=costs, bytes_per_key=sizes, **many))
    page = generate(tmp_path / "results", tmp_path / "docs")
    assert "| KEYS | 400.0 | 100.0 | 4.00 | | JSON.SET | 30.0 | no module |" in page
    assert "mean of 2 ratios is **2.00**. The highest are: KEYS, 4.0; GET, 1.0." in page
    readme = generate(tmp_path / "results", tmp_path / "docs", "README.md")
    assert "[0.8 to 2.0 times as many]" in readme and "[0.50 times](docs/performance.md#all-features)" in readme
    assert "[0.25 times](docs/performance.md#many-keys)** as much work per CPU second among 1,000,000 keys" in readme
    assert "| DEL | 8.0 | 2.0 | 4.0 |" in page


def test_the_leaders_cpu_time_is_shown_beside_that_of_all_nodes(tmp_path):
    common = {"workload": "ycsb-b", "clients": 50, "options": {"keys": 10}, "server_cpu_shares": {"n2": 0.2, "n1": 0.3}}
    found = [result(10_000, server="three replicas", **common)]
    found.append(result(10_000, server="three shards", shards=3, **common))
    store(tmp_path / "results", Summary("makobench suite"), disks=found)
    page = generate(tmp_path / "results", tmp_path / "docs")
    assert "| three replicas | 20 · 50 |" in page and "| three shards | 30 · 50 |" in page


def test_only_the_replicated_redis_is_forgiven_its_pauses(tmp_path):
    common = {"workload": "ycsb-b", "clients": 50, "options": {"keys": 10}, "timeline": [9, 0, 9, 9, 9, 0, 0, 0, 0, 0]}
    found = [result(1000, server=server, **common) for server in (REPLICATED_REDIS, "three replicas")]
    store(tmp_path / "results", Summary("makobench suite"), disks=found)
    page = generate(tmp_path / "results", tmp_path / "docs")
    assert "two replicas | 2,000 |" in page and "| three replicas | 1,000 · 0.50 |" in page and "took 50% of" in page
