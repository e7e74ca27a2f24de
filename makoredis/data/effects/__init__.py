"""Effects: the deterministic changes that the log carries, and the only way to change a keyspace.

Applying an effect returns its inverse, an `Undo`. A transaction's effects are what is replicated and stored; its
inverses, run in reverse order, are how a leader takes back what was not chosen. Most inverses are effects themselves;
those that would have to carry a whole value keep a reference to it instead (`makoredis.data.effects.base`).

Rules:
* An effect is a delta: pushing to a list of a million elements carries one element.
* Nothing in it depends on time or chance. Deadlines are absolute, SPOP says what it removed.
* It changes one key (except the few on whole databases), and applying it needs nothing but the keyspace. Only
  `MoveValue` reads another key.
* A collection that becomes empty is removed with its deadline (a stream stays); one that is pushed to and missing is
  created.
* The tag and the field order are a file format: a new effect takes a new tag, a new field goes last with a default.

Tags: 1–9 any key, 10–19 strings, 20–29 lists, 30–39 hashes, 40–49 sets, 50–59 sorted sets, 60–69 streams,
70–79 whole databases, libraries and the catalog, 80–89 slot migration, 90–94 JSON documents, 95–109 probabilistic
structures, 110–114 time series, 115–119 vector sets, 120–124 suggestions, 125–129 arrays,
130–139 streams again.
"""

from typing import Union

from makoredis.base.record import wire_decoder
from makoredis.data.effects import bodies
from makoredis.data.effects.arrays import ArrayPut, ArrayRemove, ArrayRepack
from makoredis.data.effects.base import Undo
from makoredis.data.effects.databases import (
    DeleteDefinition,
    DeleteLibrary,
    ExchangeDatabases,
    FlushDatabase,
    PutDefinition,
    PutLibrary,
    SwapDatabases,
)
from makoredis.data.effects.documents import JsonAppend, JsonMerge, JsonRemove, JsonSet, JsonSplice
from makoredis.data.effects.filters import (
    BloomAdd,
    BloomCreate,
    CuckooAdd,
    CuckooCompact,
    CuckooCreate,
    CuckooRemove,
    FilterWrite,
)
from makoredis.data.effects.hashes import HashDelete, HashExpire, HashSet
from makoredis.data.effects.keys import Delete, MoveValue, PutValue, SetDeadline
from makoredis.data.effects.lists import ListInsert, ListPop, ListPush, ListRemove, ListSet
from makoredis.data.effects.published import Ordinal, Published
from makoredis.data.effects.sets import SetAdd, SetRemove
from makoredis.data.effects.sketches import CountMinAdd, CountMinCreate, TDigestAdd, TopKCreate, TopKPut
from makoredis.data.effects.slots import AssignSlots, PutSlotTable
from makoredis.data.effects.sorted_sets import SortedSetPut, SortedSetRemove, SortedSetRemoveRange
from makoredis.data.effects.staging import StageElements, StageGroups, StageValue
from makoredis.data.effects.stream_producers import StreamConfigure, StreamCountDuplicate, StreamForget, StreamRemember
from makoredis.data.effects.streams import (
    StreamAdd,
    StreamDelete,
    StreamDeleteConsumer,
    StreamDeleteGroup,
    StreamDeletePending,
    StreamPutConsumer,
    StreamPutGroup,
    StreamPutInfo,
    StreamPutPending,
    StreamRelease,
    StreamTrim,
)
from makoredis.data.effects.strings import SetRange, SetString, SpliceString
from makoredis.data.effects.suggestions import SuggestionPut, SuggestionRemove
from makoredis.data.effects.time_series import (
    TimeSeriesAdvance,
    TimeSeriesPut,
    TimeSeriesRemove,
    TimeSeriesSet,
    TimeSeriesTie,
)
from makoredis.data.effects.vector_sets import VectorSetDescribe, VectorSetPut, VectorSetRemove

Effect = Union[  # noqa: UP007 - msgspec reads the union at run time
    SetString,
    SetRange,
    SpliceString,
    Delete,
    SetDeadline,
    PutValue,
    MoveValue,
    ListPush,
    ListPop,
    ListSet,
    ListInsert,
    ListRemove,
    HashSet,
    HashDelete,
    HashExpire,
    SetAdd,
    SetRemove,
    SortedSetPut,
    SortedSetRemove,
    SortedSetRemoveRange,
    StreamAdd,
    StreamDelete,
    StreamDeleteConsumer,
    StreamDeleteGroup,
    StreamDeletePending,
    StreamPutConsumer,
    StreamPutGroup,
    StreamPutInfo,
    StreamPutPending,
    StreamTrim,
    FlushDatabase,
    SwapDatabases,
    ExchangeDatabases,
    PutLibrary,
    DeleteLibrary,
    PutDefinition,
    DeleteDefinition,
    PutSlotTable,
    AssignSlots,
    StageValue,
    StageElements,
    StageGroups,
    VectorSetPut,
    VectorSetRemove,
    VectorSetDescribe,
    BloomCreate,
    BloomAdd,
    FilterWrite,
    CuckooCreate,
    CuckooAdd,
    CuckooRemove,
    CuckooCompact,
    CountMinCreate,
    CountMinAdd,
    TimeSeriesSet,
    TimeSeriesPut,
    TimeSeriesRemove,
    TimeSeriesTie,
    TimeSeriesAdvance,
    JsonSet,
    JsonRemove,
    JsonSplice,
    JsonAppend,
    JsonMerge,
    TopKCreate,
    TopKPut,
    TDigestAdd,
    SuggestionPut,
    SuggestionRemove,
    Published,
    Ordinal,
    ArrayPut,
    ArrayRemove,
    ArrayRepack,
    StreamConfigure,
    StreamRemember,
    StreamForget,
    StreamCountDuplicate,
    StreamRelease,
]

decode_effects = wire_decoder(list[Effect])

REPLACES_VALUE: frozenset[type] = frozenset({Delete, PutValue, MoveValue, SetString})
"""Effects after which nothing is left of a key's earlier value."""

WAKES_NOBODY: frozenset[type] = frozenset(
    {
        Published,
        Ordinal,
        StreamTrim,
        StreamDelete,
        StreamPutInfo,
        StreamPutGroup,
        StreamPutConsumer,
        StreamDeleteConsumer,
        StreamPutPending,
        StreamDeletePending,
        StreamConfigure,
        StreamRemember,
        StreamForget,
        StreamCountDuplicate,
    }
)
"""Effects after which no request that waits for the key has more to get. XREADGROUP notes when each consumer asked, so
that waiting consumers would go on waking each other."""

__all__ = [
    "REPLACES_VALUE",
    "WAKES_NOBODY",
    "ArrayPut",
    "ArrayRemove",
    "ArrayRepack",
    "AssignSlots",
    "BloomAdd",
    "BloomCreate",
    "CountMinAdd",
    "CountMinCreate",
    "CuckooAdd",
    "CuckooCompact",
    "CuckooCreate",
    "CuckooRemove",
    "Delete",
    "DeleteDefinition",
    "DeleteLibrary",
    "Effect",
    "ExchangeDatabases",
    "FilterWrite",
    "FlushDatabase",
    "HashDelete",
    "HashExpire",
    "HashSet",
    "JsonAppend",
    "JsonMerge",
    "JsonRemove",
    "JsonSet",
    "JsonSplice",
    "ListInsert",
    "ListPop",
    "ListPush",
    "ListRemove",
    "ListSet",
    "MoveValue",
    "Ordinal",
    "Published",
    "PutDefinition",
    "PutLibrary",
    "PutSlotTable",
    "PutValue",
    "SetAdd",
    "SetDeadline",
    "SetRange",
    "SetRemove",
    "SetString",
    "SortedSetPut",
    "SortedSetRemove",
    "SortedSetRemoveRange",
    "SpliceString",
    "StageElements",
    "StageGroups",
    "StageValue",
    "StreamAdd",
    "StreamConfigure",
    "StreamCountDuplicate",
    "StreamDelete",
    "StreamDeleteConsumer",
    "StreamDeleteGroup",
    "StreamDeletePending",
    "StreamForget",
    "StreamPutConsumer",
    "StreamPutGroup",
    "StreamPutInfo",
    "StreamPutPending",
    "StreamRelease",
    "StreamRemember",
    "StreamTrim",
    "SuggestionPut",
    "SuggestionRemove",
    "SwapDatabases",
    "TDigestAdd",
    "TimeSeriesAdvance",
    "TimeSeriesPut",
    "TimeSeriesRemove",
    "TimeSeriesSet",
    "TimeSeriesTie",
    "TopKCreate",
    "TopKPut",
    "Undo",
    "VectorSetDescribe",
    "VectorSetPut",
    "VectorSetRemove",
    "bodies",
    "decode_effects",
]
