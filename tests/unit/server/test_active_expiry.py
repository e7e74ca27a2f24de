"""The job that deletes what has expired."""

from makoredis.server.memory.expiry import KEYS_PER_STEP
from tests.unit.server.clients import Client


def test_it_does_not_rest_behind_field_deadlines_that_were_extended(server):
    client, start_ms = Client(server), 1 << 42
    keys = range(3 * KEYS_PER_STEP)
    client.say(*(f"HSET {key} f v" for key in keys))
    for at_ms in (start_ms, 2 * start_ms):
        client.say(*(f"HPEXPIREAT {key} {at_ms} FIELDS 1 f" for key in keys))
    client.say("HSET due f v", f"HPEXPIREAT due {start_ms + 1} FIELDS 1 f")
    server.clock.now_ms = start_ms + 1
    assert [server.expiry.run() for _ in range(3)] == [True] * 3
    assert server.expiry.next_due_ms() == start_ms + 1
