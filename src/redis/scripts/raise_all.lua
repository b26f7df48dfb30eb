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

local r, t, n = redis.call, ARGV[1], #KEYS / 2
for i = 1, n do
  if string.sub(r('GET', KEYS[i]) or '', 1, #t) ~= t then
    return 0
  end
end
local m = tonumber(ARGV[4])
if m >= 2^53 then
  m = (r('TIME')[1] + 86400) * 1000000 -- a day after the server's own time
end

for i = n + 1, 2 * n do
  local k = KEYS[i]
  local life, c = r('PTTL', k), tonumber(string.match(r('GET', k) or '', '^%d+$') or 0)
  if c < tonumber(ARGV[2]) then
    r('SET', k, ARGV[2], 'PX', ARGV[3])
  elseif c <= m and life >= 0 and life < ARGV[3] - 3600000 then
    r('PEXPIRE', k, ARGV[3])
  end
end
return 1
