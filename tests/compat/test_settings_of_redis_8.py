"""Every parameter of Redis 8.8 is shown and accepted, by CONFIG and in a redis.conf."""

import re
from pathlib import Path

import pytest
import redis

from makoredis.server.config.parameters import ALIASES, PARAMETERS
from makoredis.server.config.redis_conf import RedisConf
from tests.compat.newer_servers import program, running


@pytest.fixture
def theirs(tmp_path):
    with running("MAKOREDIS_REDIS_8", tmp_path) as path, redis.Redis(unix_socket_path=str(path)) as client:
        yield client


def test_all_parameters_are_shown_with_the_same_defaults(theirs, new_server):
    ours, expected = new_server().start().client().config_get("*"), theirs.config_get("*")
    assert expected.keys() <= ours.keys()
    different = {name for name in expected if ours[name] != expected[name]}
    assert different <= {"bind", "dir", "port", "unixsocket", "enable-debug-command", "maxclients"}


def test_all_choices_are_known(theirs):
    for name in theirs.config_get("*"):
        parameter = PARAMETERS[ALIASES.get(name, name)]
        if parameter.choices and parameter.access == "mutable":
            with pytest.raises(redis.ResponseError) as refusal:
                theirs.config_set(name, "?")
            assert set(str(refusal.value).rpartition("following: ")[2].split(", ")) == set(parameter.choices), name


def test_every_directive_of_its_sample_file_is_accepted():
    """The sample has most directives in comments."""
    sample = Path(program("MAKOREDIS_REDIS_8")).parents[1] / "etc" / "redis.conf"
    if not sample.exists():
        pytest.skip("this Redis is installed without its redis.conf")
    RedisConf().read(str(sample))
    directives = re.findall(r"^# ?([a-z]+(?:[-_][a-z]+)+) (\S+)$", sample.read_text(), re.MULTILINE)
    assert len(directives) > 80
    for name, value in directives:
        if name not in ("cluster-enabled", "rename-command") and not value.startswith("<"):
            RedisConf().take([name.encode(), value.strip('"').encode()], name)


@pytest.mark.parametrize("classes", ["KEo", "cnE", "Sh", "VITSmEKcog", "KEA"])
def test_classes_of_notifications_are_shown_in_the_same_order(theirs, makoredis_server, classes):
    shown = []
    for client in (makoredis_server.client(), theirs):
        client.config_set("notify-keyspace-events", classes)
        shown.append(client.config_get("notify-keyspace-events"))
        client.config_set("notify-keyspace-events", "")
    assert shown[0] == shown[1]


def test_limits_of_entries_in_the_slow_log(theirs, new_server):
    for client in (new_server().start().client(), theirs):
        limits = ("slowlog-entry-max-argc", 4, "slowlog-entry-max-string-len", 5, "slowlog-log-slower-than", 0)
        client.config_set(*limits)
        client.rpush("list", "abcdefgh", "b", "c")
        assert client.slowlog_get(1)[0]["command"] == b"RPUSH list abcde... (3 more bytes) ... (2 more arguments)"
