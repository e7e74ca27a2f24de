"""Every effect of every type meets keys that it does not fit, and every value's bytes are spoiled."""

from functools import cache
from random import Random

import pytest

from makoredis.base.errors import BadValue, Unreadable
from makoredis.data.damage import decode_or_mark, mark_failed, put_content
from makoredis.data.digest import MARKED, key_terms, total
from makoredis.data.effects import AssignSlots, Delete, FlushDatabase, ListPop, PutValue, SetString
from makoredis.data.encoding import decode_value, encode_apart, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.markers import Marked
from tests.cluster.every_type import _change, _create
from tests.sim.cluster.node import check_counts
from tests.sim.cluster.world import World

MORE = [
    *("LINSERT a:list BEFORE 2000 new", "LREM a:list 1 2100", "LTRIM a:list 100 2000", "RPOP a:list 700"),
    *("SPOP a:set 300", "ZPOPMIN a:zset 100", "ZREMRANGEBYRANK a:zset 50 150", "ZREM a:zset member200"),
    *("XDEL a:stream 20-1", "XTRIM a:stream MAXLEN 5", "XGROUP DELCONSUMER a:stream group consumer0"),
    *("XGROUP DESTROY a:stream group", "JSON.DEL a:json $.more", 'JSON.STRAPPEND a:json $.name "x"'),
    *("CF.DEL a:cuckoo item0", "VREM a:vectors east", "TS.DEL a:{ts}series 0 5", "FT.SUGDEL a:suggestions item0"),
]


@cache
def effects_and_values():
    """Returns the effects of commands on every type, and the encoded values that they leave."""
    world, effects = World(size=1), []
    participant = world.node(1).group().participant
    execute = participant.pending.execute
    participant.pending.execute = lambda item, undo: effects.extend(item.record.effects) or execute(item, undo)
    commands = [[str(word) for word in words] for words in (*_create("a"), *_change("a", 0)) if words[0] != "SET"]
    world.ask(1, *commands, *MORE)
    database = participant.space.by_id[0]
    by_type = {type(value): encode_value(value) for value in map(database.get, database.keys())}
    short = [b"l\x91\xc4\x01a", b"e\x91\xc4\x01a", b"h\x81\xc4\x01a\xc4\x01b", b"z\x81\xc4\x01a\x01"]
    by_kind = {(type(each), getattr(each, "count", 0)): each for each in effects if each.key and each.db == 0}
    return [*by_kind.values()], [*by_type.values(), *short]


def test_an_effect_that_does_not_fit_leaves_a_mark_or_a_value_that_can_be_stored():
    (effects, values), space, marked = effects_and_values(), Keyspace(1), set()
    database = space.by_id[0]
    for effect in effects:
        for encoded in [None, *values]:
            if encoded is not None:
                database.put(effect.key, decode_value(encoded))
            try:
                effect.apply(space)
            except Exception as error:  # noqa: BLE001 - as a replica does
                mark_failed(effect, space, error)
                marked.add(type(effect))
            value = database.stored(effect.key)
            if value is not None and not isinstance(value, Marked):
                assert not isinstance(decode_or_mark(*encode_apart(value)), Marked), (effect, encoded[:20])
            assert value is not None or not database.deadline(effect.key), effect
            Delete(0, effect.key).apply(space)
    check_counts(space)
    assert len(marked) > 30 and not database.marked and not database.cold_count


def test_spoiled_bytes_give_a_value_or_a_mark_that_keeps_them():
    rng, marks = Random(1), 0
    for encoded in effects_and_values()[1]:
        for body in (encoded[1 : rng.randrange(1, len(encoded))], b"\xc1" + encoded[2:], b""):
            content = decode_or_mark(encoded[0], body)
            if isinstance(content, Marked):
                assert (content.letter, content.body) == (encoded[0], body)
                marks += 1
    assert marks > 30


def test_a_mark_is_read_as_an_error_and_returns_with_an_undo():
    space = Keyspace(1)
    database = space.by_id[0]
    put_content(database, b"key", marker := decode_or_mark(ord("l"), b"\xc1"))
    with pytest.raises(BadValue, match=r"cannot be decoded.*DEL or SET"):
        database.get(b"key")
    assert total(key_terms(space, 0, b"key")) == MARKED
    undo = SetString(0, b"key", b"new").apply(space)
    assert database.get(b"key") == b"new" and not database.marked
    undo.apply(space)
    assert database.marked == {b"key": marker}
    PutValue(0, b"moved", marker.encoded()).apply(space)
    assert database.marked[b"moved"].encoded() == marker.encoded()


@pytest.mark.parametrize(
    ("effect", "error"),
    [
        (ListPop(0, b"key", True, 1), Unreadable("the disk")),
        (ListPop(0, b"key", True, 1), MemoryError()),
        (FlushDatabase(9), IndexError()),
        (AssignSlots(0, 1, 2), AssertionError()),
    ],
)
def test_a_failure_that_is_not_the_values_is_raised(effect, error):
    with pytest.raises(type(error)):
        mark_failed(effect, Keyspace(1), error)
