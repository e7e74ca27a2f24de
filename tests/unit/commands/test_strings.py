"""Strings and deadlines in process, where the time is what the test says."""

from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands import bits, comparisons, databases, expiry, keys, lists, objects, string_ranges, strings
from makoredis.commands.registry import load
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import Delete, SetDeadline, SetRange, SetString
from makoredis.data.keyspace import Keyspace
from resp.replies import OK

NOW_MS = 1_000_000


@pytest.fixture
def access() -> Access:
    space = Keyspace()
    space.config.notify_events = events.ALL
    return Access(space, Random(1), now_ms=NOW_MS)


def _events(access: Access) -> list[tuple[bytes, bytes]]:
    return [(event, key) for _, event, key, _ in access.notices]


def test_an_expired_key_is_gone_at_its_deadline_and_not_before(access: Access) -> None:
    strings.set_(access, b"k", b"v", b"PX", b"10")
    access.now_ms = NOW_MS + 9
    assert strings.get(access, b"k") == b"v"
    access.now_ms = NOW_MS + 10
    assert strings.get(access, b"k") is None
    assert access.effects[-1] == Delete(0, b"k")
    assert _events(access) == [(b"set", b"k"), (b"expire", b"k"), (b"expired", b"k")]


@pytest.mark.parametrize(
    ("write", "value"),
    [
        (lambda access: strings.set_(access, b"k", b"new"), b"new"),
        (lambda access: strings.incr(access, b"k"), b"1"),
        (lambda access: string_ranges.append(access, b"k", b"x"), b"x"),
        (lambda access: strings.set_(access, b"k", b"new", b"KEEPTTL"), b"new"),
        (lambda access: bits.bitop(access, b"OR", b"k", b"other"), b"o"),
    ],
    ids=["set", "incr", "append", "keepttl", "bitop"],
)
def test_a_write_to_an_expired_key_starts_anew(access: Access, write: object, value: bytes) -> None:
    strings.set_(access, b"other", b"o")
    strings.set_(access, b"k", b"41", b"PX", b"10")
    access.now_ms += 10
    write(access)  # type: ignore[operator]
    assert strings.get(access, b"k") == value
    assert expiry.pttl(access, b"k") == -1
    assert (b"expired", b"k") in _events(access)


@pytest.mark.parametrize(
    ("operation", "result"),
    [(b"DIFF", b"\x08\x0a"), (b"DIFF1", b"\x70\x50"), (b"ANDOR", b"\x07\x05"), (b"one", b"\x68\x5a")],
)
def test_a_bitmap_against_others(access: Access, operation: bytes, result: bytes) -> None:
    for key, value in ((b"x", b"\x0f\x0f"), (b"y", b"\x33"), (b"z", b"\x55\x55")):
        strings.set_(access, key, value)
    assert bits.bitop(access, operation, b"d", b"x", b"y", b"z", b"missing") == 2
    assert strings.get(access, b"d") == result
    assert bits.bitop(access, operation, b"d", b"missing", b"missing") == 0
    assert strings.get(access, b"d") is None


def test_a_bitmap_against_no_other(access: Access) -> None:
    strings.set_(access, b"x", b"x")
    with pytest.raises(ClientError) as raised:
        bits.bitop(access, b"diff1", b"d", b"x")
    assert raised.value.text == "ERR BITOP DIFF1 must be called with at least two source keys."
    assert bits.bitop(access, b"ONE", b"d", b"x") == 1


def test_a_replica_hides_an_expired_key_and_deletes_nothing(access: Access) -> None:
    strings.set_(access, b"k", b"v", b"PX", b"10")
    access.now_ms += 10
    access.is_replica = True
    assert strings.get(access, b"k") is None
    assert expiry.ttl(access, b"k") == -2
    assert len(access.effects) == 1 and access.database.size == 1


def test_a_deadline_in_the_past_deletes_at_once(access: Access) -> None:
    strings.set_(access, b"k", b"v")
    assert expiry.pexpireat(access, b"k", b"%d" % NOW_MS) == 1
    assert access.effects[-1] == Delete(0, b"k")
    assert _events(access)[-1] == (b"del", b"k")


def test_relative_deadlines_become_absolute_effects(access: Access) -> None:
    strings.set_(access, b"k", b"v")
    expiry.expire(access, b"k", b"5")
    assert access.effects[-1] == SetDeadline(0, b"k", NOW_MS + 5000)
    strings.setex(access, b"k", b"7", b"v")
    assert access.effects[-1] == SetString(0, b"k", b"v", NOW_MS + 7000)


@pytest.mark.parametrize(("milliseconds", "seconds"), [(499, 0), (500, 1), (1499, 1), (1500, 2)])
def test_ttl_rounds(access: Access, milliseconds: int, seconds: int) -> None:
    strings.psetex(access, b"k", b"%d" % milliseconds, b"v")
    assert expiry.ttl(access, b"k") == seconds
    assert expiry.expiretime(access, b"k") == (NOW_MS + milliseconds + 500) // 1000


def test_setting_a_bit_of_a_large_bitmap_touches_one_byte(access: Access) -> None:
    bits.setbit(access, b"k", b"8000000", b"1")
    bitmap = access.database.get(b"k")
    bits.setbit(access, b"k", b"5", b"1")
    assert access.effects[-1] == SetRange(0, b"k", 0, b"\x04")
    assert access.database.get(b"k") is bitmap
    access.undo.pop().apply(access.space)
    assert access.database.get(b"k") is bitmap and bits.bitcount(access, b"k") == 1


def test_replies_do_not_change_with_the_string(access: Access) -> None:
    strings.set_(access, b"k", b"abc")
    string_ranges.append(access, b"k", b"d")
    part = string_ranges.getrange(access, b"k", b"0", b"-1")
    replies = [strings.get(access, b"k"), strings.mget(access, b"k")[0], part]
    string_ranges.setrange(access, b"k", b"0", b"X")
    assert replies == [b"abcd"] * 3 and all(type(reply) is bytes for reply in replies)


def test_a_string_may_not_outgrow_the_limit(access: Access) -> None:
    access.space.config.proto_max_bulk_len = 10
    strings.set_(access, b"k", b"12345678")
    assert string_ranges.append(access, b"k", b"90") == 10
    for change in (
        lambda: string_ranges.append(access, b"k", b"x"),
        lambda: string_ranges.setrange(access, b"k", b"10", b"x"),
        lambda: bits.setbit(access, b"k", b"80", b"1"),
    ):
        with pytest.raises(ClientError):
            change()
    assert strings.strlen(access, b"k") == 10


def test_idle_time_counts_from_the_last_use(access: Access) -> None:
    strings.set_(access, b"k", b"v")
    access.now_ms += 5000
    for look in (expiry.ttl, keys.exists, keys.type_):
        look(access, b"k")
    assert objects.object_idletime(access, b"k") == 5
    keys.touch(access, b"k")
    assert objects.object_idletime(access, b"k") == 0


def test_idle_times_are_bounded_in_memory_and_never_too_short(access: Access) -> None:
    strings.set_(access, b"first", b"v")
    for number in range(2000):
        access.get(b"%d" % number)
        access.now_ms += 30
    access.now_ms += 1000
    database = access.database
    assert len(database.uses.recent) < 200
    assert objects.object_idletime(access, b"first") == 61


def test_flush_is_undone_whole(access: Access) -> None:
    strings.set_(access, b"k", b"v", b"EX", b"5")
    start = len(access.undo)
    databases.flushdb(access)
    assert access.database.size == 0 and strings.get(access, b"k") is None
    strings.set_(access, b"k", b"other")
    databases.flushall(access)
    for undo in reversed(access.undo[start:]):
        undo.apply(access.space)
    assert access.database is access.space.databases[0]
    assert strings.get(access, b"k") == b"v" and expiry.ttl(access, b"k") == 5


@pytest.mark.parametrize(
    ("size", "digest"),
    [
        (0, b"2d06800538d394c2"),
        (1, b"1982e3a7bb241055"),
        (3, b"8ed2b2f360965d90"),
        (4, b"8aa92da18edb594b"),
        (8, b"1808e40d6723f646"),
        (9, b"3b5293ce9b5bd7d7"),
        (16, b"84abdf53e8a03697"),
        (17, b"33c12b721fdb9f24"),
        (128, b"2f83c9540ee32c9c"),
        (129, b"629d0d760a7ca820"),
        (240, b"73697f089085eabd"),
        (241, b"367d0ce95644ade5"),
        (1024, b"f7158a3b78202e84"),
        (1025, b"5133c7904c99fe38"),
        (3000, b"4f71a4f498fa41a2"),
    ],
)
def test_digests(access: Access, size: int, digest: bytes) -> None:
    """Compared with the reference implementation's."""
    strings.set_(access, b"k", (b"0123456789" * 300)[:size])
    assert comparisons.digest(access, b"k") == digest


def test_a_digest_has_leading_zeros(access: Access) -> None:
    text = b"v8lf0c11xh8ymlqztfd3eeq16kfn4sspw7fqmnuuq3k3t75em5wdizgcdw7uc26nnf961u2jkfzkjytls2kwlj7626sd"
    strings.set_(access, b"k", text)
    assert comparisons.digest(access, b"k") == b"00006c38adf31777"
    assert comparisons.digest(access, b"none") is None


HELLO = b"9555e8555c62dcfd"
"""The digest of `hello`."""


@pytest.mark.parametrize(
    ("condition", "operand", "holds", "for_none"),
    [
        (b"IFEQ", b"hello", True, False),
        (b"ifeq", b"other", False, False),
        (b"IFNE", b"other", True, True),
        (b"IFNE", b"hello", False, True),
        (b"IFDEQ", HELLO.upper(), True, False),
        (b"IFDEQ", b"0" * 16, False, False),
        (b"IFDNE", b"0" * 16, True, True),
        (b"ifdne", HELLO, False, True),
    ],
)
def test_comparing_before_a_change(
    access: Access, condition: bytes, operand: bytes, holds: bool, for_none: bool
) -> None:
    strings.set_(access, b"k", b"hello")
    assert strings.set_(access, b"k", b"new", condition, b"other", condition, operand, b"GET") == b"hello"
    assert strings.get(access, b"k") == (b"new" if holds else b"hello")
    strings.set_(access, b"k", b"hello")
    assert strings.set_(access, b"k", b"hello", b"EX", b"9", condition, operand) == (OK if holds else None)
    assert expiry.ttl(access, b"k") == (9 if holds else -1)
    assert comparisons.delex(access, b"k", condition, operand) == holds
    assert keys.exists(access, b"k") != holds
    assert comparisons.delex(access, b"none", condition, operand) == 0
    assert comparisons.delex(access, b"none", b"unknown", operand) == 0
    assert strings.set_(access, b"none", b"new", condition, operand) == (OK if for_none else None)


def test_deleting_what_is_equal_or_in_any_case(access: Access) -> None:
    strings.set_(access, b"k", b"hello")
    assert comparisons.delifeq(access, b"k", b"other") == 0
    assert comparisons.delifeq(access, b"k", b"hello") == 1
    assert comparisons.delifeq(access, b"k", b"hello") == 0
    lists.rpush(access, b"l", b"hello")
    assert comparisons.delex(access, b"l") == 1
    assert _events(access)[-1] == (b"del", b"l")


@pytest.mark.parametrize(
    ("request_line", "error"),
    [
        ("DELEX k IFEQ", "ERR wrong number of arguments for 'delex' command"),
        ("DELEX k IFEQ a b", "ERR wrong number of arguments for 'delex' command"),
        ("DELEX k EQ a", "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"),
        ("DELEX k IFDEQ 123", "ERR must be exactly 16 hexadecimal characters"),
        ("DELEX l EQ a", "ERR Key should be of string type if conditions are specified"),
        ("DELIFEQ l a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("DIGEST l", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("SET l x IFNE a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("SET k x IFDNE 123", "ERR must be exactly 16 hexadecimal characters"),
        ("SET k x NX IFEQ a", "ERR syntax error"),
        ("SET k x IFEQ", "ERR syntax error"),
        ("SET k x KEEPTTL EX 1", "ERR syntax error"),
        ("MSETEX k x EX 1", "ERR invalid numkeys value"),
        ("MSETEX 2147483648 k x", "ERR invalid numkeys value"),
        ("MSETEX 2 k x l", "ERR wrong number of key-value pairs"),
        ("MSETEX 1 k x GET", "ERR syntax error"),
        ("MSETEX 1 k x IFEQ x", "ERR syntax error"),
        ("MSETEX 1 k x NX XX", "ERR syntax error"),
        ("MSETEX 1 k x EX 0", "ERR invalid expire time in 'msetex' command"),
    ],
)
def test_what_is_wrong_with_a_condition(access: Access, request_line: str, error: str) -> None:
    strings.set_(access, b"k", b"v")
    lists.rpush(access, b"l", b"v")
    name, *arguments = request_line.encode().split()
    with pytest.raises(ClientError) as raised:
        load()[name.decode()].handler(access, *arguments)
    assert raised.value.text == error


def test_setting_many_keys_with_one_deadline(access: Access) -> None:
    assert strings.msetex(access, b"2", b"a", b"1", b"b", b"2", b"EX", b"10") == 1
    assert _events(access) == [(b"expire", b"a"), (b"set", b"a"), (b"expire", b"b"), (b"set", b"b")]
    assert strings.msetex(access, b"2", b"a", b"3", b"c", b"3", b"PX", b"5", b"NX") == 0
    assert strings.msetex(access, b"2", b"a", b"3", b"c", b"3", b"xx") == 0
    assert strings.msetex(access, b"2", b"a", b"4", b"b", b"4", b"XX", b"KEEPTTL") == 1
    assert strings.msetex(access, b"1", b"b", b"5") == 1
    assert strings.mget(access, b"a", b"b", b"c") == [b"4", b"5", None]
    assert [expiry.ttl(access, key) for key in (b"a", b"b")] == [10, -1]
