"""The forms of commands and the libraries of scripts that have changed since Redis 7.2, against Redis 8.8."""

# ruff: noqa: F811 - the fixtures are imported

import pytest

from tests.compat.newer_servers import drawn, redis_8  # noqa: F401

OPTION_ORDERS = """
HSET h a 1 b 2 NX 3 FIELDS 4
HPEXPIRETIME h FIELDS 4 a b NX FIELDS
HGETALL h
HPEXPIREAT h|h|h|no|s <ms> NX|XX|GT|LT|||| FIELDS,1,<f>|FIELDS,2,<f>,<f> NX|XX|GT|LT||
HEXPIREAT h <s> NX|FIELDS|x| FIELDS,1,<f>|FIELDS,3,<f>|FIELDS,0,<f>|NX,NX,NX|XX,FIELDS,1 FIELDS,1,a|FIELDS|x|
HGETEX h|h|h|no|s PERSIST|PXAT,<ms>||| FIELDS,1,<f>|FIELDS,2,<f>,<f> PERSIST|EXAT,<s>||
HGETEX h KEEPTTL|FNX|EX,x|| FIELDS,1,<f>|FIELDS,2,a|FIELDS,x,a|EXAT,<s>,PERSIST FIELDS|FIELDS,1,a|EX|x|
HSETEX h|h|h|no|s FNX|FXX||| KEEPTTL|PXAT,<ms>|| FIELDS,1,<f>,5|FIELDS,2,a,6,<f>,7 EXAT,<s>|KEEPTTL|| FNX|FXX||
HSETEX h PERSIST||| FIELDS,1,<f>,1|FIELDS,2,a,1|FIELDS,0,a,1|FNX,FXX,FNX,FXX|PXAT,1,FNX FIELDS|FIELDS,1,a,1|PX|x
HTTL|HPERSIST|HGETDEL no FIELDS,1,a|FIELDS,2,a|FIELDS,1,a,NX|NX,FIELDS,1,a|FIELDS,0,a
"""


def test_options_of_hash_commands_in_any_order(redis_8):
    blanks = {"<f>": ["a", "b", "NX", "FIELDS", "c"], "<s>": [5 * 10**9, 6 * 10**9], "<ms>": [5 * 10**12, 1]}
    for requests in drawn(OPTION_ORDERS, blanks, 60):
        redis_8.check(["SET s x", *requests], protocols=[2])


RANGES = """
BITCOUNT no|s|l 0,-1|0,x|x,0|0,1,BIT|0,1,x|x,1,x|0,1,BIT,x|
BITPOS no|s|l 0|1|2 0|x|0,-1|0,x|0,1,BIT|0,x,x|x,1,x|0,1,BIT,x|
"""


def test_a_range_of_bits_is_checked_before_the_key(redis_8):
    for requests in drawn(RANGES, {}, 10):
        redis_8.check(["SET s text", "RPUSH l a", *requests], protocols=[2])


def test_a_group_has_not_read_more_entries_than_were_added(redis_8):
    groups = ["XGROUP CREATE x g 0 MKSTREAM ENTRIESREAD 9", "XADD x 1 a 1", "XGROUP CREATE x h $ ENTRIESREAD 9"]
    later = ["XADD x 2 a 1", "XINFO GROUPS x", "XGROUP SETID x g 1 ENTRIESREAD 9", "XINFO GROUPS x"]
    redis_8.check([*groups, *later, "XREAD COUNT 1 STREAMS x"])


NAMES = """
local names = {}
for name, value in pairs(_G) do
  names[#names + 1] = name .. ' ' .. type(value)
  if type(value) == 'table' and name ~= '_G' then
    for inner, member in pairs(value) do names[#names + 1] = name .. '.' .. inner .. ' ' .. type(member) end
  end
end
table.sort(names)
return names
"""


def test_scripts_and_functions_have_the_same_globals_and_libraries(redis_8):
    library = f"#!lua name=names\nredis.register_function('names', function() {NAMES} end)"
    redis_8.check([["EVAL", NAMES, 0], ["FUNCTION", "LOAD", library], "FCALL names 0"], protocols=[2])


MARKED = "local json = cjson.new() json.decode_array_with_array_mt(true) "


@pytest.mark.parametrize(
    "script",
    [
        "local began = os.clock() while os.clock() - began < 0.01 do end return type(began)",
        "return redis.acl_check_cmd('get')",
        "os.clock = nil",
        "return os.execute('true')",
        "return {cjson.decode_array_with_array_mt(), cjson.encode(cjson.decode('[[]]'))}",
        "return cjson.decode_array_with_array_mt('sometimes')",
        MARKED + "return {json.decode_array_with_array_mt(), json.encode(json.decode('[[], {}, {\"a\": []}, [1]]'))}",
        MARKED + "local items = json.decode('[1]') items[1] = nil items.name = 1 return cjson.encode(items)",
        MARKED + "return {getmetatable(json.decode('[]')).__is_cjson_array, getmetatable(json.decode('{}')) == nil}",
        MARKED + "getmetatable(json.decode('[]')).__is_cjson_array = false",
        MARKED + "return cjson.encode(setmetatable(json.decode('[]'), nil))",
        MARKED + "return cmsgpack.pack(json.decode('[1, []]'))",
        "return cjson.encode(setmetatable({}, {__is_cjson_array = true}))",
        "return cjson.encode(setmetatable({a = 1}, {__is_cjson_array = false}))",
    ],
)
def test_newer_library_functions(redis_8, script):
    redis_8.check([["EVAL", script, 0]], protocols=[2])
