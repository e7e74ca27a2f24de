-- The parts of Lua's own libraries that differ here: table.insert knows read-only tables, string.rep knows the limit of
-- memory, unpack counts without an overflow, and math.random gives the same numbers as redis-server's, which are drand48's.

local core = ...

local error, floor, pairs, select = error, math.floor, pairs, select
local argument_error, fail, check_int, check_string = core.argument_error, core.fail, core.check_int, core.check_string

local table_library = {}
for name, value in pairs(table) do
  table_library[name] = value
end
table_library.insert = core.insert
core.table_library = table_library

local rep = string.rep
local REPEATED_BYTES_MAX = core.script_kb_max * 1024

-- Lua's own appends piece by piece until memory ends, for seconds in which nothing can stop it.
function string.rep(...)
  local text, times = ...
  local count = select("#", ...)
  text, times = check_string(text, 1, count), check_int(times, 2, count)
  if #text * times > REPEATED_BYTES_MAX then
    error("not enough memory", 0)
  end
  return text == "" and "" or rep(text, times)
end

local unpack, type = unpack, type
local REPETITIONS_MAX = 10000

local find, match, gmatch, gsub = string.find, string.match, string.gmatch, string.gsub
-- The libraries' own patterns are short, so they need none of the checks below.
core.find, core.match, core.gsub = find, match, gsub

-- C's matcher takes a piece of the stack for each repetition in a pattern: with some 50,000 the process would end.
local function check_pattern(...)
  local text, pattern = ...
  if type(text) ~= "string" or type(pattern) ~= "string" then
    local count = select("#", ...)
    check_string(text, 1, count)
    pattern = check_string(pattern, 2, count)
  end
  if #pattern > REPETITIONS_MAX and select(2, gsub(pattern, "[*+?%-]", "")) > REPETITIONS_MAX then
    fail("pattern too complex")
  end
end

function string.find(...)
  local text, pattern, _, is_plain = ...
  if not (is_plain and type(text) == "string" and type(pattern) == "string") then
    check_pattern(...)
  end
  return find(...)
end

function string.match(...)
  local text, pattern = ...
  if type(text) ~= "string" or type(pattern) ~= "string" or #pattern > REPETITIONS_MAX then
    check_pattern(...)
  end
  return match(...)
end

function string.gmatch(...)
  check_pattern(...)
  return gmatch(...)
end

function string.gsub(...)
  check_pattern(...)
  return gsub(...)
end

string.gfind = string.gmatch

local STACK_MAX = 8000
-- Positions that need no check.
local IS_SMALL = {}
for position = 1, 128 do
  IS_SMALL[position] = true
end

-- Lua's own computes how many there are in 32 bits: of a range longer than that it writes beyond its stack.
function core.builtins.unpack(...)
  local list, first, last = ...
  if type(list) == "table" and IS_SMALL[first == nil and 1 or first] and IS_SMALL[last == nil and #list or last] then
    return unpack(list, first, last)
  end
  local count = select("#", ...)
  if type(list) ~= "table" then
    core.type_error(1, "table", list, count)
  end
  first = first == nil and 1 or check_int(first, 2, count)
  last = last == nil and #list or check_int(last, 3, count)
  if last - first + 1 + count > STACK_MAX then
    fail("too many results to unpack")
  end
  return unpack(...)
end

-- The state x is 48 bits, kept as two halves of 24, since a double holds products up to 53 bits exactly:
-- x' = (0x5DEECE66D x + 11) mod 2^48.
local HALF = 16777216
local HIGH_FACTOR, LOW_FACTOR = 0x5DE, 0xECE66D
local high, low = 0x1234AB, 0xCD330E

local has_state = false -- Whether the present run has asked for its seed, or has set one.

local function keep_state()
  has_state = true
  core.note_change()
end

function core.reset_random()
  has_state = false
end

local function next_31_bits()
  if not has_state then
    keep_state()
    local state = core.host.random_state()
    if state then
      high, low = floor(state / HALF), state % HALF
    end
  end
  local product = low * LOW_FACTOR + 11
  local carry = floor(product / HALF)
  high = (high * LOW_FACTOR + low * HIGH_FACTOR + carry) % HALF
  low = product - carry * HALF
  return floor((high * HALF + low) / 131072)
end

local INT_MAX = 2147483647

local math_library = {}
for name, value in pairs(math) do
  math_library[name] = value
end
core.math_library = math_library

function math_library.random(...)
  local count = select("#", ...)
  local fraction = next_31_bits() % INT_MAX / INT_MAX
  if count == 0 then
    return fraction
  elseif count > 2 then
    fail("wrong number of arguments")
  end
  local lower, upper = 1, check_int((...), 1, count)
  if count == 2 then
    lower, upper = upper, check_int((select(2, ...)), 2, count)
  end
  if lower > upper then
    argument_error(count, "interval is empty")
  end
  return floor(fraction * (upper - lower + 1)) + lower
end

function math_library.randomseed(...)
  local seed = check_int((...), 1, select("#", ...)) % 4294967296
  keep_state()
  high = floor(seed / 256)
  low = seed % 256 * 65536 + 0x330E
end
