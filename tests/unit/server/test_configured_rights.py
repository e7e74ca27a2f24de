"""Files and rules grant what they say, also after CONFIG REWRITE."""

from pathlib import Path

import pytest

from makoredis.base.config import ConfigError
from makoredis.base.errors import ClientError
from makoredis.server.acl.audit import event_of
from makoredis.server.acl.control import check_users
from makoredis.server.commands.config import config_set
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.config.redis_conf import RedisConf, rewrite
from makoredis.server.server import Server
from makoredis.server.sessions.client import Client
from makoredis.server.users.user import hash_of, user_from


def read(path: Path) -> tuple[RedisConf, dict[bytes, bytes]]:
    conf, config = RedisConf(), Config()
    conf.read(str(path))
    config.users = conf.users
    return conf, {name: user.describe() for name, user in check_users(config).items()}


@pytest.mark.parametrize(
    ("rules", "rights"),
    [
        ("~* +get", b" ~* resetchannels -@all +get"),
        ("~a:* &c +@all", b" ~a:* resetchannels &c +@all"),
        ("nopass &* +@all", b"sanitize-payload &* +@all"),
        ("-@admin +config|get", b"sanitize-payload resetchannels -@all -@admin +config|get"),
        ("nopass", b"nopass sanitize-payload resetchannels -@all"),
    ],
)
def test_a_line_restricts_the_default_user(tmp_path: Path, rules: str, rights: bytes) -> None:
    (path := tmp_path / "redis.conf").write_text(f"user default on {rules}\n")
    assert read(path)[1][b"default"].endswith(rights)


@pytest.mark.parametrize("place", ["aclfile", "directive"])
@pytest.mark.parametrize(
    ("line", "password"),
    [(b"app on >own", b"required"), (b"default on nopass ~* +@all", b"required"), (b"default on >own +@all", b"own")],
)
def test_users_do_not_open_a_server_with_requirepass(server, tmp_path, place, line, password) -> None:
    server.set_parameters([("requirepass", "required")])
    if place == "aclfile":
        (tmp_path / "users").write_bytes(b"user " + line)
        server.config.table.set_at_start("aclfile", str(tmp_path / "users"))
        server.acl.load(None)
        assert server.acl.default.passwords == [hash_of(password)]
    else:
        server.config.users = [line.split()]
    server.acl.start()
    assert server.acl.default.passwords == check_users(server.config)[b"default"].passwords == [hash_of(password)]


def test_loading_a_file_without_the_default_user_leaves_it(server: Server, tmp_path: Path) -> None:
    (tmp_path / "users").write_text("user app on >own")
    server.config.table.set_at_start("aclfile", str(tmp_path / "users"))
    server.acl.set_user(b"default", [b">word", b"-flushall"])
    before = server.acl.default.rules()
    server.acl.load(None)
    assert server.acl.default.rules() == before


def test_a_rewritten_file_brings_nothing_back(tmp_path: Path) -> None:
    (included := tmp_path / "more.conf").write_text("timeout 60\nuser u on >old ~* +@all\nuser gone on nopass +@all\n")
    (path := tmp_path / "redis.conf").write_text(f"timeout 5\ninclude {included}\nuser own on\n")
    rules = {b"default": [b"on", b"nopass", b"+ping"], b"u": [b"on", b">new", b"(~a +get)"], b"o'neil": [b'~"*']}
    users = {name: user_from(name, each).describe() for name, each in rules.items()}
    table, values = ParameterTable(), {"timeout": "77", "oom-score-adj-values": '0 "'}
    table.values.update(values)
    for _ in range(2):
        rewrite(str(path), table, list(users.values()))
        conf, found = read(path)
        assert conf.parameters == values and found == users | {b"gone": user_from(b"gone", []).describe()}


def test_a_file_that_includes_itself_is_refused(tmp_path: Path) -> None:
    (path := tmp_path / "redis.conf").write_text(f"include {tmp_path}/*.conf\n")
    with pytest.raises(ConfigError, match="includes itself"):
        read(path)


def test_a_first_argument_is_not_several_rules(server: Server) -> None:
    with pytest.raises(ClientError, match="Syntax error"):
        server.acl.set_user(b"u", [b"+select|0 +@all"])


@pytest.mark.parametrize(("allowed", "address"), [("local", "elsewhere:1"), ("NO", "127.0.0.1:1")])
def test_protected_parameters_stay_protected(server: Server, allowed: str, address: str) -> None:
    server.config.table.set_at_start("enable-protected-configs", allowed)
    with pytest.raises(ClientError, match="protected"):
        config_set(server, Client(1, address, ""), b"dbfilename", b"dump.rdb")


def test_every_flush_is_audited(server: Server) -> None:
    assert all(event_of(route, []) for name, route in server.routes.by_name.items() if "FLUSH" in name)
