"""An import's keys reach the target by groups of slots, through a fixed window."""

from collections import Counter

from makoredis.base.ids import SLOT_COUNT
from makoredis.copying.loader.bulk import GROUP_SLOTS, OPEN_GROUPS_MAX, gathered, groups_of
from makoredis.data import blocks
from makoredis.data.rdb.file import Entry
from makoredis.data.slots import slot_of


def test_a_group_has_slots_of_one_shard_however_they_are_scattered():
    shards = [slot % 7 for slot in range(SLOT_COUNT)]
    groups = groups_of(shards)
    assert len(set(zip(groups, shards))) == len(set(groups)) <= OPEN_GROUPS_MAX
    assert max(Counter(groups).values()) == GROUP_SLOTS


def test_few_keys_wait_and_each_is_sent_once(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 4)
    read, sent = [], []

    def entries():
        for number in range(6000):
            assert len(read) - len(sent) <= 3 * OPEN_GROUPS_MAX
            read.append((number // 2000, b"key:%d" % number))
            yield Entry(*read[-1], b"value", 0, 0)

    for bulk in gathered(entries(), groups_of([0] * SLOT_COUNT), OPEN_GROUPS_MAX):
        assert len({slot_of(key) // GROUP_SLOTS for key in bulk.keys}) == 1
        sent += [(bulk.db, key) for key in bulk.keys]
    assert sorted(sent) == sorted(read)
