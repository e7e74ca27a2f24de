"""Every parameter survives CONFIG SET, CONFIG REWRITE and a start, or the rewrite is refused."""

from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from makoredis.base.errors import ClientError
from makoredis.client.profile import from_variables
from makoredis.server.commands.config import config_rewrite
from makoredis.server.config.parameters import PARAMETERS, BadValue
from makoredis.server.config.read_back import WRITTEN
from tests.unit.base.test_config_as_typed import command  # noqa: F401

FILES = {"m.yml": "nodes:\n  n1: {port: 7000}\n", "redis.conf": "port 7000\n"}
VALUES = ("7", "1048576", "0.5", "yes", "no", "60 5", "KEA", "normal 1 2 3", "a: 'b\" #c\n", "~/file", "word", "")
_CHECKED_BY_HOOKS = {
    "notify-keyspace-events": ["AKE"],
    "client-output-buffer-limit": ["normal 1 2 3 slave 4 5 6 pubsub 7 8 9"],
    "bind": ["127.0.0.2"],
    "availability-zone": ["east"],
    "tls-port": [],
    "tls-replication": [],
}
"""The table alone would take values for these that a server refuses or rewrites. TLS needs certificates."""


def other_values(name, present):
    found = set()
    for text in _CHECKED_BY_HOOKS.get(name, (*PARAMETERS[name].choices, *VALUES)):
        with suppress(BadValue):
            found.add(PARAMETERS[name].normalise(text))
    return sorted(found - {present})


def rewrite(config):
    server = Mock(config=config, **{"acl.lines.return_value": [], "acl.default.passwords": [], "acl.users": {}})
    server.settings.local.parameters.return_value = server.settings.local.users.return_value = {}
    server.settings.local.of_files = [b"shows-cluster"]
    config_rewrite(server, Mock())


@pytest.mark.parametrize("file", FILES)
def test_each_parameter_makes_the_trip_or_is_refused(command, file):  # noqa: F811
    config, refused = command.config(FILES[file], name=file), set()
    for turn in range(3):
        for name in WRITTEN:
            values = other_values(name, config.table[name])
            config.table.values[name] = values[turn * len(values) // 3] if values else config.table[name]
        while True:
            before = Path(file).read_bytes()
            try:
                rewrite(config)
                break
            except ClientError as error:
                name = error.text.removeprefix("ERR Rewriting config file: ").split()[0].removesuffix(":")
                assert Path(file).read_bytes() == before and config.table[name] != config.at_start[name], error.text
                config.table.values[name] = config.at_start[name]
                refused.add(name)
        written, config = config, command.config(Path(file).read_bytes(), name=file)
        assert {name: config.table[name] for name in WRITTEN} == {name: written.table[name] for name in WRITTEN}
    of_entry = {"port", "bind"} if file == "m.yml" else set()
    assert of_entry <= refused and all(name in of_entry or name.startswith(("tls-", "sentinel-")) for name in refused)


def test_a_port_is_taken_once_the_nodes_entry_has_it(command):  # noqa: F811
    text = "nodes:\n  n1: {port: %d, dir: a}\n  n2: {port: 7100}\n"
    config = command.config(text % 7000, "--node", "n1")
    config.table.set_at_start("port", "7001")
    with pytest.raises(ClientError, match=r"nodes\.n1\.port: 7001"):
        rewrite(config)
    Path("m.yml").write_text(text % 7001)
    rewrite(config)
    config.table.set_at_start("sentinel-port", "7002")
    with pytest.raises(ClientError, match=r"nodes\.n1\.sentinel_port: 7002"):
        rewrite(config)


def test_the_only_node_of_a_file_may_leave_its_port_to_the_parameters(command):  # noqa: F811
    config = command.config("nodes:\n  n1: {port: 0}\nparameters: {port: 7000}\n", "--node", "n1")
    assert config.table["port"] == "7000"
    for port in ("6380", "0", "7001"):
        config.table.set_at_start("port", port)
        rewrite(config)
        config = command.config(Path("m.yml").read_text(), "--node", "n1")
        assert config.table["port"] == port


def test_a_rewrite_never_asks_for_interval_beside_peers(command):  # noqa: F811
    config = command.config('appendonly yes\nsave ""\n', name="redis.conf")
    config.table.set_at_start("appendonly", "no")
    rewrite(config)
    text = Path("redis.conf").read_text()
    assert command.config(text, name="redis.conf").durability == "interval" and "\ndurability" not in text


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_variable_gives_the_same_secret_as_a_file(command, monkeypatch, end):  # noqa: F811
    monkeypatch.setenv("SECRET", "word" + end)
    Path("secret").write_bytes(b"word" + end.encode())
    table = command.config("parameters: {requirepass: {env: SECRET}, masterauth: {file: secret}}").table
    assert table["requirepass"] == table["masterauth"] == from_variables({"MAKOREDIS_PASSWORD": "word" + end}).password
