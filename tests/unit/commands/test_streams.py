"""What streams do where the real server at hand cannot be asked: waiting, 7.2's consumers, notifications, undo."""

from random import Random
from typing import Any

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.registry import WouldBlock, load
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Stream
from makoredis.data.values.stream import ID_MAX
from makoredis.data.values.stream_group import Pending
from resp.replies import NULL_ARRAY, Map

NOW_MS = 1_700_000_000_000


@pytest.fixture
def space() -> Keyspace:
    space = Keyspace()
    space.config.notify_events = events.ALL | events.NEW
    return space


def access_at(space: Keyspace, now_ms: int = NOW_MS, protocol: int = 2) -> Access:
    return Access(space, Random(1), 0, now_ms, protocol)


def run(access: Access, line: str) -> Any:
    """Runs a request that is split at blanks, as one of the access's transaction."""
    argv = [word.encode() for word in line.split()]
    commands = load()
    name, rest = argv[0].decode(), argv[1:]
    if name in ("XGROUP", "XINFO"):
        name, rest = f"{name}|{argv[1].decode()}", argv[2:]
    return commands[name].handler(access, *rest)


def setup(space: Keyspace, *lines: str) -> None:
    access = access_at(space, 0)
    for line in lines:
        run(access, line)


def test_ids_never_go_back_with_the_clock(space: Keyspace) -> None:
    assert run(access_at(space, 1000), "XADD s * f v") == b"1000-0"
    assert run(access_at(space, 1000), "XADD s * f v") == b"1000-1"
    assert run(access_at(space, 400), "XADD s * f v") == b"1000-2"
    assert run(access_at(space, 1001), "XADD s * f v") == b"1001-0"


def test_xread_waits_from_the_id_that_dollar_stood_for(space: Keyspace) -> None:
    setup(space, "XADD s 5-3 f v")
    access = access_at(space)
    access.may_block = True
    waiting = run(access, "XREAD COUNT 2 BLOCK 250 STREAMS s none $ $")
    assert isinstance(waiting, WouldBlock)
    assert waiting.argv == b"XREAD COUNT 2 BLOCK 250 STREAMS s none 5-3 0-0".split()
    assert (waiting.keys, waiting.timeout_ms, waiting.on_timeout) == ((b"s", b"none"), 250, NULL_ARRAY)
    assert access.effects == []


def test_xread_in_a_transaction_answers_at_once(space: Keyspace) -> None:
    assert run(access_at(space), "XREAD BLOCK 0 STREAMS s 0") is NULL_ARRAY


def test_xread_plus_gives_the_last_entry(space: Keyspace) -> None:
    setup(space, "XADD s 5-3 f v", "XADD s 6-0 f w")
    assert run(access_at(space), "XREAD STREAMS s +") == [[b"s", [[b"6-0", [b"f", b"w"]]]]]


def test_a_timeout_ends_within_64_bits(space: Keyspace) -> None:
    setup(space, "XADD s 1-1 f v")
    for request in ("XREAD BLOCK 9223372036854775807 STREAMS s 0", "BLPOP none 9223372036854775"):
        with pytest.raises(ClientError, match="timeout is out of range"):
            run(access_at(space), request)


def test_xread_in_resp3_is_a_map(space: Keyspace) -> None:
    setup(space, "XADD s 1-1 f v")
    reply = run(access_at(space, protocol=3), "XREAD STREAMS s 0")
    assert reply == Map([(b"s", [[b"1-1", [b"f", b"v"]]])])


def test_unbalanced_streams_name_the_command(space: Keyspace) -> None:
    with pytest.raises(ClientError, match=r"Unbalanced 'xread' list of streams: .* an ID, '\+', or '\$'"):
        run(access_at(space), "XREAD STREAMS a b 0")
    with pytest.raises(ClientError, match="Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>'"):
        run(access_at(space), "XREADGROUP GROUP g c STREAMS a b 0")


def test_waiting_in_a_group_creates_the_consumer_and_ends_when_the_group_goes(space: Keyspace) -> None:
    setup(space, "XGROUP CREATE s g $ MKSTREAM")
    access = access_at(space)
    access.may_block = True
    waiting = run(access, "XREADGROUP GROUP g alice BLOCK 0 STREAMS s >")
    assert isinstance(waiting, WouldBlock)
    assert waiting.argv is None
    stream = space.databases[0].get(b"s")
    assert isinstance(stream, Stream)
    assert stream.groups[b"g"].consumers[b"alice"].seen_ms == NOW_MS
    setup(space, "XGROUP DESTROY s g")
    with pytest.raises(ClientError) as caught:
        run(access, "XREADGROUP GROUP g alice BLOCK 0 STREAMS s >")
    assert caught.value.text == "NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option"


def test_seen_and_active_times(space: Keyspace) -> None:
    """A consumer is seen whenever it asks, active only when it gets something; history does not count."""
    setup(space, "XADD s 1-1 f v", "XADD s 2-1 f v", "XGROUP CREATE s g 0")

    def times(now_ms: int) -> list[tuple[Any, Any, Any]]:
        consumers = run(access_at(space, now_ms), "XINFO CONSUMERS s g")
        fields = [dict(consumer.pairs) for consumer in consumers]
        return [(each[b"name"], each[b"idle"], each[b"inactive"]) for each in fields]

    run(access_at(space, 1000), "XREADGROUP GROUP g alice COUNT 1 STREAMS s 0")
    assert times(1000) == [(b"alice", 0, -1)]
    run(access_at(space, 2000), "XREADGROUP GROUP g alice COUNT 1 STREAMS s >")
    run(access_at(space, 3000), "XREADGROUP GROUP g alice COUNT 1 STREAMS s 0")
    assert times(3500) == [(b"alice", 500, 1500)]
    run(access_at(space, 4000), "XREADGROUP GROUP g bob NOACK STREAMS s >")
    assert times(4000) == [(b"alice", 1000, 2000), (b"bob", 0, -1)]
    run(access_at(space, 5000), "XCLAIM s g carol 100000 1-1")
    assert times(5000)[2] == (b"carol", 0, -1)
    run(access_at(space, 6000), "XAUTOCLAIM s g carol 0 0")
    assert times(6000)[2] == (b"carol", 0, 0)


def test_claiming_what_was_deleted_clears_it(space: Keyspace) -> None:
    setup(space, *(f"XADD s {at}-1 f v" for at in (1, 2, 3)), "XGROUP CREATE s g 0")
    run(access_at(space), "XREADGROUP GROUP g alice STREAMS s >")
    setup(space, "XDEL s 1-1 3-1")
    assert run(access_at(space), "XAUTOCLAIM s g bob 0 - COUNT 2 JUSTID") == [b"3-1", [b"2-1"], [b"1-1"]]
    assert run(access_at(space), "XCLAIM s g bob 0 3-1") == []
    assert run(access_at(space), "XPENDING s g") == [1, b"2-1", b"2-1", [[b"bob", b"1"]]]


def test_an_id_claimed_twice_was_not_idle_the_second_time(space: Keyspace) -> None:
    setup(space, "XADD s 1-1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g alice STREAMS s >")
    assert run(access_at(space), "XCLAIM s g bob 10 1-1 1-1 JUSTID") == [b"1-1"]
    assert run(access_at(space), "XCLAIM s g bob 0 1-1 1-1 JUSTID") == [b"1-1", b"1-1"]


@pytest.fixture
def read_twice(space: Keyspace) -> Keyspace:
    """Three entries: g has read all of them, h two; h has acknowledged the first."""
    setup(space, *(f"XADD s {at}-0 f v" for at in (1, 2, 3)), "XGROUP CREATE s g 0", "XGROUP CREATE s h 0")
    setup(space, "XREADGROUP GROUP g a STREAMS s >", "XREADGROUP GROUP h a COUNT 2 STREAMS s >", "XACK s h 1-0")
    return space


def _pending(space: Keyspace) -> dict[bytes, list[int]]:
    return {name: [id >> 64 for id in group.pending.ids_from()] for name, group in _stream(space).groups.items()}


def _entries(space: Keyspace) -> list[int]:
    return [id >> 64 for id, _ in _stream(space).range(0, ID_MAX)]


@pytest.mark.parametrize(
    ("request_line", "reply", "entries", "pending"),
    [
        ("XDELEX s IDS 4 1-0 1-0 3-0 7-0", [1, -1, 1, -1], [2], [[1, 2, 3], [2]]),
        ("XDELEX s IDS 1 2-0 KEEPREF", [1], [1, 3], [[1, 2, 3], [2]]),
        ("XDELEX s DELREF IDS 2 2-0 3-0", [1, 1], [1], [[1], []]),
        ("XDELEX s ACKED IDS 4 3-0 2-0 2-0 9-0", [2, 2, 2, 2], [1, 2, 3], [[1, 2, 3], [2]]),
        ("XACKDEL s g IDS 3 1-0 1-0 7-0", [1, -1, -1], [2, 3], [[2, 3], [2]]),
        ("XACKDEL s h IDS 2 1-0 2-0", [-1, 1], [1, 3], [[1, 2, 3], []]),
        ("XACKDEL s g DELREF IDS 2 2-0 3-0", [1, 1], [1], [[1], []]),
        ("XACKDEL s g acked ids 3 1-0 2-0 3-0", [1, 2, 2], [2, 3], [[], [2]]),
        ("XTRIM s MAXLEN 1 KEEPREF", 2, [3], [[1, 2, 3], [2]]),
        ("XTRIM s DELREF MAXLEN = 1", 2, [3], [[3], []]),
        ("XTRIM s MAXLEN 0 ACKED", 0, [1, 2, 3], [[1, 2, 3], [2]]),
        ("XADD s MINID 3 DELREF 4-0 f v", b"4-0", [3, 4], [[3], []]),
    ],
)
def test_groups_keep_or_lose_what_is_deleted(
    read_twice: Keyspace, request_line: str, reply: object, entries: list[int], pending: list[list[int]]
) -> None:
    assert run(access_at(read_twice), request_line) == reply
    assert _entries(read_twice) == entries
    assert list(_pending(read_twice).values()) == pending


def test_trimming_passes_over_what_groups_still_need(read_twice: Keyspace) -> None:
    setup(read_twice, "XREADGROUP GROUP h a STREAMS s >", "XADD s 4-0 f v", "XACK s g 1-0 3-0", "XACK s h 3-0")
    assert run(access_at(read_twice), "XTRIM s MINID 3 ACKED") == 1
    assert _entries(read_twice) == [2, 3, 4]
    assert run(access_at(read_twice), "XTRIM s MAXLEN 2 ACKED") == 1
    assert _entries(read_twice) == [2, 4]
    assert run(access_at(read_twice), "XTRIM s MAXLEN 0 ACKED") == 0
    setup(read_twice, "XGROUP DESTROY s g", "XGROUP DESTROY s h")
    assert run(access_at(read_twice), "XTRIM s MAXLEN 0 ACKED") == 2


def test_references_are_dropped_though_the_entry_is_gone(read_twice: Keyspace) -> None:
    setup(read_twice, "XDEL s 2-0")
    assert run(access_at(read_twice), "XDELEX s DELREF IDS 1 2-0") == [-1]
    assert _pending(read_twice) == {b"g": [1, 3], b"h": []}
    assert run(access_at(read_twice), "XDELEX none IDS 2 1-0 2-0") == [-1, -1]
    assert run(access_at(read_twice), "XACKDEL s none IDS 1 1-0") == [-1]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("IDS abc 1-1", "ERR Number of IDs must be a positive integer"),
        ("IDS 0 1-1", "ERR Number of IDs must be a positive integer"),
        ("IDS 3 1-1 2-2", "ERR The `numids` parameter must match the number of arguments"),
        ("IDS 1 1-1 2-2", "ERR syntax error"),
        ("KEEPREF DELREF IDS 1 1-1", "ERR syntax error"),
        ("IDS 1 1-1 IDS", "ERR syntax error"),
        ("ACKED", "ERR syntax error"),
        ("IDS 1 x", "ERR Invalid stream ID specified as stream command argument"),
    ],
)
def test_what_is_wrong_with_ids_to_delete(space: Keyspace, words: str, error: str) -> None:
    for command in ("XDELEX s", "XACKDEL s g"):
        with pytest.raises(ClientError) as caught:
            run(access_at(space), f"{command} {words}")
        assert caught.value.text == error


def _handed_out(space: Keyspace, line: str, now_ms: int) -> list[list[Any]]:
    """Id, how long and how often it had been delivered, for each entry of the only stream."""
    [[_, entries]] = run(access_at(space, now_ms), line)
    assert all(fields == [b"f", b"v"] for _, fields, *_ in entries)
    return [[id, *rest] for id, _, *rest in entries]


def test_reading_takes_over_what_was_left(space: Keyspace) -> None:
    setup(space, *(f"XADD s {at}-0 f v" for at in range(1, 6)), "XGROUP CREATE s g 0")
    for now_ms, count in ((3000, 1), (1000, 1), (2000, 1)):
        run(access_at(space, now_ms), f"XREADGROUP GROUP g alice COUNT {count} STREAMS s >")
    late = "XREADGROUP GROUP g bob CLAIM 1000 COUNT 3 STREAMS s >"
    assert _handed_out(space, late, 3500) == [[b"2-0", 2500, 1], [b"3-0", 1500, 1], [b"4-0", 0, 0]]
    assert run(access_at(space), "XPENDING s g") == [4, b"1-0", b"4-0", [[b"alice", b"1"], [b"bob", b"3"]]]
    setup(space, "XDEL s 2-0")
    assert _handed_out(space, late, 4500) == [[b"1-0", 1500, 1], [b"3-0", 1000, 2], [b"4-0", 1000, 1]]
    unacknowledged = "XREADGROUP GROUP g eve NOACK CLAIM 0 STREAMS s >"
    assert [row[0] for row in _handed_out(space, unacknowledged, 4600)] == [b"1-0", b"3-0", b"4-0", b"5-0"]
    assert run(access_at(space), "XPENDING s g")[0] == 4
    assert run(access_at(space, 4700), "XREADGROUP GROUP g bob CLAIM 101 STREAMS s >") is NULL_ARRAY
    assert run(access_at(space, 4700), "XREADGROUP GROUP g bob CLAIM 0 STREAMS s 0") == [[b"s", [[b"2-0", NULL_ARRAY]]]]


def test_waiting_until_an_entry_was_left_for_long_enough(space: Keyspace) -> None:
    setup(space, "XADD s 1-0 f v", "XADD s 2-0 f v", "XGROUP CREATE s g 0")
    run(access_at(space, 1000), "XREADGROUP GROUP g alice COUNT 1 STREAMS s >")
    run(access_at(space, 1500), "XREADGROUP GROUP g alice STREAMS s >")
    access = access_at(space, 1600)
    access.may_block = True
    line = "XREADGROUP GROUP g bob BLOCK 0 CLAIM 5000 STREAMS s >"
    assert vars(run(access, line)) == vars(WouldBlock((b"s",), 0, NULL_ARRAY, again_ms=6000))
    setup(space, "XDEL s 1-0")
    assert vars(run(access, line)) == vars(WouldBlock((b"s",), 0, NULL_ARRAY, again_ms=6500))
    setup(space, "XACK s g 2-0")
    assert vars(run(access, line)) == vars(WouldBlock((b"s",), 0, NULL_ARRAY))


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("XREADGROUP GROUP g c CLAIM 5.5 STREAMS s >", "ERR min-idle-time is not an integer"),
        ("XREADGROUP GROUP g c CLAIM -1 STREAMS s >", "ERR min-idle-time must be a positive integer"),
        (
            "XREAD CLAIM 1 STREAMS s 0",
            "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.",
        ),
    ],
)
def test_what_is_wrong_with_claim(space: Keyspace, line: str, error: str) -> None:
    with pytest.raises(ClientError) as caught:
        run(access_at(space), line)
    assert caught.value.text == error


def test_notifications(space: Keyspace) -> None:
    access = access_at(space)
    for line in (
        "XADD s 1-1 f v",
        "XADD s MAXLEN 1 2-1 f v",
        "XGROUP CREATE t g 0 MKSTREAM",
        "XGROUP CREATECONSUMER t g c",
        "XGROUP CREATECONSUMER t g c",
        "XGROUP SETID t g 0",
        "XGROUP DELCONSUMER t g c",
        "XREADGROUP GROUP g c STREAMS t >",
        "XGROUP DESTROY t g",
        "XDEL s 2-1",
        "XSETID s 9-9",
        "XTRIM s MAXLEN 0",
        "XADD s 10-0 f v",
        "XDELEX s IDS 1 10-0",
    ):
        run(access, line)
    assert [(event, key) for _, event, key, _ in access.notices] == [
        (b"new", b"s"),
        (b"xadd", b"s"),
        (b"xadd", b"s"),
        (b"xtrim", b"s"),
        (b"new", b"t"),
        (b"xgroup-create", b"t"),
        (b"xgroup-createconsumer", b"t"),
        (b"xgroup-setid", b"t"),
        (b"xgroup-delconsumer", b"t"),
        (b"xgroup-createconsumer", b"t"),
        (b"xgroup-destroy", b"t"),
        (b"xdel", b"s"),
        (b"xsetid", b"s"),
        (b"xadd", b"s"),
        (b"xdel", b"s"),
    ]


def test_an_empty_stream_stays(space: Keyspace) -> None:
    setup(space, "XADD s 1-1 f v", "XDEL s 1-1")
    assert run(access_at(space), "XLEN s") == 0
    assert space.databases[0].size == 1


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(20))
def test_every_step_can_be_undone(seed: int) -> None:
    """Each request's inverses restore the very bytes of the stream before it; each state survives its encoding."""
    random = Random(seed)
    space = Keyspace()
    space.config.stream_node_max_entries = 4
    setup(space, "XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s h 0")
    for step in range(1, 200):
        before = encode_value(_stream(space))
        access = access_at(space, step)
        _random_request(access, random, step)
        after = encode_value(_stream(space))
        assert encode_value(decode_value(after)) == after
        effects = access.effects
        access.rollback()
        assert encode_value(_stream(space)) == before
        for effect in effects:
            effect.apply(space)
        assert encode_value(_stream(space)) == after
        _check_invariants(_stream(space))


def _random_request(access: Access, random: Random, step: int) -> None:
    group, consumer = random.choice("gh"), random.choice("abc")
    ids = " ".join(f"{random.randrange(max(1, step - 15), step + 1)}-0" for _ in range(4))
    line = random.choice(
        [
            f"XADD s {step}-0 f v{step}",
            f"XADD s {step}-0 other x f y",
            f"XADD s MAXLEN ~ 9 {step}-0 f v",
            f"XTRIM s MAXLEN {random.randrange(12)}",
            f"XTRIM s MAXLEN {random.randrange(12)} {random.choice(['DELREF', 'ACKED'])}",
            f"XDEL s {ids}",
            f"XDELEX s {random.choice(['DELREF', 'ACKED'])} IDS 4 {ids}",
            f"XACKDEL s {group} {random.choice(['KEEPREF', 'DELREF', 'ACKED'])} IDS 4 {ids}",
            f"XREADGROUP GROUP {group} {consumer} COUNT 3 STREAMS s >",
            f"XREADGROUP GROUP {group} {consumer} COUNT 3 STREAMS s 0",
            f"XACK s {group} {ids}",
            f"XCLAIM s {group} {consumer} 0 {ids} FORCE",
            f"XAUTOCLAIM s {group} {consumer} 0 0 COUNT 2",
            f"XGROUP DELCONSUMER s {group} {consumer}",
            f"XGROUP SETID s {group} {step // 2}-0",
        ]
    )
    run(access, line)
    if random.random() < 0.02:
        run(access, f"XGROUP DESTROY s {group}")
        run(access, f"XGROUP CREATE s {group} 0")


def _stream(space: Keyspace) -> Stream:
    stream = space.databases[0].get(b"s")
    assert isinstance(stream, Stream)
    return stream


def _check_invariants(stream: Stream) -> None:
    nodes = list(stream.nodes)
    ids = [id for node in nodes for id in node.ids()]
    assert ids == sorted(set(ids)) and len(ids) == stream.length
    assert all(node.count and node.key <= node.id_at(0) for node in nodes)
    assert stream.tail is (nodes[-1] if nodes else None)
    for group in stream.groups.values():
        assert list(group.pending.ids_from()) == sorted(group.pending.entries)
        mine: dict[int, Pending] = {}
        for consumer in group.consumers.values():
            mine |= consumer.pending.entries
        assert mine == group.pending.entries
        for name, consumer in group.consumers.items():
            assert list(consumer.pending.ids_from()) == sorted(consumer.pending.entries)
            assert all(pending.consumer == name for pending in consumer.pending.entries.values())
