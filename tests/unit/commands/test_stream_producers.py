"""The expiry of idempotent ids, the stored forms of a stream with producers and released entries, and their feed."""

from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.commands.streams_producers import GRACE_MS
from makoredis.copying.feed.feed import Change
from makoredis.copying.feed.replica_forms import ReplicaForms, Unsupported
from makoredis.copying.feed.translation import commands_of
from makoredis.data import digest, parts, sizes
from makoredis.data.access import Access
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import restore
from makoredis.data.values import Stream
from makoredis.data.values.stream_group import Consumer, Group, Pending, released
from tests.compat.harness import arguments
from tests.swarm.contents import content_of

NOW_MS = 1_800_000_000_000


class Shard:
    def __init__(self):
        self.space, self.now_ms, self.effects = Keyspace(), NOW_MS, []
        self.space.config.is_followed = True

    def __call__(self, request):
        name, *words = arguments(request)
        if name == b"XGROUP":
            name += b"|" + words.pop(0)
        access = Access(self.space, Random(1), 0, self.now_ms)
        reply = load()[name.decode()].handler(access, *words)
        self.effects += access.effects
        return reply

    def value(self, key=b"k"):
        return self.space.by_id[0].get(key)


def test_an_id_counts_until_redis_has_forgotten_it_and_outlives_its_entry():
    shard = Shard()
    first = shard("XADD k IDMP p i * f v")
    shard("XTRIM k MAXLEN 0")
    shard.now_ms += 99_999 + GRACE_MS
    assert shard("XADD k IDMP p i * f v") == first and shard("XLEN k") == 0
    shard.now_ms += 1
    assert shard.value().producers.live_counts(shard.now_ms) == (0, 0)
    assert shard("XADD k IDMP p i * f v") != first and shard("XLEN k") == 1


def test_producers_that_come_and_go_leave_nothing_behind():
    shard = Shard()
    for number in range(1000):
        shard(f"XADD k IDMP p{number} i MAXLEN 1 * f v")
        shard.now_ms += 1000
    assert len(shard.value().producers) == 102
    shard.now_ms += 100_000 + GRACE_MS
    for _ in range(7):
        shard("XADD k MAXLEN 1 * f v")
    assert len(shard.value().producers) == 0 and sizes.memory_bytes(shard.value()) < 10_000


def _with_everything(count):
    shard = Shard()
    ids = [shard(f"XADD k IDMP p{number % 30} {number} * f v") for number in range(count)]
    shard("XGROUP CREATE k g 0")
    shard("XREADGROUP GROUP g c STREAMS k >")
    shard(["XNACK", "k", "g", "SILENT", "IDS", count // 2, *ids[::-2]])
    return shard


def test_the_parts_of_a_large_stream_have_its_records_and_releases():
    shard = _with_everything(2500)
    before, frozen = encode_value(shard.value()), parts.freeze(shard.value())
    shard("XADD k IDMP p1 later * f v")
    assert encode_value(parts.load_all(b"k", frozen)) == before


def test_the_feed_rebuilds_streams_and_arrays():
    source, copy = _with_everything(20), Shard()
    source("XADD k IDMP p1 1 * f v")
    source.now_ms += 200_000
    for line in ("XADD k IDMP p1 1 MAXLEN 0 * f v", "ARRING a 3 a b c d", "ARRING a 5 e", "ARDEL a 1", "ARSEEK a 9"):
        source(line)
    for command in commands_of({1: source.effects}, None):  # the copy's clock is behind
        copy(command)
    assert content_of(copy.value(b"a")) == content_of(source.value(b"a"))
    assert content_of(copy.value())[:-1] == content_of(source.value())[:-1]
    assert copy("XADD k IDMP p1 1 * f v") == source("XADD k IDMP p1 1 * f v")


@pytest.mark.parametrize("name", ["XNACK", "XIDMPRECORD", "XCFGSET", "ARMSET", "RESTORE"])
def test_an_older_redis_replica_is_sent_nothing_that_it_lacks(name):
    payload = _with_everything(4)("DUMP k")
    changes = [Change("", 1, [(name, b"k", b"0", payload)])]
    assert payload in ReplicaForms("8.8", skips=False).encoded(changes)
    with pytest.raises(Unsupported, match=r"--replica-version 8\.8"):
        ReplicaForms("8.0", skips=False).encoded(changes)
    sent = ReplicaForms("8.0", skips=True).encoded(changes)
    if name == "RESTORE":
        older = restore(sent.split(b"\r\n", 8)[8][:-2])
        assert len(older) == 4 and not older.needs_redis_8_8()
    else:
        assert b"PING" in sent


def test_a_stream_without_them_has_the_digest_that_level_8_gives_it():
    stream, group, space = Stream(), Group(2, 1), Keyspace()
    stream.append(2, (b"f", b"v"), 4096, 100)
    stream.add_group(b"g", group)
    group.add_consumer(b"c", Consumer(7, 8))
    space.by_id[0].put(b"k", stream)
    totals = []
    for pending in (Pending(b"c", 7, 1), released(1, 1), released(1, 2)):
        group.put(2, pending)
        totals.append(digest.total(digest.key_terms(space, 0, b"k")))
    assert totals[0] == 9737583832754560431 and len(set(totals)) == 3
