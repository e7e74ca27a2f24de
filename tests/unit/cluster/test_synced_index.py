"""What a disk has that is synced now and then."""

from makoredis.cluster.log.synced_index import SyncedIndex


def test_only_what_was_there_before_a_sync_counts() -> None:
    synced = SyncedIndex()
    synced.look(10, last_number=5, synced_number=3)
    assert synced.index == 0
    synced.look(12, last_number=7, synced_number=4)
    assert synced.index == 0, "batch 5 may hold entry 10"
    synced.look(14, last_number=9, synced_number=6)
    assert synced.index == 10
    synced.look(14, last_number=9, synced_number=9)
    assert synced.index == 14


def test_all_of_a_disk_at_rest() -> None:
    synced = SyncedIndex()
    for _ in range(2):
        synced.look(10, last_number=5, synced_number=5)
    assert synced.index == 10
