-- The start of Payment and Order-Status. KEYS[at] is the customer, or, if `number` is empty, the list of a last name.
local function find_customer(at, prefix, district, number)
  if number == '' then
    local namesakes = redis.call('LRANGE', KEYS[at], 0, -1)
    number = namesakes[math.ceil(#namesakes / 2)]
  end
  return prefix .. 'customer:' .. district .. ':' .. number, number
end
