"""What is pending in a consumer group, in the order of the ids however it comes and goes."""

from itertools import islice
from random import Random

import pytest

from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.values import Stream, stream_group
from makoredis.data.values.stream_group import Consumer, Group, Pending, PendingList

PENDING = Pending(b"c", 0, 1)


@pytest.mark.parametrize("seed", range(30))
def test_pending_ids_stay_in_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream_group, "_BLOCK_MAX", 2 + seed)
    random = Random(seed)
    pending = PendingList()
    expected: set[int] = set()
    for _ in range(200):
        ids = random.sample(range(1000), random.choice([1, 3, 150]))
        if random.random() < 0.5:
            for id in ids:
                pending.put(id, PENDING)
            expected.update(ids)
        else:
            for id in ids:
                assert (pending.remove(id) is not None) == (id in expected)
            expected.difference_update(ids)
        if expected and random.random() < 0.5:
            first = random.randrange(1000)
            assert list(pending.ids_from(first)) == sorted(id for id in expected if id >= first)
            assert (pending.first(), pending.last()) == (min(expected), max(expected))
    assert len(pending) == len(expected)


def test_entries_of_several_consumers_are_read_back_in_order() -> None:
    stream = Stream()
    stream.add_group(b"group", group := Group(0, 0))
    names = [b"one", b"two", b"three"]
    for name in names:
        group.add_consumer(name, Consumer(0, 0))
    for id in range(1, 3000):
        group.put(id, Pending(names[id % 3], 0, 1))
    read = decode_value(encode_value(stream))
    assert isinstance(read, Stream)
    assert list(read.groups[b"group"].pending.ids_from()) == list(range(1, 3000))


class Counted(int):
    """An id that counts how often it is hashed or compared."""

    uses = 0

    def __hash__(self) -> int:
        Counted.uses += 1
        return int(self)

    def __lt__(self, other: int) -> bool:
        Counted.uses += 1
        return int(self) < int(other)


def test_a_look_and_a_claim_do_not_visit_the_other_ids() -> None:
    pending = PendingList()
    for id in (1, *range(1000, 20_000)):
        pending.put(Counted(id), PENDING)
    for id in range(1000, 6000):
        pending.remove(Counted(id))
    Counted.uses = 0
    assert list(islice(pending.ids_from(), 3)) == [1, 6000, 6001]
    for id in range(2, 102):
        pending.put(Counted(id), PENDING)
    pending.remove(Counted(2))
    assert list(islice(pending.ids_from(), 3)) == [1, 3, 4]
    assert Counted.uses < 3000
