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

local call, counter, proposal = redis.call, KEYS[2], tonumber(ARGV[2])
if call('GET', KEYS[1]) ~= ARGV[1] then
  return false
end
local value, life, reply, now = call('GET', counter), ARGV[3], 1, call('TIME')
now = now[1] * 1000000 + now[2]

if not ARGV[5] and now <= proposal and value and (tonumber(value) or proposal) < proposal then
  -- The usual case takes the fewest steps: the proposal is above the counter, and not behind the time.
  value = ARGV[2]
else
  local old, limit = string.match(value or '', '^%d+$') and tonumber(value), tonumber(ARGV[4])
  if limit >= 2^53 then
    limit = now + 86400000000 -- a day after the server's own time
  end
  -- No client will believe a counter above the limit, so it keeps its remaining lifetime and expires.
  if old and old > limit then
    life = call('PTTL', counter)
    life = life < 0 and ARGV[3] or string.format('%.0f', math.max(life, 1))
  end
  -- The counter grows by one, but at least to the proposal and to the time: after a failover or a crash it may be out
  -- of date, and only the time is above the tokens that the server has forgotten. A time above the limit is used only
  -- if there is no counter. Lua's own format for numbers has only 14 digits.
  value = string.format('%.0f', math.max(old and old + 1 or now, now <= limit and now or 0, proposal))
  reply = value .. ' ' .. string.format('%.0f', now)
end
call('SET', counter, value, 'PX', life)
return reply
