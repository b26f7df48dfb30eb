-- Raises the fencing counters of a lock with one or more names. raise.lua does this for a plain lock, and gives the
-- reasons.
--
-- KEYS     the lock's keys, followed by their counters in the same order
-- ARGV[1]  the token and its mark, with which the values of the caller's keys begin
-- ARGV[2]  the fencing token
-- ARGV[3]  the counters' lifetime in ms
-- ARGV[4]  the limit above which no counter is credible; 2^53 if the client does not know the clocks yet
--
-- Returns 1, or 0 if one of the lock's keys is not the caller's.

local call, own, names = redis.call, ARGV[1], #KEYS / 2
for i = 1, names do
  if string.sub(call('GET', KEYS[i]) or '', 1, #own) ~= own then
    return 0
  end
end
local limit = tonumber(ARGV[4])
if limit >= 2^53 then
  limit = (call('TIME')[1] + 86400) * 1000000 -- a day after the server's own time
end

for i = names + 1, 2 * names do
  local counter = KEYS[i]
  local left, count = call('PTTL', counter), tonumber(string.match(call('GET', counter) or '', '^%d+$') or 0)
  if count < tonumber(ARGV[2]) then
    call('SET', counter, ARGV[2], 'PX', ARGV[3])
  elseif count <= limit and left >= 0 and left < ARGV[3] - 3600000 then
    call('PEXPIRE', counter, ARGV[3])
  end
end
return 1
