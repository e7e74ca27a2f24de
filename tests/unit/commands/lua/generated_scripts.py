"""Random scripts that use every function of the accelerator, within and beyond its ordinary case."""

from random import Random

NUMBERS = """0 1 2 3 -1 -7 42 999 1000 4000 4001 8000 -0 1/(-1/0) 0.5 -2.25 1e-7 1/3 1/0 -1/0 0/0 2^31 -2^31 2^53 2^63
99999999999999 -99999999999999 1e14 -1e14 1e15+1 1e17-16 1e17 1e18 -1e18 1e19 1e300""".split()  # noqa: SIM905
STRINGS = [
    "''", "'a'", "'12'", "'-3.5'", "'ab 12 cd'", "'a\\0b\\255'", "'%1'", "'%9'", "' '", "('x'):rep(2047)",
    "('y'):rep(4096)", "KEYS[1]", "KEYS[2]", "ARGV[1]", "ARGV[#ARGV]",
]  # fmt: skip
PATTERNS = [
    "'%d+'", "'(%a+) (%d+)'", "'()'", "''", "'.'", "'^a'", "'['", "'%'", "'(a'", "'a)'", "'%1'", "'%f'", "'%b'",
    "'a\\0'", "('()'):rep(32)", "('()'):rep(33)", "('a?'):rep(512)", "('a?'):rep(513)", "('a?'):rep(10001)",
]  # fmt: skip
OTHERS = ["nil", "true", "false", "cjson.null"]
TABLES = [
    "{}", "KEYS", "ARGV", "t", "t", "struct", "{1, nil, 3}", "{[2] = 'b', [1] = 'a'}", "{a = 1}", "{1, 2, a = 1}",
    "{ok = 'fine'}", "{err = 'MY error'}", "{1, err = 5}", "{double = 1.5}", "{map = {a = 1}}",
    "long(1022)", "long(1024)", "long(3999)", "long(4001)", "nested(7)", "nested(8)", "nested(9)",
    "setmetatable({1, 2}, {__index = {a = 'm'}})",
]  # fmt: skip
COMMANDS = [
    "'set', 's', @", "'GET', 's'", "'Get', 'missing'", "'incrby', 's', @", "'append', 's', @", "'type', 's'",
    "'del', KEYS[1] or 's'", "'hset', 'h', @, @", "'hset', 'h', 'a', @, 'b', @", "'hmget', 'h', 'a', @, 'b'",
    "'hgetall', 'h'", "'rpush', 'l', @, @", "'rpush', 'l', unpack(long(1022))", "'rpush', 'l', unpack(long(3000))",
    "'lrange', 'l', 0, @", "'lrange', 'none', 0, -1", "'lpop', 'l', 2", "'del', 'l', 'h'", "'zadd', 'z', @, @",
    "'zscore', 'z', 'a'", "'zrange', 'z', 0, -1, 'withscores'", "'xadd', 'x', '*', @, @", "'xrange', 'x', '-', '+'",
    "'sadd', 'e', @", "'smembers', 'e'", "'lpush', 's', 1", "'get'", "'nothing', @", "'eval', 'return 1', 0",
    "'object', 'encoding', 'h'", "'select', 1", "@", "",
]  # fmt: skip
CALLS = [
    "string.find(<text>, <pattern>)", "string.find(<text>, <pattern>, <scalar>, <scalar>)", "string.find(<any>)",
    "string.match(<text>, <pattern>)", "(<text>):match(<pattern>, <value>)", "string.match(<any>)",
    "string.gmatch(<text>, <pattern>)()", "string.gfind(<any>)()", "string.gsub(<text>, <pattern>, <value>)",
    "string.gsub(<text>, <pattern>, <text>, <scalar>)", "string.gsub(<any>)",
    "string.gsub('ab', '.', function(c) return redis.call('incr', c) > 3 and {} or c end)",
    "string.gsub('ab', '.', setmetatable({}, {__index = function(_, c) return redis.call('incr', c) > 3 and {} end}))",
    "unpack(<table>)", "unpack(<table>, <scalar>)", "unpack(<table>, <scalar>, <scalar>)", "unpack(<any>)",
    "table.concat(<table>)", "table.concat(<table>, <text>)", "table.concat({<scalar>, <scalar>}, <text>)",
    "table.concat(<any>)", "tostring(<scalar>)", "tostring(<scalar>, <value>)", "tostring()",
    "table.insert(<table>, <value>)", "table.insert(t, 1, <scalar>)", "table.insert(<value>)", "rawget(<any>)",
    "rawget(<table>, <scalar>)", "next(<table>)", "next(<table>, <scalar>)", "next(<any>)", "keys_of(<value>)",
    "select('#', pairs(<any>))", "length_with_hole(<table>)", "length_with_hole(redis.call(<command>))",
    "cjson.encode(<value>)", "cjson.decode(<text>)", "redis.setresp(3)", "<value>",
    *["redis.call(<command>)", "redis.pcall(<command>)"] * 12,
]  # fmt: skip
STATEMENTS = [
    "out[#out + 1] = {<call>}",
    "out[#out + 1] = {pcall(function() return <call> end)}",
    "out[#out + 1] = {pcall(function() return <call> end)}",
    "out[#out + 1] = {pcall(function() return <call> end)}",
    "out[#out + 1] = {xpcall(function() return <call> end, function(e) return e end)}",
    "out[#out + 1] = {coroutine.resume(coroutine.create(function() return <call> end))}",
    "out[#out + 1] = {pcall(redis.call, 'rpush', 'l', <value>)}",
    "out[#out + 1] = {pcall(string.find, <value>, <pattern>)}",
]
PROLOGUE = """local out, t = {}, {'a', 2}
local function long(n) local list = {} for i = 1, n do list[i] = i end return list end
local function nested(n) return n == 0 and 'leaf' or {nested(n - 1), n} end
local function keys_of(v) local keys = {} for k in pairs(v) do keys[#keys + 1] = k end return keys end
local function length_with_hole(v) v[#v - 1] = nil v.late = 1 return #v, keys_of(v) end
"""
ENDINGS = ["return out", "return out", "return <call>", "return <value>", "return {<value>, <value>}"]


def script(rng: Random) -> bytes:
    lines = [rng.choice(STATEMENTS) for _ in range(rng.randrange(4))] + [rng.choice(ENDINGS)]
    return (PROLOGUE + _expand(rng, "\n".join(lines))).encode()


def arguments(rng: Random) -> tuple[tuple[bytes, ...], int]:
    """Returns keys and arguments, and the number of keys."""
    count = rng.choice([0, 1, 2, 3, 3, 5, 9]) if rng.random() < 0.98 else rng.choice([4000, 4001])
    words = tuple(rng.choice([b"", b"s", b"h", b"7", rng.randbytes(rng.randrange(9))]) for _ in range(count))
    return words, rng.randint(0, count)


def _expand(rng: Random, text: str) -> str:
    scalar = [NUMBERS, NUMBERS, STRINGS, STRINGS, OTHERS]
    choices = {
        "<call>": lambda: rng.choice(CALLS),
        "<command>": lambda: rng.choice(COMMANDS).replace("@", "<scalar>"),
        "<any>": lambda: ", ".join(["<value>"] * rng.randrange(6)),
        "<value>": lambda: rng.choice(["<scalar>", "<table>"]),
        "<table>": lambda: rng.choice(TABLES if rng.random() < 0.8 else ["{<scalar>, <scalar>, {<scalar>}}"]),
        "<scalar>": lambda: rng.choice(rng.choice(scalar)),
        "<text>": lambda: rng.choice(STRINGS),
        "<pattern>": lambda: rng.choice(PATTERNS),
    }
    for placeholder, choose in choices.items():
        while placeholder in text:
            text = text.replace(placeholder, choose(), 1)
    return text
