"""A rewritten redis.conf gives the default user only the passwords that it had."""

from pathlib import Path
from unittest.mock import Mock

from makoredis.server.acl.control import check_users
from makoredis.server.commands.config import config_rewrite
from makoredis.server.config.redis_conf import RedisConf
from makoredis.server.server import Server


def test_a_revoked_requirepass_does_not_return(server: Server, tmp_path: Path) -> None:
    (path := tmp_path / "redis.conf").write_text("requirepass old\n")
    server.config.file = str(path)
    server.set_parameters([("requirepass", "old")])
    server.acl.set_user(b"default", [b"resetpass", b">new"])
    for _ in range(2):
        config_rewrite(server, Mock())
        (conf := RedisConf()).read(str(path))
        server.config.users = conf.users
        assert check_users(server.config)[b"default"].rules() == server.acl.default.rules()
