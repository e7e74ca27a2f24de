"""Clients that send all before they read, or read slowly: no deadlock, and no timeout while they are served."""

import time

import hiredis

from resp.encode import encode_command

MIB = 1 << 20
VALUE = b"x" * MIB
PIPELINE = b"GET big\r\n" * 300 + encode_command([b"SET", b"other", VALUE]) * 60


def read_all(connection):
    """The replies up to the end of the connection; values as their lengths."""
    reader, found = hiredis.Reader(), []
    while data := connection.recv(MIB):
        reader.feed(data)
        while (reply := reader.gets()) is not False:
            found.append(len(reply) if reply == VALUE else reply)
    return found


def test_a_long_pipeline_is_sent_before_anything_is_read(new_server):
    server = new_server(durability="memory").start()
    client = server.client()
    client.set("big", VALUE)

    def exchange(data):
        with server.connect() as connection:
            connection.sendall(data)
            return read_all(connection)

    expected = [MIB] * 300 + [b"OK"] * 60 + [b"PONG"] * 30_000 + [b"OK"]
    assert exchange(PIPELINE + b"PING\r\n" * 30_000 + b"QUIT\r\n") == expected
    assert exchange(b"GET big\r\n" * 30 + b"QUIT\r\n" + PIPELINE) == [MIB] * 30 + [b"OK"]
    *values, error = exchange(b"GET big\r\n" * 30 + b"*x\r\n" + PIPELINE)
    assert values == [MIB] * 30 and "Protocol error" in str(error)

    client.delete("other")
    client.config_set("client-query-buffer-limit", 4 * MIB)
    *values, error = exchange(PIPELINE)
    assert set(values) == {MIB} and "client-query-buffer-limit" in str(error)
    assert not client.exists("other")


def test_sending_counts_as_activity(new_server):
    server = new_server(durability="memory").start()
    client = server.client()
    client.set("big", VALUE * 30)
    client.config_set("timeout", 2)
    with server.connect() as worker, server.connect() as reader:
        worker.sendall(b"BRPOPLPUSH jobs taken 0\r\n")
        reader.sendall(b"GET big\r\n")
        began, received, is_pushed = time.monotonic(), 0, False
        while received < 30 * MIB:
            data = reader.recv(MIB)
            assert data, "the download was cut"
            received += len(data)
            time.sleep(max(0.0, began + 4.5 * received / (30 * MIB) - time.monotonic()))
            if not is_pushed and received > 23 * MIB:
                is_pushed = server.client().rpush("jobs", "job")
        worker.sendall(b"LREM taken 1 job\r\nQUIT\r\n")
        assert read_all(worker) == [b"job", 1, b"OK"]
