-- Takes the next fencing number for a lock with one or more names that has just been set, as count.lua does for a
-- plain lock. All counters get the same number, which is greater than each of them was, and the same lifetime.
--
-- KEYS     the lock's keys, followed by their counters in the same order
-- ARGV[1]  the token and its mark, with which the values of the caller's keys begin
-- ARGV[2]  the number that the client proposes
-- ARGV[3]  the counters' lifetime in ms
-- ARGV[4]  the limit above which no counter or time is credible; 2^53 if the client does not know the clocks yet
--
-- Returns the string "<counter> <server time in microseconds>", or nil if one of the lock's keys is not the caller's.

local call, own, names, count, life = redis.call, ARGV[1], #KEYS / 2, tonumber(ARGV[2]), tonumber(ARGV[3])
for i = 1, names do
  if string.sub(call('GET', KEYS[i]) or '', 1, #own) ~= own then
    return false
  end
end
local now = call('TIME')
now = now[1] * 1000000 + now[2]
local limit = tonumber(ARGV[4])
if limit >= 2^53 then
  limit = now + 86400000000 -- a day after the server's own time
end

for i = names + 1, 2 * names do
  local counter = KEYS[i]
  local old = tonumber(string.match(call('GET', counter) or '', '^%d+$') or '')
  -- If one counter is not credible, the new number is not either, and expires when that counter would have.
  local left = old and old > limit and call('PTTL', counter) or -1
  if left >= 0 then
    life = math.min(life, math.max(left, 1))
  end
  count = math.max(count, old and old + 1 or now, now <= limit and now or 0)
end

count = string.format('%.0f', count)
for i = names + 1, 2 * names do
  call('SET', KEYS[i], count, 'PX', string.format('%.0f', life))
end
return count .. ' ' .. string.format('%.0f', now)
