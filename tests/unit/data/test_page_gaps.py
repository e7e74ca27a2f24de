"""A start moves the pages of a crowded slot, and changes none."""

from makoredis.data import page_gaps
from makoredis.data.keyspace import Keyspace
from makoredis.data.slots import slot_of


def test_only_the_pages_of_a_crowded_slot_are_copied(monkeypatch):
    monkeypatch.setattr(page_gaps, "CROWDED_KEYS", 1000)
    space = Keyspace()
    database, keys = space.by_id[0], [b"{a}%d" % number for number in range(1000)] + [b"{b}"]
    table = database.begin_packing().table
    for key in keys:
        database.put(key, key)
    space.pack_loaded()
    crowded, small = table.pages_of(slot_of(b"a")), table.pages_of(slot_of(b"b"))
    page_gaps.close_gaps(table)
    assert table.pages_of(slot_of(b"a")) == crowded and len(crowded) > 10
    assert not any(new is old for new, old in zip(table.pages_of(slot_of(b"a")), crowded))
    assert table.pages_of(slot_of(b"b"))[0] is small[0]
    assert [database.peek(key) for key in keys] == keys
