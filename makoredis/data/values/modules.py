"""The modules' types that there are."""

from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.count_min_sketch import CountMinSketch
from makoredis.data.values.cuckoo_filter import CuckooFilter
from makoredis.data.values.document import Document
from makoredis.data.values.module import ModuleValue
from makoredis.data.values.suggestions import Suggestions
from makoredis.data.values.t_digest import TDigest
from makoredis.data.values.time_series import TimeSeries
from makoredis.data.values.top_k import TopK
from makoredis.data.values.vector_set import VectorSet

_TYPES: tuple[type[ModuleValue], ...] = (
    VectorSet,
    BloomFilter,
    CountMinSketch,
    TimeSeries,
    Document,
    TopK,
    CuckooFilter,
    TDigest,
    Suggestions,
)
"""Nodes name a type by its place in `NAMED_VALUES`, where arrays follow these. A new type has to go behind those."""

MODULE_TYPES: dict[bytes, type[ModuleValue]] = {each.name: each for each in _TYPES}
"""By name, in that order."""
