"""Keys that are written again after a flush, while a checkpoint runs, keep nothing of their flushed values."""

from contextlib import contextmanager

import pytest
from redis import ResponseError

from tests.cluster.archiving import ctl
from tests.cluster.processes import wait_for
from tests.cluster.release import UpgradableCluster, extract_release

RELEASE_0_6 = "c56b42c5"
NAMES = [f"list{number}" for number in range(2000)]
NEW = b"n" * 3000


def send(client, commands, **options):
    with client.pipeline(transaction=False) as pipeline:
        for words in commands:
            pipeline.execute_command(*words)
        return pipeline.execute(**options)


@contextmanager
def refilled(folder, write, release=None):
    with UpgradableCluster(folder / "nodes", 1).use(release).start() as cluster:
        client = cluster[1].client()
        send(client, (words for name in NAMES for words in [("RPUSH", name, "o" * 3000), ("EXPIRE", name, 9999)]))
        client.save()
        client.flushall()
        writes = [(write, name, NEW) for name in NAMES]
        send(client, writes[::2])
        client.bgsave()
        send(client, writes[1::2])
        wait_for(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], "the checkpoint ends")
        yield cluster


def restart(cluster):
    cluster[1].kill()
    cluster.use(None).start()


def check(cluster, read, *arguments):
    client = cluster[1].client()
    assert sum(list(each) != [NEW] for each in send(client, ((read, name, *arguments) for name in NAMES))) == 0
    assert set(send(client, (("TTL", name) for name in NAMES))) == {-1}


@pytest.fixture
def release(tmp_path_factory):
    return extract_release(tmp_path_factory.getbasetemp() / RELEASE_0_6, RELEASE_0_6)


def test_flushed_elements_stay_gone(tmp_path):
    with refilled(tmp_path, "RPUSH") as cluster:
        restart(cluster)
        check(cluster, "LRANGE", 0, -1)


@pytest.mark.long
def test_the_changelogs_advice_corrects_a_running_0_6_0(tmp_path, release):
    with refilled(tmp_path, "RPUSH", release) as cluster:
        for _ in range(2):
            ctl("--port", cluster[1].port, "snapshot")
        restart(cluster)
        check(cluster, "LRANGE", 0, -1)


def damaged_count(folder, release):
    """Opens what 0.6.0 has left. Returns how many keys are reported as damaged; all others have to be right."""
    with refilled(folder, "SADD", release) as cluster:
        client = cluster[1].client(single_connection_client=True)
        client.execute_command("MAKO", "BACKUP", "BEGIN")  # the tool would first write another checkpoint
        (folder / "backup").write_bytes(b"".join(iter(lambda: client.execute_command("MAKO", "BACKUP", "READ"), b"")))
        restart(cluster)
        replies = send(cluster[1].client(), (("SMEMBERS", name) for name in NAMES), raise_on_error=False)
        damaged = [each for each in replies if isinstance(each, ResponseError)]
        assert all("is damaged" in str(each) for each in damaged)
        assert sum(each == {NEW} for each in replies) == len(NAMES) - len(damaged)
        if not damaged:
            check(cluster, "SMEMBERS")
            ctl("--port", cluster[1].port, "restore", "--replace", folder / "backup")
            check(cluster, "SMEMBERS")
        return len(damaged)


def test_rows_of_another_type_that_0_6_0_has_left_are_dropped(tmp_path, release):
    """A key is only reported if its write waited for the disk until the checkpoint's end. That depends on timing."""
    assert any(damaged_count(tmp_path / str(attempt), release) == 0 for attempt in range(20))
