-- Delivery (clause 2.7.4): the oldest new order of each district, in one transaction.
-- KEYS: the new orders of each district. ARGV: key prefix, carrier, date.
local prefix, carrier, date = unpack(ARGV)
local delivered = {}
for district = 1, #KEYS do
  local order = redis.call('ZPOPMIN', KEYS[district])[1]
  if order then
    local order_key = prefix .. 'order:' .. district .. ':' .. order
    local lines_key = prefix .. 'lines:' .. district .. ':' .. order
    local lines, total = redis.call('HGETALL', lines_key), 0
    for at = 2, #lines, 2 do
      local start, amount, info = string.match(lines[at], '(%d+ %d+ %d+) (%d+) %d+ (%S+)')
      lines[at] = table.concat({start, amount, date, info}, ' ')
      total = total + amount
    end
    redis.call('HSET', lines_key, unpack(lines))
    redis.call('HSET', order_key, 'carrier', carrier)
    local customer_key = prefix .. 'customer:' .. district .. ':' .. redis.call('HGET', order_key, 'customer')
    redis.call('HINCRBY', customer_key, 'balance', total)
    redis.call('HINCRBY', customer_key, 'deliveries', 1)
  end
  delivered[district] = order or 0
end
return delivered
