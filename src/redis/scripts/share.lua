-- Locks, extends or restores all names of a read lock for one reader, or none of them.
--
-- KEYS     three for each name: the lock's key; the sorted set of its readers, with their expiry times as scores; and
--          the writer flag, a key that exists while a writer waits
-- ARGV[1]  the token and its mark, with which the caller's entries in the sets begin
-- ARGV[2]  the TTL in ms
-- ARGV[3]  'lock', 'extend' or 'renew', as in grant.lua
--
-- Returns 1, or -i if the i-th name prevents the grant.
--
-- The lock's key lasts exactly as long as its last reader, so that it refuses all writers until then.

local r, t, how, n, now = redis.call, ARGV[1], ARGV[3], #KEYS, redis.call('TIME')
now = now[1] * 1000 + math.floor(now[2] / 1000)
local till = now + ARGV[2]

for i = 1, n, 3 do
  -- A reader's entry ends with the next name, as the values in grant.lua do.
  local v, me, mark =
    redis.pcall('GET', KEYS[i]), t .. '0:' .. KEYS[(i + 2) % n + 1], shared(KEYS[i + 1])
  if type(v) == 'table' and not string.find(v.err, 'WRONGTYPE') then
    return v
  end
  -- The set counts only together with the lock's key. Otherwise a reader whose key was lost could extend beside the
  -- next holder.
  local mine = v == mark and tonumber(r('ZSCORE', KEYS[i + 1], me) or 0) or 0
  if v and v ~= mark
    or how == 'extend' and mine < now
    or how == 'lock' and (mine >= now or r('EXISTS', KEYS[i + 2]) == 1)
  then
    return -(i + 2) / 3
  end
end

for i = 1, n, 3 do
  local k, s, me = KEYS[i], KEYS[i + 1], t .. '0:' .. KEYS[(i + 2) % n + 1]
  -- A server whose memory is full refuses only the first write of a script. It refuses SET but not ZREMRANGEBYSCORE,
  -- so it grants no new lock, but extends those that exist.
  if r('EXISTS', k) == 1 then
    r('ZREMRANGEBYSCORE', s, 0, now - 1)
  else
    r('SET', k, shared(s), 'PX', ARGV[2])
    r('DEL', s)
  end
  local last = tonumber(r('ZREVRANGE', s, 0, 0, 'WITHSCORES')[2] or 0)
  if till > tonumber(r('ZSCORE', s, me) or 0) then
    r('ZADD', s, till, me)
  end
  -- An expiry is always written and never shortened, for the reasons in extend.lua.
  if till > last then
    r('PEXPIREAT', s, till)
    r('PEXPIREAT', k, till)
  else
    r('PEXPIREAT', s, last)
  end
end
return 1
