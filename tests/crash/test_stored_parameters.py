"""A start replays the log under the encoding limits that were set at run time."""

import pytest

NUMBERS = [number * 7919 % 10007 for number in range(700)]
PAIRS = [word for number in NUMBERS for word in (number, f"m{number}")]
WRITES = {
    "set-max-intset-entries": ("SADD", *NUMBERS),
    "set-max-listpack-entries": ("SADD", *PAIRS[1::2]),
    "set-max-listpack-value": ("SADD", "x" * 100),
    "hash-max-listpack-entries": ("HSET", *PAIRS),
    "hash-max-listpack-value": ("HSET", "f", "x" * 100),
    "zset-max-listpack-entries": ("ZADD", *PAIRS),
    "zset-max-listpack-value": ("ZADD", 1, "x" * 100),
}


def state(client):
    encodings = {key: client.object("encoding", key) for key in WRITES}
    nodes = client.xinfo_stream("stream")["radix-tree-keys"]
    return encodings, nodes, client.sscan("set-max-intset-entries", count=1000)


@pytest.mark.parametrize("stated", [{}, {"set-max-intset-entries": 600}])
def test_values_keep_their_encoding_and_order(new_server, stated):
    server = new_server(parameters=stated).start()
    client = server.client()
    for name, (command, *words) in WRITES.items():
        assert client.config_set(name, 1000) and client.execute_command(command, name, *words)
    client.config_set("stream-node-max-entries", 2)
    for number in range(10):
        client.xadd("stream", {"n": number})
    before = state(client)
    assert set(before[0].values()) == {b"intset", b"listpack"}
    server.kill()
    assert state(server.start().client()) == before


def test_an_edited_file_holds_for_the_replay(new_server):
    server = new_server().start()
    assert server.client().config_set("set-max-intset-entries", 600) and server.client().sadd("set", *NUMBERS)
    server.kill()
    server.parameters["set-max-intset-entries"] = 1000
    assert server.start().client().object("encoding", "set") == b"intset"
