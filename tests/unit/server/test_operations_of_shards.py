"""What shards answer, as those who asked take it."""

import pytest

from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.server.sessions.caller import SERVER
from makoredis.server.sessions.request import Request


@pytest.mark.parametrize("replies", [b"+OK\r\n", b":1\r\n", b"$-1\r\n", b"*0\r\n", b"_\r\n", b"-ERR no\r\n", b"%0\r\n"])
@pytest.mark.parametrize(("count", "stop"), [(2, Stop.NONE), (1, Stop.NONE), (1, Stop.DECLINED)])
def test_a_later_leader_finds_how_far_a_request_got(replies, count, stop):
    request = Request(1, 0, 2, SERVER)
    request.commands = [[b"INCR", b"a"]] * 2
    result = Result(replies * count, count, [], stop)
    request.take(result)
    logged, other = request.logged(), request.copy()
    other.take_encoded(logged)
    assert other.result() == result
    other.take_encoded(b"")
    assert other.result() == Result(b"", 0, [])
