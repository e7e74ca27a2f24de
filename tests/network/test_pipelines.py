"""Long pipelines run whole, in bounded memory, and without waiting for ticks."""

import time

import pytest

from tests.network.test_limits import wait_for


def test_what_was_sent_runs_although_the_client_has_closed(new_server):
    server = new_server().start()
    with server.connect() as connection:
        connection.sendall(b"INCR count\r\nSELECT 0\r\n" * 500)
    client = server.client()
    wait_for(lambda: client.info("clients")["connected_clients"] == 1, "the connection is closed")
    assert client.get("count") == b"500"


def test_the_socket_is_not_read_far_ahead_of_execution(new_server):
    server = new_server().start()
    client, command = server.client(), b"INCR count\r\n"
    with server.connect() as connection:
        connection.sendall(command * 100_000)
        stats = client.info("stats")
    assert stats["total_net_input_bytes"] // len(command) - stats["total_commands_processed"] < 20_000


def test_a_pipeline_goes_on_at_once_behind_a_timeout(new_server):
    server = new_server().start()
    with server.connect() as connection, connection.makefile("rb") as replies:
        connection.sendall(b"BLPOP none 0.2\r\n" + b"DBSIZE\r\n" * 200)
        assert replies.readline() == b"*-1\r\n"
        began = time.monotonic()
        assert replies.read(4 * 200) == b":0\r\n" * 200
    assert time.monotonic() - began < 10, "one command per tick takes 20 seconds"


@pytest.mark.parametrize("keys", [[], ["key"]])
def test_evalsha_works_where_eval_is_renamed_away(new_server, keys):
    client = new_server(arguments=("--rename-command", "EVAL", "")).start().client()
    assert client.evalsha(client.script_load("return redis.call('dbsize')"), len(keys), *keys) == 0
