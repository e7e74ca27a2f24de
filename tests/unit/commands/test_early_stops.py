"""A command that can stop early reads no further in a large value, and answers as if it had read all."""

from collections import Counter
from random import Random

import pytest

from makoredis.commands.memory import memory_usage
from makoredis.data.access import Access
from makoredis.data.values import Hash, Set
from makoredis.data.values.stream_group import Consumer, Group, Pending, released
from makoredis.data.values.stream_node import Node
from tests.unit.commands.test_hash_field_expiry import COMMANDS, Client


def test_a_group_has_its_pending_entries_by_age_while_it_grows_and_shrinks():
    rng, group = Random(1), Group(0)
    for name in (b"c", b"d"):
        group.add_consumer(name, Consumer(0))
    for step in range(16_000):
        id, is_growing = rng.randrange(1500) << 64 | 7, step // 4000 % 2 == 0
        if rng.random() < (0.1 if is_growing else 0.9):
            group.remove(id)
        elif rng.random() < 0.1:
            group.put(id, released(1, step + 1))
        else:
            group.put(id, Pending(rng.choice((b"c", b"d")), rng.randrange(50), 1))
        if step % 500 == 0:
            group.add_consumer(b"c", group.drop_consumer(b"c"))
            ids, entries = [], group.pending.entries
            while more := group.oldest_ids(len(ids)):
                ids += more
            assert ids == sorted(entries, key=lambda id: (entries[id].delivered_ms, entries[id].release, id))


def test_a_claim_takes_released_and_old_entries_first_and_passes_deleted_ones():
    client = Client()
    client("XGROUP|CREATE k g 0 MKSTREAM")
    for number in range(1, 2001):
        client(f"XADD k {number} f 1")
        client("XREADGROUP GROUP g c STREAMS k >")
        client.now_ms += 1
    client("XTRIM k MINID 100")
    client("XNACK k g FAIL IDS 1 1500")
    [[_, entries]] = client("XREADGROUP GROUP g d CLAIM 1900 STREAMS k >")
    assert [entry[0] for entry in entries] == [b"1500-0", b"100-0", b"101-0"]


@pytest.mark.parametrize("count", [5, -5])
def test_random_fields_have_equal_chances_without_a_list_of_all(monkeypatch, count):
    client, seen = Client(), Counter()
    client("HSET k " + " ".join(f"f{number} 1" for number in range(2500)))
    monkeypatch.setattr(Hash, "fields", None)
    monkeypatch.setattr(Hash, "names", None)
    access = Access(client.space, Random(1))
    for _ in range(10_000):
        fields = COMMANDS["HRANDFIELD"].handler(access, b"k", b"%d" % count)
        assert len(fields if count < 0 else set(fields)) == 5
        seen.update(fields)
    assert len(seen) == 2500 and sum((each - 20) ** 2 / 20 for each in seen.values()) < 2750  # chi-squared


def test_a_page_of_an_unsorted_set_does_not_list_it(monkeypatch):
    client = Client()
    client("SADD k " + " ".join(f"m{number}" for number in range(2000)))
    whole = client("SORT k BY nosort")
    monkeypatch.setattr(Set, "listed", None)
    assert client("SORT k BY nosort LIMIT 700 3") == whole[700:703]


def test_the_memory_of_a_stream_is_known_without_a_look_at_its_nodes(monkeypatch):
    client = Client()
    for number in range(1, 5050):
        client(f"XADD k {number} f 1")
    monkeypatch.setattr(Node, "listpack_bytes", None)
    assert memory_usage(client.last, b"k", b"SAMPLES", b"0") == memory_usage(client.last, b"k") > 5000
