"""The format of the data follows the oldest member."""

from dataclasses import replace
from pathlib import Path

from makoredis.base.ids import Index, NodeId
from makoredis.cluster.data_format import DataFormat, next_format
from makoredis.cluster.membership.members import added, in_format, located, notes_of
from makoredis.consensus.types import Configuration
from makoredis.data.config import DataConfig
from makoredis.storage.layout import FORMAT_VERSION
from tests.unit.cluster.test_reports import STATUS
from tests.unit.storage.conftest import open_test_store

OWN, OTHERS = NodeId(1), (NodeId(2), NodeId(3))
OLD = located(Configuration(voters=(OWN, *OTHERS)), {node: ("host", node) for node in (1, 2, 3)})


def test_it_rises_when_all_members_read_the_next_one() -> None:
    assert notes_of(OLD).format == 1
    assert next_format(OLD, OWN, {OTHERS[0]: FORMAT_VERSION}) is None, "nothing is known of the third"
    assert next_format(OLD, OWN, {OTHERS[0]: FORMAT_VERSION, OTHERS[1]: 1}) is None
    raised = next_format(OLD, OWN, dict.fromkeys(OTHERS, FORMAT_VERSION + 1))
    assert raised is not None
    assert notes_of(raised).format == FORMAT_VERSION
    assert (raised.voters, notes_of(raised).addresses) == (OLD.voters, notes_of(OLD).addresses)


def test_it_never_falls() -> None:
    new = in_format(OLD, FORMAT_VERSION)
    assert next_format(new, OWN, dict.fromkeys(OTHERS, 1)) is None
    assert notes_of(added(new, {NodeId(4): ("host", 4)})).format == FORMAT_VERSION


def test_a_node_says_so_in_its_directory_once_it_is_chosen(tmp_path: Path) -> None:
    store = open_test_store(tmp_path / "data")
    store.set_format(1)
    config = DataConfig()
    data_format = DataFormat(store, config)
    data_format.follow(replace(STATUS, configuration=OLD), is_alone=False)
    assert (store.identity.format_version, config.has_large_values) == (1, False)
    raised = replace(STATUS, configuration=in_format(OLD, FORMAT_VERSION), configuration_index=Index(10))
    data_format.follow(raised, is_alone=False)
    assert store.identity.format_version == 1, "the entry may still be lost"
    data_format.follow(replace(raised, commit_index=Index(10)), is_alone=False)
    assert (data_format.number, config.has_large_values) == (FORMAT_VERSION, True)
    store.close()
    again = open_test_store(tmp_path / "data")
    assert again.identity.format_version == FORMAT_VERSION
    again.close()
