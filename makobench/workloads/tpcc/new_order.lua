-- New-Order (clause 2.4.2).
-- KEYS: warehouse, district, customer, new orders; then item and stock of each line.
-- ARGV: key prefix, warehouse, district, customer, date; then item, supplier and quantity of each line.
local prefix, warehouse, district, customer, date = unpack(ARGV, 1, 5)
local count = (#KEYS - 4) / 2
local warehouse_tax = redis.call('HGET', KEYS[1], 'tax')
local district_row = redis.call('HMGET', KEYS[2], 'tax', 'next_order')
local customer_row = redis.call('HMGET', KEYS[3], 'discount', 'name', 'credit')

-- A script cannot undo its writes, so all items are read before the first one.
local items = {}
for line = 1, count do
  items[line] = redis.call('GET', KEYS[3 + 2 * line])
  if not items[line] then return 'Item number is not valid' end
end

local order, lines, shown, total, all_local = district_row[2], {}, {}, 0, 1
for line = 1, count do
  local item, supplier, quantity = unpack(ARGV, 3 + 3 * line, 5 + 3 * line)
  local price, name, data = string.match(items[line], '(%d+) (%S+) (%S+)')
  local key = KEYS[4 + 2 * line]
  local stock = redis.call('HMGET', key, 'quantity', 'ytd', 'orders', 'remote_orders', 'info' .. district, 'data')
  local left, remote, amount = stock[1] - quantity, 0, quantity * price
  if left < 10 then left = left + 91 end
  if supplier ~= warehouse then remote, all_local = 1, 0 end
  redis.call('HSET', key, 'quantity', left, 'ytd', stock[2] + quantity, 'orders', stock[3] + 1,
    'remote_orders', stock[4] + remote)
  local is_brand = string.find(data, 'ORIGINAL', 1, true) and string.find(stock[6], 'ORIGINAL', 1, true)
  lines[2 * line - 1], lines[2 * line] = line, table.concat({item, supplier, quantity, amount, 0, stock[5]}, ' ')
  shown[line] = table.concat({name, left, is_brand and 'B' or 'G', price, amount}, ' ')
  total = total + amount
end

redis.call('HSET', KEYS[2], 'next_order', order + 1)
redis.call('HSET', KEYS[3], 'last_order', order)
redis.call('ZADD', KEYS[4], order, order)
redis.call('HSET', prefix .. 'order:' .. district .. ':' .. order,
  'customer', customer, 'date', date, 'carrier', 0, 'lines', count, 'all_local', all_local)
redis.call('HSET', prefix .. 'lines:' .. district .. ':' .. order, unpack(lines))
total = total * (1 - customer_row[1] / 10000) * (1 + (warehouse_tax + district_row[1]) / 10000)
return {order, customer_row[2], customer_row[3], math.floor(total), shown}
