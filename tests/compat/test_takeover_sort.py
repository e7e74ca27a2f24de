"""Redis replicates SORT with its patterns, which must not read keys that only the target has."""

from tests.compat.test_follow import following
from tests.compat.test_follow_completeness import stop
from tests.compat.test_rdb_tool import real_server
from tools.ports import free_ports


def test_a_pattern_that_matches_a_kept_key_ends_the_takeover(new_server, tmp_path):
    target, log = new_server(port=free_ports(1)[0]).start(), tmp_path / "log"
    ours = target.client()
    ours.hset("own_1", "f", "stale")
    with real_server(tmp_path) as real, following(real, target, log, "--replace") as process:
        real.rpush("list", 1)
        real.sort("list", by="other_*", get="#", store="right")
        real.sort("list", get="own_*->f", store="wrong")
        status, text = stop(process, log)
    assert status == 1 and "may read 'own_1'" in text, text
    assert ours.exists("own_1") and not ours.exists("wrong")
