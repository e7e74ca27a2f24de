"""The uses that `features` measures: what applications, monitors and operators send.

A template is one or more commands with semicolons between them. These placeholders are replaced:

    [N ...]      the words behind the number, N times; {i} counts the repetitions
    {k}          the number of the key that is being filled, or of the client
    {u}          a number that was not used before
    {below:N}    a random number below N
    {fraction}   a random number between 0 and 1, with all its digits
    {text:N}     N bytes of words
    {noise:N}    N random bytes
    {NAME}       the entry of `CONSTANTS`
"""

from dataclasses import dataclass

Data = tuple[tuple[int, str], ...]
"""Templates that fill a server, each with the number of times that it is sent."""


@dataclass(frozen=True)
class Use:
    """One row. An operation is one client's request, which is a pipeline if it has several commands."""

    title: str
    request: str
    clients: int = 40
    greeting: str = ""
    """Each connection begins with these commands."""
    is_tls: bool = False
    reconnects: bool = False
    """Each operation has a new connection."""
    others: tuple[int, str] = (0, "")
    """This many further connections send this command, and then only receive."""
    has_own_reply: bool = False
    """The reply describes the server, so it is not compared with redis-server's."""
    http: str = ""
    """makoredis gets this method and path, and redis-server the request as a stand-in."""
    tool: str = ""
    """makoredis's tool runs this verb, and redis-server gets the request as a stand-in."""


USER = "ACL SETUSER shop on >word ~cart:* ~page:* %R~flag:* ~user:* &news:* +@all -@admin"
_LOGIN = "AUTH shop word"
_LINE = '{"sku":"A-%d","name":"a line of an order","count":%d,"price":%d.25,"gift":false}'
_LINES = ",".join(_LINE % (number, number % 3, 7 * number) for number in range(6))
CONSTANTS = {
    "ORDER": '{"id":70211,"state":"open","changes":0,"buyer":{"name":"A. Buyer","zip":"10115"},"lines":[%s]}' % _LINES,  # noqa: UP031
    "LIMIT": "local used = redis.call('INCRBY', KEYS[1], ARGV[1]) "
    "if used == tonumber(ARGV[1]) then redis.call('PEXPIRE', KEYS[1], 60000) end "
    "return {used <= 100 and 1 or 0, redis.call('PTTL', KEYS[1])}",
    "EDIT": "local order = cjson.decode(ARGV[1]) order.changes = order.changes + 1 "
    "return redis.call('SET', KEYS[1], cjson.encode(order))",
    "FILTER": "@shelf:{s3} @cents:[200 9000]",
    "PRICES": "$.lines[*].price",
}

_PAGE = "page:{below:15000}"
_STRINGS = (
    Use("GET", f"GET {_PAGE}"),
    Use("GET, 16 in a pipeline", f"[16 GET {_PAGE};]"),
    Use("GET over TLS", f"GET {_PAGE}", is_tls=True),
    Use("GET, 24 in a pipeline, user with key patterns", f"[24 GET {_PAGE};]", greeting=_LOGIN),
    Use("MGET of 60", f"MGET [60 {_PAGE}]"),
    Use("KEYS by prefix, 15,000 keys", "KEYS page:7{below:100}*", clients=2),
    Use("KEYS by suffix, 15,000 keys", "KEYS *:?{below:10}42", clients=2),
    Use("SCAN of 500 with MATCH", "SCAN 0 MATCH page:*5 COUNT 500", clients=4, has_own_reply=True),
    Use("connection with a login", f"GET {_PAGE}", 16, f"{_LOGIN}; SELECT 0", reconnects=True),
    Use("TLS connection with a login", f"GET {_PAGE}", 16, f"{_LOGIN}; SELECT 0", is_tls=True, reconnects=True),
    Use("INFO", "INFO", clients=1),
    Use("INFO memory", "INFO memory", clients=1),
    Use("COMMAND", "COMMAND", clients=1, has_own_reply=True),
    Use("CLIENT LIST, 300 clients", "CLIENT LIST", clients=1, others=(300, "CLIENT SETNAME worker{k}")),
    Use("HTTP /metrics", "INFO ALL; CONFIG GET *", clients=1, http="GET /metrics"),
    Use("HTTP /ready", "INFO", clients=1, http="GET /ready"),
    Use("HTTP GET", f"GET {_PAGE}", clients=8, http=f"GET /kv/{_PAGE}"),
    Use("SET", f"SET {_PAGE} {{text:150}}"),
    Use("SET, 16 in a pipeline", f"[16 SET {_PAGE} {{text:150}};]"),
    Use("MULTI with INCR and EXPIRE", "MULTI; INCR hits:{k}; EXPIRE hits:{k} 600; EXEC"),
    Use("MSET and DEL of 50", "MSET [50 cart:{k}:{i} {text:120}]; DEL [50 cart:{k}:{i}]"),
)
_LARGE = (
    Use("GET of 1 MB", "GET film:{below:6}", clients=3),
    Use("SET of 16 KB", "SET image:{below:500} {noise:16000} EX 900", clients=20),
    Use("SET of 1 MB", "SET film:{below:6} {noise:1000000}", clients=3),
)
_COLLECTIONS_DATA = (
    (1000, "HSET user:{k} [12 trait{i} {text:20}]"),
    (10, "RPUSH inbox:{k} [600 {text:90}]"),
    (50, "SADD tags:{k} [150 tag:{below:4000}]"),
    (50, "ZADD ranks [1000 {below:500000} player:{k}:{i}]"),
    (100, "ZADD votes:{k} [120 {fraction} item:{i}]"),
    (10, "GEOADD stops [1000 8.{below:100000} 47.{below:100000} stop:{k}:{i}]"),
    (2000, "XADD clicks {u}-1 user {below:100000} path {text:60}"),
    (1, "XGROUP CREATE tasks pool $ MKSTREAM"),
)
_COLLECTIONS = (
    Use("HGETALL of 12", "HGETALL user:{below:1000}"),
    Use("HSET of 4", "HSET user:{below:1000} [4 trait{i} {text:20}]"),
    Use("LRANGE of 50", "LRANGE inbox:{below:10} 0 49"),
    Use("LPUSH and RPOP", "LPUSH inbox:1 {text:90}; RPOP inbox:1"),
    Use("SMEMBERS of 150", "SMEMBERS tags:{below:50}"),
    Use("SINTER of 150", "SINTER tags:{below:50} tags:{below:50}"),
    Use("SADD and SPOP", "SADD pool {u}; SPOP pool"),
    Use("ZRANGE of 120 with fractional scores", "ZRANGE votes:{below:100} 0 -1 WITHSCORES"),
    Use("ZINCRBY and ZRANK, 50,000 members", "ZINCRBY ranks 3 player:7:{below:1000}; ZRANK ranks player:9:{k}"),
    Use("ZADD of 1,000, and DEL", "ZADD chart [1000 {below:5000}.{below:1000} song:{i}]; DEL chart", clients=1),
    Use("GEOSEARCH", "GEOSEARCH stops FROMLONLAT 8.{below:1000} 47.5 BYRADIUS 4 km ASC COUNT 10", clients=8),
    Use("XRANGE of 50", "XRANGE clicks - + COUNT 50", clients=20),
    Use("XADD and XREADGROUP", "XADD tasks * job {text:80}; XREADGROUP GROUP pool w{k} COUNT 1 STREAMS tasks >"),
    Use("XPENDING of 10", "XPENDING tasks pool - + 10"),
)
_COUNTING_DATA = ((5, "SET active:{k} {noise:400000}"), (5, "PFADD seen:{k} [8000 {below:1000000000}]"))
_COUNTING = (
    Use("BITCOUNT of 400 KB", "BITCOUNT active:{below:5}", clients=4),
    Use("BITOP of five times 400 KB", "BITOP AND always [5 active:{i}]", clients=1),
    Use("SETBIT", "SETBIT active:{below:5} {below:3000000} 1"),
    Use("PFCOUNT of five", "PFCOUNT [5 seen:{i}]", clients=4),
    Use("PFADD", "PFADD seen:{below:5} guest:{u}"),
)
_MESSAGES_AND_SCRIPTS = (
    Use("PUBLISH, one client", "PUBLISH news:sport {text:150}", clients=1, others=(1, "SUBSCRIBE news:sport")),
    Use("PUBLISH to 50 subscribers", "PUBLISH news:sport {text:150}", clients=8, others=(50, "SUBSCRIBE news:sport")),
    Use("script: a rate limit", "EVAL {LIMIT} 1 quota:{below:500} 1"),
    Use("script: cjson", "EVAL {EDIT} 1 order:{below:100} {ORDER}", clients=20),
)
_MODULES_DATA = (
    (100, "JSON.SET order:{k} $ {ORDER}"),
    (1, "FT.CREATE goods PREFIX 1 good: SCHEMA about TEXT shelf TAG cents NUMERIC SORTABLE"),
    (3000, "HSET good:{k} about {text:200} shelf s{below:15} cents {below:10000}"),
)
_MODULES = (
    Use("JSON.GET by path", "JSON.GET order:{below:100} {PRICES}"),
    Use("JSON.SET", "JSON.SET order:{below:100} $ {ORDER}"),
    Use("FT.SEARCH with SORTBY", "FT.SEARCH goods {FILTER} SORTBY cents", clients=8),
    Use("TS.ADD", "TS.ADD meter:{k} {u} {fraction}"),
    Use("BF.ADD", "BF.ADD known link:{u}"),
)
_TRANSFER_DATA = (
    (20_000, "SET token:{k} {text:80}"),
    (1000, "SET article:{k} {text:6000}"),
    (500, "HSET catalog:{k} [250 item{i} {text:24}]"),
    (500, "ZADD scores:{k} [200 {fraction} team:{i}]"),
    (500, "RPUSH history:{k} [100 {text:120}]"),
    (500, "SADD members:{k} [300 m:{below:100000000}]"),
)
_RELOAD = "DEBUG RELOAD NOSAVE"
_TRANSFER = (
    Use("backup of 20 MB", "SAVE", tool="backup"),
    Use("export of 20 MB", "SAVE", tool="export"),
    Use("restore of 20 MB", _RELOAD, tool="restore"),
    Use("import of 20 MB", _RELOAD, tool="import"),
)

GROUPS: tuple[tuple[Data, tuple[Use, ...]], ...] = (
    (((15_000, "SET page:{k} {text:150}"),), _STRINGS),
    (((6, "SET film:{k} {noise:1000000}"),), _LARGE),
    (_COLLECTIONS_DATA, _COLLECTIONS),
    (_COUNTING_DATA, _COUNTING),
    ((), _MESSAGES_AND_SCRIPTS),
    (_MODULES_DATA, _MODULES),
    (_TRANSFER_DATA, _TRANSFER),
)
"""The uses of a group run one after the other on its data."""
