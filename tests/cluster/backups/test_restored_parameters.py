"""A restore leaves a target the parameters that it has chosen, and names those that it changes."""

import pytest

from makoredis.copying.loader.restore import outcome_text
from tests.cluster.archiving import ctl
from tests.cluster.processes import ServerProcess

CACHE = {"maxmemory": "30mb", "maxmemory-policy": "allkeys-lru", "set-max-intset-entries": 600}


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    folder = tmp_path_factory.mktemp("source")
    with ServerProcess(folder, parameters=CACHE) as source:
        assert source.client().set("key", 1) and source.client().config_set("notify-keyspace-events", "KEA")
        ctl("-p", source.port, "backup", folder / "backup")
    return folder / "backup"


@pytest.mark.parametrize("stated", [{"maxmemory": "2gb"}, {"maxmemory-policy": "noeviction"}, {"maxmemory": 0}])
def test_a_target_keeps_what_its_files_state(new_server, backup, stated):
    target = new_server(parameters={**stated, "notify-keyspace-events": ""}).start()
    before = target.client().config_get("maxmemory", "maxmemory-policy", "notify-keyspace-events")
    outcome = ctl("-p", target.port, "restore", backup)
    assert target.client().config_get(*before) == before
    assert outcome["keys"] == 1 and outcome["changed_parameters"] == {"set-max-intset-entries": "600"}
    assert all(f"{name} is left out: the target keeps its own" in str(outcome["warnings"]) for name in before)


def test_the_files_of_the_source_yield_to_config_set(new_server, backup):
    target = new_server().start()
    target.client().config_set("maxmemory", "2gb")
    ctl("-p", target.port, "restore", backup)
    assert target.client().config_get("maxmemory-policy") == {"maxmemory-policy": "noeviction"}
    assert target.client().config_get("maxmemory") == {"maxmemory": str(2 << 30)}


def test_each_changed_parameter_is_named(new_server, backup):
    target = new_server().start()
    outcome = ctl("-p", target.port, "restore", backup)
    assert outcome["changed_parameters"] == target.client().config_get(*CACHE, "notify-keyspace-events")
    assert "maxmemory-policy was set to 'allkeys-lru'" in outcome_text(outcome, "")
