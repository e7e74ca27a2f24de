"""`follow` does not change a library or an index that a source whose tool has ended may have too."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from makoredis.base.record import changed
from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis import indexes, replay, scope, takeover

LOW, HIGH = b"\xff" * 1024 + bytes(1024), bytes(1024) + b"\xff" * 1024
KEY = b"a"
CODE = b"#!lua name=lib\nredis.register_function('f', function() return 1 end)"
CHANGES = [
    [b"FUNCTION", b"DELETE", b"lib"],
    [b"FUNCTION", b"FLUSH"],
    [b"FUNCTION", b"LOAD", b"REPLACE", CODE + b" "],
    b"FT._DROPINDEXIFX index".split(),
    b"FT._ALTERIFNX index SCHEMA ADD pages NUMERIC".split(),
    b"FT._ALIASADDIFNX latest index".split(),
    b"FT.DICTDEL words apple".split(),
]
ADDITIONS = [[b"FUNCTION", b"LOAD", b"REPLACE", CODE], b"FT._CREATEIFNX index SCHEMA title TEXT".split()]
ADDITIONS += [b"FT.DICTADD words apple pear".split()]


@pytest.mark.parametrize("write", CHANGES)
@pytest.mark.parametrize("others", ["none", "running master", "ended master", "independent", "ended before"])
def test_a_definition_stays_for_other_sources(monkeypatch, write, others):
    target = Mock(retries=0, look=lambda *_: None, ask_all=lambda _: [(b"0", [])], repeatable=lambda _: [0])
    target.send_in_order.return_value = []
    monkeypatch.setattr(replay, "Target", lambda _: target)
    monkeypatch.setattr(takeover, "Evictions", Mock())
    monkeypatch.setattr(takeover, "SourceKeys", lambda _: Mock(first_foreign=lambda *_: None))
    source = Address("127.0.0.1", 1, "default", "")
    tool = replay.HistoryWriter(source, "Redis")
    tool.claim = claim = takeover.Claim(target, source, 0, bool)
    claim._is_cluster = "master" in others
    own = changed(claim._own, slots=LOW if claim._is_cluster else scope.ALL_SLOTS, is_shared=others == "independent")
    records = [own, changed(own, token=b"other", slots=HIGH)] if others == "running master" else [own]
    claim._records = Mock(read=lambda: records)
    claim.kept = {(0, KEY)} if others == "ended before" else set()
    tool.apply([*map(list, ADDITIONS * 2)])
    is_refused = others not in ("none", "running master")
    target.send_in_order.reset_mock()
    with pytest.raises(Failed, match="another source may have") if is_refused else nullcontext():
        tool.apply([list(write)])
    assert target.send_in_order.called != is_refused


@pytest.mark.parametrize("write", ["FT._ALIASADDIFNX latest index", "FT.DICTDEL words apple", "FT.DICTADD words fig"])
def test_another_sources_change_is_found_at_the_end(write):
    own, present = indexes.SourceIndexes({}), indexes.SourceIndexes({})
    for addition in ADDITIONS[1:]:
        own.apply(addition)
        present.apply(addition)
    target = Mock(repeatable=lambda _: present._space.catalog)
    own.check(target)
    present.apply(write.encode().split())
    with pytest.raises(Failed, match="give all sources the same"):
        own.check(target)
