"""The next start has the save points, the durability and the paths that the operator has asked for."""

from pathlib import Path

import pytest

from makoredis.boot.setup.first_start import take_place_of_redis
from makoredis.command_line import main
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import PARAMETERS, BadValue, ParameterTable
from makoredis.server.config.redis_conf import RedisConf, rewrite


def started(path: Path) -> ParameterTable:
    conf, table = RedisConf(), ParameterTable()
    conf.read(str(path))
    table.values |= {"dir": str(path.parent), "durability": conf.durability() or "sync", **conf.parameters}
    take_place_of_redis(Config(table), conf)
    return table


@pytest.mark.parametrize(
    ("text", "changes", "states_durability"),
    [
        ("", {"save": ""}, True),
        ("save 900 1", {"save": ""}, True),
        ("", {"appendonly": "yes"}, True),
        ('save ""\nappendonly yes', {"appendonly": "no"}, True),
        ("durability interval\nappendonly yes", {"appendfsync": "always", "durability": "sync"}, True),
        ("appendonly yes\nappendfsync always", {"appendfsync": "no", "durability": "interval"}, False),
        ("appendonly yes", {"save": ""}, False),
        ("include {other}", {"save": "60 5"}, False),
        ("", {}, False),
    ],
)
def test_a_rewrite_keeps_them(tmp_path: Path, text: str, changes: dict[str, str], states_durability: bool) -> None:
    path, other = tmp_path / "redis.conf", tmp_path / "other.conf"
    other.write_text("save 900 1\n")
    path.write_text(text.format(other=other))
    table = started(path)
    table.values |= changes
    for _ in range(2):
        rewrite(str(path), table, [])
        assert started(path).values == table.values
        assert path.read_text().count("durability ") == states_durability


@pytest.mark.parametrize("option", ["--dir", "--config"])
def test_an_empty_path_selects_the_default(option: str) -> None:
    assert main([option, "", "--check-config"]) == 0


@pytest.mark.parametrize(("name", "value"), [("dbfilename", "a\0b"), ("cluster-announce-ip", "\udcff")])
def test_an_unusable_name_is_refused(name: str, value: str) -> None:
    with pytest.raises(BadValue):
        PARAMETERS[name].normalise(value)
