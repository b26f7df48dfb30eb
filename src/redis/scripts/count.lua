-- Takes the next number from the fencing counter of a plain lock that has just been set.
--
-- KEYS[1]  the lock's key
-- KEYS[2]  the counter
-- ARGV[1]  the token
-- ARGV[2]  the number that the client proposes
-- ARGV[3]  the counter's lifetime in ms
-- ARGV[4]  the limit above which no counter or time is credible; 2^53 if the client does not know the clocks yet
-- ARGV[5]  optional: if present, the reply always includes the time
--
-- Returns nil if the lock's key does not have the token, 1 if the counter now equals the proposal, and otherwise the
-- string "<counter> <server time in microseconds>".
--
-- The scripts for counters never write the lock's key: some servers (Redis 7.0 to 8.4) drop what a script has written
-- to two keys when they load the append-only file, if the default user may not write them. The writes depend on the
-- time and are replicated by their effects (the only kind since Redis 7, and the default since 5).

local r, k, p = redis.call, KEYS[2], tonumber(ARGV[2])
if r('GET', KEYS[1]) ~= ARGV[1] then
  return false
end
local c, l, a, t = r('GET', k), ARGV[3], 1, r('TIME')
t = t[1] * 1000000 + t[2]

if not ARGV[5] and t <= p and c and (tonumber(c) or p) < p then
  -- The usual case takes the fewest steps: the proposal is above the counter, and not behind the time.
  c = ARGV[2]
else
  local n, m = string.match(c or '', '^%d+$') and tonumber(c), tonumber(ARGV[4])
  if m >= 2^53 then
    m = t + 86400000000 -- a day after the server's own time
  end
  -- No client will believe a counter above the limit, so it keeps its remaining lifetime and expires.
  if n and n > m then
    l = r('PTTL', k)
    if l < 0 then
      l = ARGV[3]
    elseif l < 1 then
      l = 1
    end
  end
  -- The counter grows by one, but at least to the proposal and to the time: after a failover or a crash it may be out
  -- of date, and only the time is above the tokens that the server has forgotten. A time above the limit is used only
  -- if there is no counter. Lua's own format for numbers has only 14 digits.
  c = string.format('%.0f', math.max(n and n + 1 or t, t <= m and t or 0, p))
  a = c .. ' ' .. string.format('%.0f', t)
end
r('SET', k, c, 'PX', l)
return a
