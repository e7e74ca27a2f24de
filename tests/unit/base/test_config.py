"""The configuration file: what is wrong is one line that says where, what, and what would be valid."""

from pathlib import Path

import pytest
import yaml

from makoredis.base.config import NODE_KEYS, WRITE_BUFFERS_BYTES, ConfigError, FileConfig, load_config
from makoredis.storage.engine import WRITE_BUFFER_BYTES_MAX

CONF = Path(__file__).parents[3] / "conf"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("elektion_ms: 500", "unknown key 'elektion_ms'; valid keys are: cluster"),
        ("consensus: rafft", "consensus: 'rafft' is not one of: raft, paxos"),
        ("reads: lese", "reads: 'lese' is not one of: lease, quorum"),
        ("election_ms: 500\nmax_clock_offset_ms: 251", "500 is less than 2 × max_clock_offset_ms (251)"),
        ("election_ms: 199\nheartbeat_ms: 50", "election_ms: 199 is less than 4 × heartbeat_ms (50)"),
        ("nodes: {n1: {id: 1, port: 7000}, n2: {id: 1, port: 7001}}", "nodes.n2.id: 1 is used twice"),
        ("nodes: {n1: {id: 1, port: 7000}, n2: {id: 2, port: 7000}}", "nodes.n2: 127.0.0.1:7000 is used by n1 too"),
        ("nodes: {a: {port: 7000, dir: x/d}, b: {port: 7001, dir: ./x/d}}", "nodes.b.dir: ./x/d is used by a too"),
        ("nodes: {n1: {prot: 1}}", "unknown key 'nodes.n1.prot'; valid keys are: id"),
        ("parameters: {port: 7000}", "parameters.port: has no effect there; set 'nodes.NAME.port' instead"),
        ("parameters: {durability: sync}", "parameters.durability: has no effect there; set 'durability' instead"),
        ("disk_ballast_bytes: 67108864", "67108864 must be 0 (none) or more than 67108864, the space that opening"),
        ("- a list", "the file must be a mapping of keys to values"),
        ("reads: lease\nreads: quorum", "'reads' appears twice at line 2, column 1"),
        ("nodes:\n  n1: {port: 7000}\n  n1: {port: 7001}", "'n1' appears twice at line 3, column 3"),
        ("cluster: caf\udce9", "this is not UTF-8; save the file in that encoding at line 1, column 10"),
        ("nodes: {a: {port: 60000}, b: {}}", "nodes.a.peer_port: port + 10000 is 70000, which is not a valid port"),
        ("nodes: {a: {}, b: {port: 0, peer_port: 1}}", "nodes.b.port: 0 needs a tls_port; set one of the two"),
        ("nodes: {a: {}, b: {port: 0, tls_port: 7}}", "nodes.b.peer_port: must be set when port is 0"),
        ("nodes: {a: {port: 7000, peer_port: 7000}}", "nodes.a.peer_port: 7000 is also its client port"),
        ("nodes: {a: {witness: true}, b: {port: 7001, witness: true}}", "nodes: a, b are all witnesses; at least one"),
    ],
)
def test_refusals(tmp_path: Path, text: str, said: str) -> None:
    file = tmp_path / "wrong.yml"
    file.write_text(text, encoding="utf-8", errors="surrogateescape")
    with pytest.raises(ConfigError) as caught:
        load_config(file)
    assert said in str(caught.value) and str(file) in str(caught.value)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("file", sorted(CONF.glob("*.yml")), ids=lambda file: file.name)
def test_the_files_that_we_give_are_right(file: Path) -> None:
    assert load_config(file).path == file


def test_every_key_is_in_the_files_that_we_give() -> None:
    """With its default. What is for several shards alone is in the file that has some."""
    replicas, shards = (yaml.safe_load((CONF / name).read_text("utf-8")) for name in ("3replica.yml", "3shard.yml"))
    of_shards = {"first_shards", "execution", "prefer_spread_leaders"}
    assert replicas.keys() == set(FileConfig.__slots__) - {"path"} - of_shards
    assert of_shards <= shards.keys()
    assert replicas["nodes"]["n1"].keys() == set(NODE_KEYS) - {"previous_dir"}
    assert "previous_dir" in shards["nodes"]["n1"]
    default = FileConfig()
    for key in replicas.keys() - {"nodes", "parameters"}:
        assert replicas[key] == getattr(default, key), key


def test_a_ballast_is_large_enough_for_the_store() -> None:
    assert WRITE_BUFFERS_BYTES == 2 * WRITE_BUFFER_BYTES_MAX
