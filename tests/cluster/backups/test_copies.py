"""Taking a copy changes nothing that a client or a later start can see, and loading one needs the right to RESTORE."""

import pytest
import redis

from makoredis.data.blocks import block_of

LOAD = ("MAKO.LOAD", "REPLACE", block_of([b""], [b"value"], [0]).encode(), "key")


def test_whoever_may_not_restore_may_not_load(new_server):
    server = new_server().start()
    for rules in (["-restore"], ["-restore", "+restore|other"], ["-restore", "(~other +restore)"], ["-mako.load"]):
        server.client().execute_command("ACL", "SETUSER", "app", "reset", "on", ">word", "~*", "+@all", *rules)
        with pytest.raises(redis.exceptions.NoPermissionError):
            server.client(username="app", password="word").execute_command(*LOAD)
    server.client().execute_command("ACL", "SETUSER", "app", "+mako.load", "-dump")
    assert server.client(username="app", password="word").execute_command(*LOAD) == []
    server = new_server(arguments=["--rename-command", "RESTORE", "hidden"]).start()
    with pytest.raises(redis.ResponseError, match="unknown command"):
        server.client().execute_command(*LOAD)
