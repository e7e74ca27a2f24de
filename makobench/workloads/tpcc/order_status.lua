-- Order-Status (clause 2.6.2).
-- KEYS: customer or last name. ARGV: key prefix, district, customer number.
local prefix, district, number = unpack(ARGV)
local row = redis.call('HMGET', (find_customer(1, prefix, district, number)), 'last_order', 'name', 'balance')
local order = district .. ':' .. row[1]
return {row, redis.call('HMGET', prefix .. 'order:' .. order, 'date', 'carrier'),
  redis.call('HVALS', prefix .. 'lines:' .. order)}
