"""Configuration as people type it and their editors save it, seen through `--check-config` and the parameter table."""

import codecs
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from makoredis import command_line
from makoredis.server.config import redis_conf
from makoredis.server.config.config import Config
from makoredis.server.config.config_file import rewrite
from makoredis.storage.directory import IDENTITY_FILE

CONF = Path(__file__).parents[3] / "conf"


class Command:
    """`makoredis FILE`, up to the moment when it would serve."""

    def __init__(self, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
        self.capsys = capsys
        self.served: list[Config] = []
        monkeypatch.setattr(command_line, "serve", lambda config, *_, **__: self.served.append(config) or 0)

    def run(self, text: str | bytes, *words: str, name: str = "m.yml") -> int:
        Path(name).write_bytes(text.encode() if isinstance(text, str) else text)
        return command_line.main([name, *words])

    def config(self, text: str | bytes, *words: str, name: str = "m.yml") -> Config:
        assert self.run(text, *words, name=name) == 0, self.capsys.readouterr().err
        return self.served[-1]

    def shown(self, text: str | bytes, *words: str, name: str = "m.yml") -> dict[str, Any]:
        assert self.run(text, "--check-config", *words, name=name) == 0, self.capsys.readouterr().err
        verdict, _, values = self.capsys.readouterr().out.partition("\n")
        assert verdict == "the configuration is valid"
        return yaml.safe_load(values)

    def error(self, text: str | bytes, name: str = "m.yml") -> str:
        assert self.run(text, "--check-config", name=name) == 1
        (line,) = self.capsys.readouterr().err.splitlines()
        return line


@pytest.fixture
def command(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Command:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/me")
    monkeypatch.setenv("EMPTY", "")
    monkeypatch.delenv("UNSET", raising=False)
    monkeypatch.setattr(command_line.signal, "signal", lambda *_: None)
    return Command(capsys, monkeypatch)


@pytest.mark.parametrize("name", ["requirepass", "masterauth"])
@pytest.mark.parametrize(
    "typed",
    ["0123", "12:30", "1.50", "null", "~", "on", "True", "0x1F", "1_000", "2026-13-45", "=", "p$$", "a${HOME}", "~/x"],
)
def test_a_password_is_the_text_that_was_typed(command: Command, name: str, typed: str) -> None:
    assert command.config(f"parameters:\n  {name}: {typed}\n").table[name] == typed


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("unixsocketperm: 0660", "unixsocketperm", "660"),
        ("unixsocketperm: 0o660", "unixsocketperm", "660"),
        ("unixsocketperm: 660", "unixsocketperm", "660"),
        ("maxclients: 0100", "maxclients", "100"),
        ("MaxClients: 1_000", "maxclients", "1000"),
        ("maxmemory: 1.5 GB", "maxmemory", str(3 << 29)),
        ("maxmemory: 512Mi", "maxmemory", str(512 << 20)),
        ("maxmemory: 2m", "maxmemory", "2000000"),
        ("maxmemory-clients: 10%", "maxmemory-clients", "10%"),
        ("maxmemory_policy: AllKeys-LRU", "maxmemory-policy", "allkeys-lru"),
        ("timeout: 5min", "timeout", "300"),
        ("slowlog-log-slower-than: -1", "slowlog-log-slower-than", "-1"),
        ("protected-mode: false", "protected-mode", "no"),
        ("daemonize: 'True'", "daemonize", "yes"),
        ("tls-auth-clients: off", "tls-auth-clients", "no"),
        ("masteruser: on", "masteruser", "on"),
        ("logfile: null", "logfile", ""),
        ("requirepass:  # none", "requirepass", ""),
        ("logfile: ~/mk.log", "logfile", "/home/me/mk.log"),
        ("tls-key-file: ${HOME}/k.pem", "tls-key-file", "/home/me/k.pem"),
    ],
)
def test_a_parameter_is_converted_by_its_own_type(command: Command, line: str, name: str, value: str) -> None:
    assert command.config(f"parameters:\n  {line}\n").table[name] == value


@pytest.mark.parametrize(
    ("line", "key", "value"),
    [
        ("durability: Sync", "durability", "sync"),
        ("checkpoint_log_bytes: 64mb", "checkpoint_log_bytes", 64 << 20),
        ("election_ms: 1s", "election_ms", 1000),
        ("Election-MS: 1.5 s", "election_ms", 1500),
        ("election_ms: 0600", "election_ms", 600),
        ("cluster: 2024", "cluster", "2024"),
        ("cluster: 1.10", "cluster", "1.10"),
        ("cluster: no", "cluster", "no"),
        ("shows_cluster: 'No'", "shows_cluster", False),
    ],
)
def test_a_key_is_converted_by_its_own_type(command: Command, line: str, key: str, value: object) -> None:
    assert command.shown(line)[key] == value


def test_nodes_with_numbers_for_names_and_shared_settings(command: Command) -> None:
    text = 'nodes:\n  1: &all {host: "[::1]", port: "6380", dir: 2024}\n  2: {<<: *all, port: 6381, dir: ~/b}\n'
    nodes = command.shown(text)["nodes"]
    found = {name: (node["host"], node["port"], node["dir"]) for name, node in nodes.items()}
    assert found == {"1": ("::1", 6380, "2024"), "2": ("::1", 6381, "/home/me/b")}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("election_ms: 1,5s", "'1,5s' has a comma, which may separate thousands or decimals"),
        ("election_ms: 1.000", "'1.000' has a point, which may separate thousands or decimals"),
        ("election_ms: 1mb", "has the unknown unit 'mb'; valid units are: ms, s"),
        ("shards: 1.5", "shards: '1.5' is not an integer"),
        ("parameters: {timeout: 1:30}", "timeout: '1:30' is not an integer"),
        ("nodes: {a: {host: 'localhost:6380'}}", "the port has a key of its own"),
        ("nodes: {a: {dir: ~}}", "nodes.a.dir: '~' is null in YAML; put it in quotes"),
        ("nodes: {a: {dir: '${UNSET}/mk'}}", "needs the environment variable UNSET"),
        ("nodes: {a: {dir: $EMPTY/mk}}", "needs the environment variable EMPTY"),
        ("nodes: {a: {dir: '${HOME/mk'}}", "is not of the form ${NAME}"),
        ("nodes: {a: {dir: ~no-such-user/mk}}", "is no user's home directory"),
        ("nodes:\n\ta: {}", "there is a tab at line 2, column 1"),
        ("nodes:\xa0\n  a: {}", "line 1 has a no-break space"),
        ("nodes: {a: {dir: \u201c/data\u201d}}", "is in typographic quotes"),
        ("nodes: {a: {announce_port: 7}, b: {port: 7, dir: b}}", "nodes.b: 127.0.0.1:7 is announced by a too"),
        ("reads: lease\nReads: quorum", "reads is given twice"),
        ("reads: lease\n---\nshards: 1", "several YAML documents"),
        ("parameters:\n  requirepass: #hunter2", "YAML drops a value that begins with '#' or '&'"),
        ("parameters:\n  requirepass: &hunter2", "YAML drops a value that begins with '#' or '&'"),
        ("parameters:\n  requirepass: *hunter2", "line 2, column 16 begins with '*'"),
        ("parameters:\n  requirepass: !hunter2", "line 2, column 16 begins with '!'"),
        ("parameters:\n  requirepass: [hunter2]", "quoted if it has brackets"),
        ("parameters:\n  requirepass: {env: UNSET}", "the environment variable UNSET is empty or not set"),
        ("parameters:\n  requirepass: {file: missing}", "missing: No such file"),
        ("parameters:\n  save: [900, 1]", "takes one value"),
    ],
)
def test_what_is_ambiguous_is_refused_with_its_cause(command: Command, text: str, cause: str) -> None:
    line = command.error(text)
    assert cause in line and "hunter2" not in line


SAVED: dict[str, Callable[[str], bytes]] = {
    "bom": lambda text: codecs.BOM_UTF8 + text.encode(),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "windows-1252": lambda text: text.encode("cp1252"),
    "markers": lambda text: f"---\n{text}\n---\n".encode(),
    "quoted": lambda text: re.sub(r"(?m)^( *\w+): ([\w./-]+)$", r'\1: "\2"', text).encode(),
}


@pytest.mark.parametrize("form", SAVED)
@pytest.mark.parametrize("example", ["single.yml", "3replica.yml", "3shard.yml"])
def test_the_examples_as_editors_save_them(command: Command, example: str, form: str) -> None:
    text = (CONF / example).read_text("utf-8")
    assert command.shown(SAVED[form](text)) == command.shown(text)


@pytest.mark.parametrize("typed", ["~/mk", "${HOME}/mk", "$HOME/mk"])
def test_a_directory_is_expanded_unless_there_is_data_under_its_literal_name(command: Command, typed: str) -> None:
    def directories() -> set[str]:
        in_file = command.config(f"nodes:\n  a:\n    dir: {typed}\n")
        return {in_file.directory, command.config("", f"--dir={typed}").directory}

    assert directories() == {"/home/me/mk"}
    assert command.config(f"dir {typed}\n", name="redis.conf").directory == "/home/me/mk/makoredis-data"
    Path(typed).mkdir(parents=True)
    Path(typed, IDENTITY_FILE).touch()
    assert directories() == {typed}


def test_secrets_come_from_elsewhere_and_stay_there(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PASSWORD", "hunter2")
    Path("secret").write_bytes(codecs.BOM_UTF8 + b"hunter3 \r\n")
    text = "\ufeffParameters:\n  requirepass: {env: PASSWORD}\n  masterauth: {file: secret}\n  tls-key-file: ~/k\n"
    masked = {"requirepass": "********", "masterauth": "********", "tls-key-file": "/home/me/k"}
    assert command.shown(text)["parameters"] == masked
    table = command.config(text).table
    assert (table["requirepass"], table["masterauth"]) == ("hunter2", "hunter3 ")
    table.set_at_start("timeout", "5")
    rewrite("m.yml", table)
    rewritten = Path("m.yml").read_text()
    assert "hunter" not in rewritten and "~/k" in rewritten
    assert command.config(rewritten).table.values == table.values


def test_nodes_in_containers_may_all_listen_on_the_same_ports(command: Command) -> None:
    inside = "host: 0.0.0.0, dir: /data, announce_host: 192.0.2.1"
    nodes = (f"  n{n}: {{{inside}, announce_port: 700{n}, announce_peer_port: 1700{n}}}\n" for n in (1, 2))
    text = "parameters: {masterauth: secret}\nnodes:\n" + "".join(nodes)
    assert command.shown(text)["nodes"]["n2"]["announce_peer_port"] == 17002


def test_the_check_shows_what_the_command_line_overrides(command: Command) -> None:
    shown = command.shown("maxmemory 1mb\nrequirepass a\n", "--port", "7000", "--timeout", "5", name="redis.conf")
    assert shown["nodes"]["n1"]["port"] == 7000
    assert shown["parameters"] == {"maxmemory": 1 << 20, "requirepass": "********", "timeout": 5}


@pytest.mark.parametrize("form", ["bom", "crlf", "utf-16"])
def test_a_redis_conf_as_editors_save_it(command: Command, form: str) -> None:
    table = command.config(SAVED[form]("timeout 5\nrequirepass 0123\n"), name="redis.conf").table
    assert (table["timeout"], table["requirepass"]) == ("5", "0123")
    table.set_at_start("timeout", "6")
    redis_conf.rewrite("redis.conf", table, [])
    assert Path("redis.conf").read_bytes().startswith(b"timeout 6\nrequirepass 0123\n")


def test_the_name_of_a_file_says_how_it_is_read(command: Command) -> None:
    assert command.shown("cluster: ours", name="M.YML")["cluster"] == "ours"
    assert "looks like YAML, which is read from a file named *.yml" in command.error("cluster: ours", "m.yml.txt")
