"""The check before a load counts every key in its slot."""

from makoredis.copying.loader.sizes import Sizes


def test_small_keys_count_alike_together_and_one_by_one():
    together, singly, slots, keys = Sizes(), Sizes(), [7, 9, 7], [b"a", b"b", b"c"]
    for _ in range(2):
        together.add_small(slots, keys, [b"value"] * 3, [0] * 3)
        for slot, key in zip(slots, keys):
            singly.add(slot, key, b"value", 0)
    assert together.slot_bytes[7] == 2 * together.slot_bytes[9] > 0
    assert together.slot_bytes == singly.slot_bytes and together.memory_bytes() == singly.memory_bytes()
