"""Long messages in pieces, and what passes them."""

from collections.abc import Iterator
from itertools import count
from random import Random

import msgspec
import pytest

from makoredis.cluster.net.batch_messages import BatchedRequest, RequestOptions, Submit
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES, PIECE, PIECE_BYTES, Assembly, Lanes, long_strings
from makoredis.cluster.net.messages import encode_peer_message
from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump
from makoredis.txn.messages import Part
from resp.parser import RequestParser

LONG = bytes(range(256)) * (AHEAD_BYTES // 256 + 1)
NOTHING = Assembly(lambda number: None)


class Way:
    """The lanes of one node to another, and what arrives there."""

    def __init__(self, back: Lanes | None = None) -> None:
        self.lanes = Lanes(count(1))
        self.assembly = Assembly(lambda number: None if back is None else back.take_back(number))

    def frames(self, now: float = 0.0) -> Iterator[list[bytes]]:
        """All that may leave."""
        parser = RequestParser(is_binary=True)
        while (frame := self.lanes.take(now)) is not None:
            yield from parser.parse(frame)

    def arrive(self, now: float = 0.0) -> list[bytes]:
        """The messages that are whole when all of that is there."""
        return [whole for frame in self.frames(now) if (whole := self.assembly.take(frame)) is not None]


def test_pieces_make_the_message_again() -> None:
    way = Way()
    way.lanes.put_with_gaps("a", b"head", LONG, 0.0, NOTHING)
    frames = list(way.frames())
    assert len(frames) == 2 + len(LONG) // PIECE_BYTES and all(frame[0] == PIECE for frame in frames)
    assert [way.assembly.take(frame) for frame in frames] == [None] * (len(frames) - 1) + [b"head" + LONG]
    assert not way.lanes.by_name and not way.lanes.bytes


def test_lanes_take_turns_and_each_keeps_its_order() -> None:
    way = Way()
    way.lanes.put_with_gaps("a", b"", LONG, 0.0, NOTHING)
    way.lanes.put_with_gaps("a", b"", b"behind it", 0.0, NOTHING)
    way.lanes.put_with_gaps("b", b"", b"beside it", 0.0, NOTHING)
    way.lanes.put_with_gaps(None, b"", b"alone", 0.0, NOTHING)
    assert way.lanes.longest() == len(LONG)
    assert way.arrive() == [b"beside it", b"alone", LONG, b"behind it"]


def test_what_is_delayed_does_not_hold_up_other_lanes() -> None:
    way = Way()
    way.lanes.put_with_gaps("a", b"", b"later", 7.0, NOTHING)
    way.lanes.put_with_gaps("b", b"", b"now", 5.0, NOTHING)
    assert way.lanes.next_due() == 5.0
    assert way.arrive(6.0) == [b"now"]
    assert way.arrive(7.0) == [b"later"]


def test_an_entry_leaves_out_what_was_sent_ahead() -> None:
    way, other = Way(), LONG[::-1]
    first, second = way.lanes.put_ahead(LONG, 0.0), way.lanes.put_ahead(other, 0.0)
    assert not way.lanes.has_left(first) and way.arrive() == [] and way.lanes.has_left(first)
    payload = b"effects" + other + b"and" + LONG
    way.lanes.put_with_gaps("log", b"head", payload, 0.0, NOTHING)
    assert way.lanes.bytes == len(b"headeffectsand")
    assert way.arrive() == [b"head" + payload]
    assert second not in way.lanes.values
    way.lanes.put_with_gaps("log", b"head", payload, 0.0, NOTHING)
    assert way.arrive() == [b"head" + payload], "what is not known is sent"


def test_an_entry_leaves_out_what_was_restored() -> None:
    way, value = Way(), Random(0).randbytes(len(LONG))
    way.lanes.put_ahead(dump(value, DataConfig()), 0.0)
    way.arrive()
    way.lanes.put_with_gaps("log", b"head", b"(" + value + b")", 0.0, NOTHING)
    assert way.lanes.bytes == len(b"head()") and way.arrive() == [b"head(" + value + b")"]


def test_an_entry_waits_for_what_is_still_under_way() -> None:
    way = Way()
    way.lanes.put_ahead(LONG, 0.0)
    way.lanes.put_with_gaps("log", b"", b"before", 0.0, NOTHING)
    way.lanes.put_with_gaps("log", b"head", LONG, 0.0, NOTHING)
    way.lanes.put_with_gaps("log", b"", b"behind", 0.0, NOTHING)
    assert way.arrive() == [b"before", b"head" + LONG, b"behind"]


def test_what_no_entry_has_is_forgotten() -> None:
    way = Way()
    there, under_way = way.lanes.put_ahead(LONG, 0.0), way.lanes.put_ahead(LONG[1:], 0.0)
    while not way.lanes.has_left(there):
        for frame in RequestParser(is_binary=True).parse(way.lanes.take(0.0) or b""):
            way.assembly.take(frame)
    for number in (there, under_way):
        way.lanes.values.pop(number)
        way.lanes.forget(number)
    assert way.arrive() == [] and not way.lanes.bytes
    assert not way.assembly._values and not way.assembly._pieces


def test_a_value_does_not_go_back_to_who_has_lent_it() -> None:
    there = Way()
    back = Way(there.lanes)
    there.lanes.put_and_lend("client", b"SET" + b"\xc6" + len(LONG).to_bytes(4, "big") + LONG + b"EX", 0.0)
    assert len(there.arrive()[0]) == len(LONG) + 10
    [number] = there.assembly.lately_borrowed
    assert there.assembly.borrowed == {number: LONG}
    back.lanes.put_with_gaps("log", b"head", b"(" + LONG + b")", 0.0, there.assembly)
    assert back.lanes.bytes == len(b"head()") and not there.assembly.borrowed
    assert back.arrive() == [b"head(" + LONG + b")"] and not there.lanes.lent


def test_what_is_kept_is_left_out_both_ways_until_it_is_forgotten() -> None:
    there = Way()
    back = Way(there.lanes)
    number = there.lanes.put_ahead(LONG, 0.0, is_kept=True)
    for _ in range(2):
        there.lanes.put_with_gaps("commit", b"", b"(" + LONG + b")", 0.0, back.assembly)
        assert there.arrive() == [b"(" + LONG + b")"]
        back.lanes.put_with_gaps("log", b"head", LONG + b"!" + LONG, 0.0, there.assembly)
        assert back.lanes.bytes == len(b"head!") and back.arrive() == [b"head" + LONG + b"!" + LONG]
    there.lanes.forget(number)
    assert there.arrive() == [] and not there.assembly.kept and not there.lanes.kept


def test_what_has_no_lane_has_one_of_its_own() -> None:
    """Whatever else has none would wait behind it: heartbeats, and everybody's answers."""
    way = Way()
    way.lanes.put_with_gaps(None, b"", LONG, 0.0, NOTHING)
    way.lanes.put_with_gaps(None, b"", LONG, 0.0, NOTHING)
    way.lanes.put_and_lend(None, b"\xc6" + len(LONG).to_bytes(4, "big") + LONG, 0.0)
    assert len(way.lanes.by_name) == 3 and None not in way.lanes.by_name
    assert [message[-len(LONG) :] for message in way.arrive()] == 3 * [LONG]


def test_what_is_missing_is_noticed() -> None:
    way = Way()
    other = Assembly(lambda number: None)
    other.borrowed[7] = LONG
    way.lanes.put_with_gaps("log", b"head", LONG, 0.0, other)
    with pytest.raises(msgspec.DecodeError):
        way.arrive()


def batch_of(commands: list[list[bytes]]) -> bytes:
    return encode_peer_message(Submit(1, 2, 3, 4, [BatchedRequest(5, 6, 1, 0, 2, commands)]))


def test_where_requests_have_long_strings() -> None:
    commands = [[b"SET", b"key", LONG, b"EX", b"10"], [b"MSET", b"a", LONG[1:], b"b", b"short"]]
    batch = batch_of(commands)
    assert [batch[at : at + size] for at, size in long_strings(batch)] == [LONG, LONG[1:]]
    options = RequestOptions([], None, 0, False, False, Part(msgspec.msgpack.encode(commands), []))
    submit = encode_peer_message(Submit(1, 2, 3, 4, [BatchedRequest(5, 6, 1, 0, 2, [], options)]))
    assert [submit[at : at + size] for at, size in long_strings(submit)] == [LONG, LONG[1:]]
    assert not list(long_strings(batch_of([[b"GET", bytes(1000)]])))


def test_other_bytes_than_were_left_out_are_noticed() -> None:
    way = Way()
    number = way.lanes.put_ahead(LONG, 0.0)
    way.arrive()
    way.assembly._values[number] = LONG[:-1] + b"?"
    way.lanes.put_with_gaps("log", b"head", LONG, 0.0, NOTHING)
    with pytest.raises(msgspec.DecodeError, match="not what is here"):
        way.arrive()


def test_a_message_with_several_lent_values_is_one_transfer():
    """A request's deadline moves only for one long transfer, so the number must stay the same."""
    lanes, numbers = Lanes(count(1)), set()
    lanes.put_and_lend(None, msgspec.msgpack.encode([LONG] * 3), 0.0)
    assert len(lanes.lent) == 3
    while lanes.by_name:
        numbers.update(lanes.unfinished())
        lanes.take(0.0)
    assert len(numbers) == 1
