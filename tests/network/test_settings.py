"""Users and shared parameters of a standalone server across restarts, and its files."""

from collections.abc import Callable
from typing import Any

import pytest
import redis

from tests.cluster.processes import ServerProcess
from tests.http_client import Http
from tools.ports import free_ports

ServerFactory = Callable[..., ServerProcess]


def restart(server: Any, **parameters: object) -> None:
    server.kill()
    server.parameters = parameters
    server.start()


def accepts(server: ServerProcess, password: str | None, user: str | None = None) -> bool:
    try:
        with server.client(username=user, password=password) as client:
            return client.ping()
    except redis.AuthenticationError:
        return False


@pytest.mark.parametrize("durability", ["sync", "memory"])
def test_what_is_set_survives_a_kill(new_server: ServerFactory, durability: str) -> None:
    http = Http(free_ports(1)[0])
    options = {"settings": {"http_api": True}, "arguments": ["--http-port", str(http.port)]}
    server = new_server(durability=durability, **options).start()
    with server.client() as client:
        client.execute_command("ACL", "SETUSER", "ann", "on", ">word", "+@all")
        client.config_set("maxmemory", "1gb", "timeout", "9", "requirepass", "secret")
    restart(server)
    assert http("GET", "/kv/key").status == 401
    assert not accepts(server, None) and accepts(server, "word", "ann")
    with server.client(password="secret") as client:
        assert client.config_get("maxmemory", "timeout") == {"maxmemory": str(1 << 30), "timeout": "0"}
    assert (server.data / "settings").stat().st_mode & 0o077 == 0


def test_the_latest_of_file_and_command_counts(new_server: ServerFactory) -> None:
    server = new_server(parameters={"requirepass": "first"}).start()
    with server.client(password="first") as client:
        client.config_set("requirepass", "lost")
    restart(server, requirepass="first")
    assert accepts(server, "lost") and not accepts(server, "first")
    assert "the configuration does not apply to: requirepass" in server.output()
    restart(server, requirepass="new")
    assert accepts(server, "new") and not accepts(server, "lost")
    restart(server)
    assert accepts(server, "new") and not accepts(server, None)


def test_a_file_changes_the_password_but_does_not_remove_it(new_server: ServerFactory) -> None:
    server = new_server(parameters={"requirepass": "first"}).start()
    restart(server, requirepass="second")
    assert accepts(server, "second") and not accepts(server, "first")
    restart(server)
    assert not accepts(server, None) and "the password stays without its line" in server.output()
    server.client(password="second").config_set("requirepass", "")
    restart(server)
    assert accepts(server, None)


def test_a_disabled_default_user_is_recovered_on_the_command_line(new_server: ServerFactory) -> None:
    server: Any = new_server().start()
    with server.client() as client:
        client.execute_command("ACL", "SETUSER", "default", "off", "-@all")
    server.arguments = ["--user", "default", "reset", "on", ">new", "~*", "&*", "+@all"]
    restart(server)
    assert accepts(server, "new")


def test_edits_of_the_acl_file_count_at_a_start(new_server: ServerFactory) -> None:
    server = new_server(parameters={"aclfile": "users.acl"})
    file = server.folder / "users.acl"
    file.write_text("user ann on >a +@all\nuser bob on >b +@all\n")
    with server.start().client() as client:
        client.execute_command("ACL", "LOAD")
        client.execute_command("ACL", "SETUSER", "eve", "on", ">e", "+@all")
    file.write_text("user ann on >other +@all\n")
    restart(server, aclfile="users.acl")
    assert accepts(server, "other", "ann") and not accepts(server, "a", "ann")
    assert server.client().acl_users() == ["ann", "default", "eve"]


def test_a_refused_config_set_leaves_the_password(new_server: ServerFactory) -> None:
    server = new_server().start()
    with server.client() as client:
        client.execute_command("ACL", "SETUSER", "default", ">word")
        with pytest.raises(redis.ResponseError):
            client.config_set("requirepass", "other", "notify-keyspace-events", "?")
    assert accepts(server, "word") and not accepts(server, None)


def test_a_damaged_file_is_refused_and_can_be_deleted(new_server: ServerFactory) -> None:
    server = new_server().start()
    with server.client() as client:
        client.config_set("requirepass", "secret")
        client.save()
    server.stop()
    file = server.data / "settings"
    file.write_bytes(file.read_bytes()[:-1])
    assert "wrong checksum" in server.start_refused()
    file.unlink()
    assert accepts(server.start(), "secret") and not accepts(server, None)


def test_debug_sleep_takes_a_negative_time_for_none(new_server: ServerFactory) -> None:
    with new_server(parameters={"enable-debug-command": "yes"}).start().client() as client:
        assert client.execute_command("DEBUG", "SLEEP", "-1") == b"OK"
