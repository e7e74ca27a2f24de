"""`keyspace_hits` and `keyspace_misses` count lookups of keys, as in Redis."""

import shlex
from contextlib import suppress

import pytest
import redis

pytestmark = pytest.mark.redis

DATA = [
    "SET s 5", "SET s2 x", "HSET h f 1", "RPUSH l 1 2 3", "SADD e 1 2", "SADD e2 2", "ZADD z 1 a 2 b", "PFADD p a",
    "GEOADD g 1 1 a 1 2 b", "XADD x 1 f v", "XGROUP CREATE x g 0",
]  # fmt: skip
COMMANDS = """
GET s|MGET s no s2 no h|STRLEN s|GETRANGE s 0 1|GETEX s|GETDEL s|GETSET s 1|SET s 1 GET|SET s 1|SET s 1 NX|INCR s
APPEND s 1|LCS s s2|GETBIT s 0|BITCOUNT s|BITPOS s 1|BITOP AND d s no|BITFIELD_RO s GET u8 0 GET u8 8|GET h|GET s x
BITFIELD s GET u8 0|BITFIELD s SET u8 0 1|EXISTS s no s|TOUCH s no|TYPE s|TTL s|EXPIRETIME s|EXPIRE s 99|DEL s|DUMP s
COPY s d|RENAME s d|OBJECT ENCODING s|OBJECT IDLETIME s|MEMORY USAGE s|KEYS *|DBSIZE|RANDOMKEY|WATCH s
HGET h f|HGET h no|HMGET h f no|HGETALL h|HLEN h|HEXISTS h f|HRANDFIELD h|HSCAN h 0|HSET h f 2|HDEL h f
LRANGE l 0 -1|LINDEX l 9|LLEN l|LPOS l 9|LPOP l|LMOVE l d LEFT LEFT|SORT l|SORT l STORE d|SORT_RO l GET s*
SMEMBERS e|SISMEMBER e 9|SMISMEMBER e 1 9|SCARD e|SRANDMEMBER e|SUNION e no e2|SINTER e e2|SDIFF e no|SPOP e
SINTERCARD 2 e e2|SUNIONSTORE d e no|SINTERSTORE d e e2|ZSCORE z no|ZMSCORE z a no|ZRANGE z 0 -1|ZRANK z no|ZCARD z
ZCOUNT z 0 9|ZRANGESTORE d z 0 -1|ZUNION 2 z no|ZUNIONSTORE d 2 z e|ZINTERCARD 2 z z|ZDIFF 2 z no|ZPOPMIN z|ZADD z 1 c
PFCOUNT p|PFCOUNT p no|PFMERGE d p no|PFADD p b|GEOPOS g a|GEODIST g a b|GEOSEARCH g FROMMEMBER a BYRADIUS 9 km
GEOSEARCHSTORE d g FROMMEMBER a BYRADIUS 9 km|XRANGE x - +|XLEN x|XINFO STREAM x|XPENDING x g|XACK x g 1|XADD x * f v
EVAL "redis.call('SET', KEYS[3], 1) return redis.call('MGET', KEYS[1], KEYS[2])" 3 s no d|EVAL "return nil" 0
MULTI;GET s;SET d 1;MGET no h;EXEC|MULTI;GET s;DISCARD|XREAD STREAMS x no 0 0|BLPOP l 0.01
"""


def lookups(client, line, *, has_data):
    with client.pipeline(transaction=False) as pipeline:
        for words in ["FLUSHALL", *(DATA if has_data else ())]:
            pipeline.execute_command(*words.split())
        pipeline.execute()
    before = client.info("stats")
    for words in [*line.split(";"), "UNWATCH"]:
        client.connection.send_command(*shlex.split(words))
        with suppress(redis.ResponseError):
            client.connection.read_response()
    after = client.info("stats")
    return [after[name] - before[name] for name in ("keyspace_hits", "keyspace_misses")]


@pytest.mark.parametrize("has_data", [True, False])
def test_every_command_counts_its_lookups(makoredis_server, redis_server, has_data):
    with (
        redis.Redis(port=makoredis_server.port, single_connection_client=True) as ours,
        redis.Redis(unix_socket_path=str(redis_server), single_connection_client=True) as theirs,
    ):
        lines = COMMANDS.strip().replace("\n", "|").split("|")
        found = {line: [lookups(each, line, has_data=has_data) for each in (ours, theirs)] for line in lines}
    assert {line: pair for line, pair in found.items() if pair[0] != pair[1]} == {}
