"""The configuration files of other versions of Redis and of Valkey are accepted."""

import pytest

from makoredis.base.config import ConfigError
from makoredis.server.config.parameters import PARAMETERS
from tests.unit.server.test_redis_conf import read
from tools.gen_configuration import MEANINGS


@pytest.mark.parametrize(
    "line",
    [
        "list-max-ziplist-entries 512",
        "list-max-ziplist-value 64",
        "lua-replicate-commands yes",
        "gopher-enabled no",
        "aof-load-broken no",
        "commandlog-request-larger-than 1048576",
        "commandlog-large-reply-max-len 128",
        "dual-channel-replication-enabled no",
        "rdb-version-check strict",
        "search-io-threads 20",
        "loadmodule /usr/lib/redis/modules/rejson.so",
    ],
)
def test_directives_without_effect(line: str) -> None:
    conf = read(line)
    assert (conf.parameters, conf.passed_over) == ({}, line.split()[:1])


def test_newer_names_take_effect() -> None:
    conf = read("primaryauth secret", "commandlog-execution-slower-than 5", "server-cpulist 0")
    assert conf.parameters == {"masterauth": "secret", "slowlog-log-slower-than": "5", "server_cpulist": "0"}


@pytest.mark.parametrize("line", ["loadmodule /opt/graph.so", "array-slice-size", "dbfilename a/b.rdb", "save 60"])
def test_what_is_still_refused(line: str) -> None:
    with pytest.raises(ConfigError):
        read(line)


def test_the_log_and_the_documentation_agree_on_what_has_no_effect() -> None:
    unused = {name for name, parameter in PARAMETERS.items() if parameter.is_unused}
    assert not unused & set(MEANINGS)
    others = set(PARAMETERS) - unused - set(MEANINGS)
    assert {name for name in others if "-announce-" not in name} == {"supervised"}  # systemd is told in any case
