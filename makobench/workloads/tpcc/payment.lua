-- Payment (clause 2.5.2).
-- KEYS: warehouse, district, history, customer or last name.
-- ARGV: the customer's key prefix, warehouse, district and number; warehouse, district, amount, date.
local prefix, home_warehouse, home_district, number, warehouse, district, amount, date = unpack(ARGV)
local key, customer = find_customer(4, prefix, home_district, number)
local warehouse_row = redis.call('HMGET', KEYS[1], 'name', 'address')
local district_row = redis.call('HMGET', KEYS[2], 'name', 'address')
local row = redis.call('HMGET', key, 'balance', 'ytd', 'payments', 'credit', 'name', 'address', 'since',
  'credit_limit', 'discount')
local balance, who = row[1] - amount, table.concat({home_warehouse, home_district, customer}, ' ')
redis.call('HINCRBY', KEYS[1], 'ytd', amount)
redis.call('HINCRBY', KEYS[2], 'ytd', amount)
redis.call('HSET', key, 'balance', balance, 'ytd', row[2] + amount, 'payments', row[3] + 1)
if row[4] == 'BC' then
  local data = table.concat({who, warehouse, district, amount, redis.call('HGET', key, 'data')}, ' ')
  redis.call('HSET', key, 'data', string.sub(data, 1, 500))
end
redis.call('RPUSH', KEYS[3], table.concat({who, amount, date, warehouse_row[1] .. '/' .. district_row[1]}, ' '))
return {customer, balance, warehouse_row[2], district_row[2], unpack(row, 4)}
