-- Removes one reader from all names of a read lock.
--
-- KEYS     three for each name, as in share.lua: the lock's key, the sorted set of its readers, and the writer flag
-- ARGV[1]  the token and its mark, with which the caller's entries in the sets begin
--
-- Returns 1 if the caller was a reader of all names, and otherwise 0.

local r, t, n, c, e = redis.call, ARGV[1], #KEYS, 0
for i = 1, n, 3 do
  local k, s, me = KEYS[i], KEYS[i + 1], t .. '0:' .. KEYS[(i + 2) % n + 1]
  local v = redis.pcall('GET', k)
  -- A key of another type belongs to another program by now. Other errors are returned at the end, so that the
  -- remaining names are still released.
  if type(v) == 'table' and not string.find(v.err, 'WRONGTYPE') then
    e = v
  end

  -- The lock's key is touched only if readers hold it and the caller is one of them. Otherwise it may be a writer's.
  local longest = v == shared(s) and r('ZREVRANGE', s, 0, 0)[1]
  if longest and r('ZREM', s, me) == 1 then
    c = c + 1
    -- The key lasts exactly as long as the last of the remaining readers.
    local last = r('ZREVRANGE', s, 0, 0, 'WITHSCORES')[2]
    if not last then
      r('DEL', k)
    elseif longest == me then
      r('PEXPIREAT', s, last)
      r('PEXPIREAT', k, last)
    end
  end
end
return e or c == n / 3 and 1 or 0
