-- Stock-Level (clause 2.8.2): how many items of a district's last 20 orders are low in stock.
-- KEYS: district. ARGV: key prefix, district, threshold.
local prefix, district, threshold = ARGV[1], ARGV[2], tonumber(ARGV[3])
local next_order = tonumber(redis.call('HGET', KEYS[1], 'next_order'))
local seen, low = {}, 0
for order = next_order - 20, next_order - 1 do
  for _, line in ipairs(redis.call('HVALS', prefix .. 'lines:' .. district .. ':' .. order)) do
    local item = string.match(line, '%d+')
    if not seen[item] then
      seen[item] = true
      if tonumber(redis.call('HGET', prefix .. 'stock:' .. item, 'quantity')) < threshold then low = low + 1 end
    end
  end
end
return low
