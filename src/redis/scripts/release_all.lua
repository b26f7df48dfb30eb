-- Releases those keys of an exclusive lock that are the caller's.
--
-- KEYS     the lock's keys
-- ARGV[1]  the token and its mark, with which the values of the caller's keys begin
-- ARGV[2]  optional: the rest of the minimum hold time in ms, if the caller knows it
--
-- Returns 1 if all keys were the caller's, and otherwise 0.

local r, t, n, e = redis.call, ARGV[1], 0
for _, k in ipairs(KEYS) do
  local v, rest = redis.pcall('GET', k), tonumber(ARGV[2] or 0)
  if type(v) == 'table' then
    -- A key of another type belongs to another program by now. Other errors are returned at the end, so that the
    -- remaining keys are still released.
    e = not string.find(v.err, 'WRONGTYPE') and v or e
  elseif v and string.sub(v, 1, #t) == t then
    n = n + 1

    -- The value says when the minimum hold time ends. Even if the node's clock has been set back since, the rest is no
    -- longer than the whole.
    local till, min = string.match(v, '^(%d+)/(%d+)', #t + 1)
    if till and not ARGV[2] then
      local now = r('TIME')
      rest = math.min(till - now[1] * 1000 - math.floor(now[2] / 1000), min)
    end
    -- A release never makes a key last longer.
    local left = rest > 0 and r('PTTL', k) or -1
    if left >= 0 then
      rest = math.min(rest, left)
    end

    if rest > 0 then
      -- The key stays with a value that is nobody's token, so neither a late extension nor a repeated release can
      -- prolong it. PEXPIRE comes first because a server whose memory is full refuses a script that begins with SET.
      r('PEXPIRE', k, rest)
      r('SET', k, 'redlock-resting', 'PX', rest)
    else
      r('DEL', k)
    end
  end
end
return e or n == #KEYS and 1 or 0
