-- Commits a transaction of the Python library: writes only if all that it read is unchanged. Returns 1, or 0 if not.
--
-- KEYS: the keys that were read, those to delete, those to put.
-- ARGV: the numbers of reads, scans, range deletes and deletes; the state of each read key; start, end, row count and
-- rows of each scan; start and end of each range delete; the value and TTL of each put. An empty end is open.
-- A TTL is in milliseconds; 0: none.
local reads, scans, clears, deletes = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3]), tonumber(ARGV[4])
local at, is_unchanged, doomed = 4, true, {}

local function take()
    at = at + 1
    return ARGV[at]
end

for i = 1, reads do
    local value, state = redis.pcall('GET', KEYS[i]), '-'
    if type(value) == 'string' then
        state = '=' .. value
    elseif value then
        if not value.err:find('^WRONGTYPE') then return value end
        state = '!'
    end
    if state ~= take() then return 0 end
end

-- All ranges are read even after a mismatch: the server learns from one run which ranges it has to fetch.
for _ = 1, scans do
    local start, stop, count = take(), take(), take()
    local words = redis.call('MAKO', 'RANGE', start, stop, 'LITERAL', 'WITHVALUES', 'LIMIT', count + 1)
    for i = 1, #words do
        words[i] = words[i] and #words[i] .. ':' .. words[i] or '!'
    end
    is_unchanged = table.concat(words) == take() and is_unchanged
end
for _ = 1, clears do
    local start, stop = take(), take()
    for _, key in ipairs(redis.call('MAKO', 'RANGE', start, stop, 'LITERAL')) do
        doomed[#doomed + 1] = key
    end
end
if not is_unchanged then return 0 end

for i = reads + 1, reads + deletes do
    doomed[#doomed + 1] = KEYS[i]
end
local first_put = reads + deletes + 1

-- A script's writes are not rolled back after an error, so none may be refused once the first is done.
local function check(...)
    if not redis.acl_check_cmd(...) then
        error({err = 'NOPERM this user has no permissions to run ' .. (...) .. ' on a key of this transaction'})
    end
end
for _, key in ipairs(doomed) do check('DEL', key) end
for i = first_put, #KEYS do check('SET', KEYS[i], '') end

-- Puts go first, so that `maxmemory` refuses the whole transaction.
local is_put = {}
for i = first_put, #KEYS do
    local value, ttl = take(), take()
    if ttl == '0' then redis.call('SET', KEYS[i], value) else redis.call('SET', KEYS[i], value, 'PX', ttl) end
    is_put[KEYS[i]] = true
end
for _, key in ipairs(doomed) do
    if not is_put[key] then redis.call('DEL', key) end
end
return 1
