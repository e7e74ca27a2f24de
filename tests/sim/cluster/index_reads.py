"""A script of `readers` that sends the commands of `searches`. The shards together have to reply as one keyspace."""

from typing import Any

from makoredis.data.config import DataConfig
from tests.sim.cluster.walks import Script
from tests.sim.cluster.world import Words
from tests.swarm.contents import short
from tests.swarm.searches import CHANGES, Searches
from tests.swarm.twins import Copy

REQUESTS = (
    "FT.SEARCH i Q SORTBY n ASC|DESC LIMIT 0|2 3|50 RETURN 1 n",
    "FT.SEARCH i Q SORTBY t ASC|DESC LIMIT 0|2 3|50 RETURN 1 t",
    "FT.SEARCH i KNN SORTBY d RETURN 1 d LIMIT 0 50 PARAMS 2 v V",
    "FT.AGGREGATE i Q GROUPBY 1 @n REDUCE COUNT 0 REDUCE SUM|MIN|MAX|AVG|COUNT_DISTINCT 1 @m SORTBY 1 @n MAX 50",
    "FT.AGGREGATE i Q LOAD 3 @__key @n @u FILTER exists(@n)&&@n>2|exists(@u) SORTBY 1 @__key LIMIT 0|1 2|50",
    "FT.AGGREGATE i Q LOAD 3 @__key @n @t SORTBY 4 @n|@t ASC|DESC @__key ASC MAX 3|50",
)
"""No reply of these depends on scores, which each shard computes from its own documents."""
BURSTS = 5


def ask_an_index(run: Any) -> Script:
    searches = Searches(run.rng.getrandbits(30))
    searches.bursts, searches.requests = BURSTS, REQUESTS
    searches.changes = tuple(each for each in CHANGES if not each.startswith("expire"))
    writes = list[Words]()
    for _, words, expected in searches.play(Copy(DataConfig(has_peers=True))):
        if words[0] not in (b"FT.SEARCH", b"FT.AGGREGATE"):
            writes.append(words)
            continue
        if writes:
            yield writes + [[b"SAVE"]] * run.is_cold
            writes = []
        if words[0] == b"FT.AGGREGATE" and run.rng.random() < 0.3:
            ((reply, cursor),) = yield [[*words, b"WITHCURSOR", b"COUNT", b"4"]]
            while cursor:
                ((page, cursor),) = yield [[b"FT.CURSOR", b"READ", b"i", b"%d" % cursor]]
                reply += page[1:]
            reply[0] = expected[0]
        else:
            reply = yield from run.ask(words)
        is_right = reply == expected or (b"NOCONTENT" in words and {*reply} == {*expected})
        if words[0] == b"FT.SEARCH" and b"SORTBY" in words and run.shards > 1:  # the shards' order breaks ties
            is_right = reply[::2] == expected[::2]
        assert is_right, f"the shards find something else: {words}: {short(reply)}, not {short(expected)}"
