"""A node that has become idle drops its history of writes."""

import pytest
import redis

from tests.cluster.processes import wait_for


def test_the_history_goes_and_watches_stay_exact(new_server):
    server = new_server().start()
    client, kept, broken = server.client(), server.client().pipeline(), server.client().pipeline()
    kept.watch("kept")
    broken.watch("changed")
    client.set("changed", 1)
    client.mset({b"key:%040d" % number: 1 for number in range(35_000)})
    wait_for(lambda: client.info("memory")["mem_account_log"] < 1 << 20, "the history is dropped")
    for pipeline in (kept, broken):
        pipeline.multi()
        pipeline.incr("counter")
    assert kept.execute() == [1]
    with pytest.raises(redis.WatchError):
        broken.execute()
