"""A backup in format 1 or 2 is replayed in pieces, which have the keys of the whole."""

from types import SimpleNamespace

import pytest

from makoredis.base.record import wire_encode
from makoredis.cluster.checkpoints.backup import NUMBER
from makoredis.consensus.types import EntryKind
from makoredis.copying.loader import replay
from makoredis.storage.state import TOMBSTONE
from tests.unit.upgrade.test_migration import DATABASES, KEYS, History, keys_of


@pytest.mark.parametrize("seed", range(8))
def test_pieces_have_the_keys_of_the_whole(monkeypatch, seed):
    monkeypatch.setattr(replay, "PIECE_BYTES", 300)
    history, checkpoint, rows = History(seed), 30, []
    for db, key in [(db, key) for db in range(DATABASES) for key in KEYS]:
        index = history.rng.randint(checkpoint, 45)
        row, deadline = history.keys[index][history.blobs[index].numbers.index(db)].get(key, ((TOMBSTONE, b""), 0))
        rows.append((db, 0, key, index, deadline or None, *row))
    entries = [each for each in history.entries[checkpoint:] if each.kind is EntryKind.NORMAL]
    payloads = [NUMBER.pack(each.index) + each.payload for each in entries]
    head = SimpleNamespace(databases=DATABASES, checkpoint_index=checkpoint, blob=wire_encode(history.blobs[35]))

    pieces = [keys_of(each) for each in replay.Group0Replay(head).pieces(rows, lambda: payloads)]
    merged = [sorted(item for piece in pieces for item in piece[number].items()) for number in range(DATABASES)]
    assert len(pieces) > 3 and merged == [sorted(each.items()) for each in history.keys[-1]]
    definitions, last = replay.Group0Replay(head).definitions(payloads), history.blobs[-1]
    assert (definitions.libraries, definitions.catalog) == (last.libraries, last.catalog)
    assert not any(keys_of(definitions))
