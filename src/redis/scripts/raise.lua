-- Raises the fencing counter of a plain lock that has just been extended to at least the holder's fencing token.
--
-- KEYS[1]  the lock's key
-- KEYS[2]  the counter
-- ARGV[1]  the token
-- ARGV[2]  the fencing token
-- ARGV[3]  the counter's lifetime in ms
-- ARGV[4]  the limit above which no counter is credible; 2^53 if the client does not know the clocks yet
--
-- Returns 1, or 0 if the lock's key does not have the token.

local call, counter = redis.call, KEYS[2]
if call('GET', KEYS[1]) ~= ARGV[1] then
  return 0
end
local left, count = call('PTTL', counter), call('GET', counter)
count = count and string.match(count, '^%d+$') and tonumber(count) or 0
local limit = tonumber(ARGV[4])
if limit >= 2^53 then
  limit = (call('TIME')[1] + 86400) * 1000000 -- a day after the server's own time
end

-- A counter that is high enough is not set: a server whose memory is full refuses SET, but not PEXPIRE.
if count < tonumber(ARGV[2]) then
  call('SET', counter, ARGV[2], 'PX', ARGV[3])
elseif count <= limit and left >= 0 and left < ARGV[3] - 3600000 then
  -- The lifetime is extended once it is an hour too short. A counter that no client will believe is left to expire.
  call('PEXPIRE', counter, ARGV[3])
end
return 1
