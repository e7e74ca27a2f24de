"""Lowers the sizes at which data changes its form, or work is cut into steps. No reply may depend on them."""

from contextlib import ExitStack
from importlib import import_module
from random import Random

from makoredis.data.access import Access
from makoredis.search.key_order import KeyOrder
from tests.sim.cluster.system import IS_COMPILED
from tests.swarm.limits import set_limit

SIZES: dict[str, tuple[int, ...]] = {
    "commands.bits._CHUNK_BYTES": (8, 24),
    "commands.bits._ROW_BYTES": (8,),
    "commands.bits._SEARCHED_BYTES": (8, 24),
    "commands.glob._COMPILED_LENGTH_MAX": (0,),
    "commands.hashes._LISTED_PER_PICK": (0, 2),
    "commands.keys._MOVED_FROM": (0, 3),
    "data.slot_array._WHOLE_SLOT_MAX": (0,),
    "commands.sets_combined._STEP_MEMBERS": (1, 2),
    "data.access.FIELDS_AT_ONCE_MAX": (0, 2),
    "data.deadline_schedule.REBUILD_AT_ONCE_MAX": (0, 4),
    "data.deadlines.BLOCK_MAX": (2, 4),
    "data.digest.STEP_BYTES": (16,),
    "data.digest.STEP_ELEMENTS": (2,),
    "data.disposal.LENGTH_MIN": (3,),
    "data.disposal.STEP_ITEMS": (4,),
    "data.frozen_json.STEP_BYTES": (8, 60),
    "data.hyperloglog_sparse._MARK_BYTES": (2, 8),
    "data.values.block_lengths.WIDTH_MAX": (4,),
    "data.values.hash.PACKED_FIELDS_MAX": (2, 5, 20),
    "data.values.hash._SAVED_BYTES_MAX": (0,),
    "data.values.list._COUNTED_BLOCKS": (4,),
    "data.values.list._NEAR_BLOCKS": (1, 2),
    "data.values.list._REBUILD_FROM": (2,),
    "data.values.list_blocks.CHUNK_LENGTH_MAX": (2, 4),
    "data.values.list_blocks.LONG_LENGTH_MAX": (2, 3),
    "data.values.list_blocks.PACKED_ELEMENT_BYTES_MAX": (5, 30),
    "data.values.list_blocks.RUN_LENGTH": (3,),
    "data.values.ranking.BLOCK_MAX": (2, 4),
    "data.values.scan_dict.BUCKET_MAX": (4,),
    "data.values.scan_index.SCAN_INDEXED_FROM": (4, 12),
    "data.values.scan_index._LOAD": (2, 4),
    "data.values.set.PACKED_MEMBERS_MAX": (2, 5, 70),
    "data.values.sorted_set.PACKED_MEMBERS_MAX": (2, 5, 20),
    "data.values.sorted_set._FIRST_STEP": (1,),
    "data.values.stream_group._BLOCK_MAX": (2, 4),
    "data.values.stream_group._RANKED_FROM": (2, 4),
    "data.values.stream_group._RANKS_PER_READ": (2,),
    "data.values.top_k._STEP": (2,),
    "commands.search.aggregating._AT_ONCE": (2,),
    "commands.search.engine._LISTED_PER_STEP": (2,),
    "commands.search.rows._FEW": (1,),
    "commands.search.windows.WINDOW_DOCUMENTS": (1, 3),
    "search.aggregation.documents._ROW_BY_ROW": (0,),
    "search.columns.numbers._RUN": (2, 7),
    "search.columns.vectors._COMPONENTS_AT_ONCE": (1, 6),
    "search.index._DEAD_SIZE_MIN": (0, 300),
    "search.index._PLACES_MIN": (2,),
    "search.key_order._FEW_SHARE": (2,),
    "search.shapes.polygons._PAIRS_AT_ONCE": (1,),
    "search.sorting._FEW": (0,),
    "search.text.texts._FEW": (0,),
    "search.text.texts._STRETCH_WORDS": (5, 40),
    "search.text.vocabulary._FOUND_MAX": (2,),
}
"""These are the constants by their paths in the package, with the values that they may take."""
DEFAULTS = {Access.build_key_order: (2, 6), KeyOrder.follow: (1, 4)}
"""These functions have such a size as the default of an argument."""
SHARE = 0.7
for _name in SIZES:
    import_module(f"makoredis.{_name.rpartition('.')[0]}")


def lower_sizes(stack: ExitStack, rng: Random) -> None:
    """Lowers most of them, unless the compiler has inlined some. A value that exists already may not fit them."""
    if IS_COMPILED:
        return
    for function, values in DEFAULTS.items():
        stack.callback(setattr, function, "__defaults__", function.__defaults__)
        function.__defaults__ = (rng.choice(values),)
    for name, values in SIZES.items():
        if rng.random() < SHARE:
            set_limit(stack, name, rng.choice(values))
    if rng.random() < SHARE:
        set_limit(stack, "packed_index.INDEXED_FROM", count := rng.choice((4, 13)))
        set_limit(stack, "packed_index.PAIRS_INDEXED_FROM", count + rng.choice((0, 3)))
    if rng.random() < SHARE:
        set_limit(stack, "frozen_buffers.BLOCK_BYTES", block_bytes := rng.choice((2, 8, 64)))
        set_limit(stack, "frozen_buffers.PIECE_BYTES", rng.choice((1, 4)) * block_bytes)
