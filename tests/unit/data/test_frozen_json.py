"""The pieces of a frozen document are its text, whatever its shape."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from makoredis.data import frozen_json
from makoredis.data.frozen_json import FrozenJson
from makoredis.data.json_text import encode

LEAVES = st.none() | st.booleans() | st.integers(-(2**63), 2**63) | st.floats(-1e30, 1e30) | st.text()
TREES = st.recursive(LEAVES, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=40)


@given(TREES, st.sampled_from([1, 20, 100, 4096]))
def test_the_pieces_are_the_text(root, step_bytes):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(frozen_json, "STEP_BYTES", step_bytes)
        assert b"".join(FrozenJson(root).pieces()) == encode(root)


@pytest.mark.parametrize(
    "root",
    ["é" * 100_000, [0] * 100_000, {"k" * 100_000: 1}, [[{"a": [{f"k{n}": n for n in range(20_000)}]}]], [[]] * 50_000],
    ids=["string", "array", "name", "nested", "empty arrays"],
)
def test_no_piece_is_long(root):
    pieces = list(FrozenJson(root).pieces())
    assert b"".join(pieces) == encode(root)
    assert max(map(len, pieces)) <= 2 * frozen_json.STEP_BYTES
