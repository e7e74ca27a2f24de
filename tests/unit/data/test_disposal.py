"""Large values are freed in small steps, and only when nobody uses them."""

import sys

import pytest

from makoredis.data.disposal import LENGTH_MIN, WAITING_MAX, Disposal
from makoredis.data.effects import Delete, FlushDatabase, MoveValue, PutValue, SetString
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Hash, List, Set, SortedSet
from makoredis.data.values.list_blocks import PACKED_ELEMENT_BYTES_MAX

MAKERS = {
    "list": lambda words: List([word.ljust(PACKED_ELEMENT_BYTES_MAX + 1) for word in words]),
    "set": Set,
    "hash": lambda words: Hash(dict.fromkeys(words, b"")),
    "zset": lambda words: SortedSet(dict.fromkeys(words, 1.0)),
}
REMOVALS = [Delete(0, b"key"), SetString(0, b"key", b"v"), PutValue(0, b"key", b"sv"), FlushDatabase(0)]


def space_with(kind):
    space = Keyspace(1)
    space.by_id[0].disposal = Disposal()
    space.by_id[0].put(b"key", MAKERS[kind]([b"element %d" % at for at in range(LENGTH_MIN)]))
    return space


def freed_by(action, *arguments):
    before = sys.getallocatedblocks()
    action(*arguments)
    return before - sys.getallocatedblocks()


def steps(space):
    freed = []
    while True:
        before = sys.getallocatedblocks()
        if not space.by_id[0].disposal.step():
            return freed
        freed.append(before - sys.getallocatedblocks())


@pytest.mark.sample(4)
@pytest.mark.parametrize("kind", MAKERS)
@pytest.mark.parametrize("effect", REMOVALS, ids=lambda effect: type(effect).__name__)
def test_a_value_is_freed_in_steps(kind, effect):
    space = space_with(kind)
    assert freed_by(effect.apply, space) < LENGTH_MIN / 4
    freed = steps(space)
    assert max(freed) < LENGTH_MIN / 4 and sum(freed) > LENGTH_MIN * 0.9


@pytest.mark.parametrize("effect", REMOVALS, ids=lambda effect: type(effect).__name__)
def test_a_value_that_can_be_put_back_stays_whole(effect):
    space = space_with("zset")
    expected = encode_value(space.by_id[0].get(b"key"))
    undo = effect.apply(space)
    steps(space)
    undo.apply(space)
    del undo
    steps(space)
    assert encode_value(space.by_id[0].get(b"key")) == expected


def test_a_moved_value_stays_whole_and_is_freed_later():
    space = space_with("list")
    MoveValue(0, b"other", 0, b"key").apply(space)
    Delete(0, b"key").apply(space)
    assert not steps(space) and len(list(space.by_id[0].get(b"other"))) == LENGTH_MIN
    Delete(0, b"other").apply(space)
    assert sum(steps(space)) > LENGTH_MIN * 0.9


def test_the_queue_is_bounded():
    space = space_with("list")
    FlushDatabase(0).apply(space)
    assert sum(freed_by(FlushDatabase(0).apply, space) for _ in range(WAITING_MAX)) > LENGTH_MIN * 0.9
