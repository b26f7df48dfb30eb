-- Locks, extends or restores all names of an exclusive lock together, or none of them.
--
-- KEYS     the lock's keys
-- ARGV[1]  the token and its mark, with which the values of the caller's keys begin
-- ARGV[2]  the TTL in ms
-- ARGV[3]  'lock': no key may exist, not even one of the caller's, because callers may use a token twice
--          'extend': all keys must be the caller's
--          'renew': the keys that exist must be the caller's, and the others are set again
-- ARGV[4]  optional: the minimum hold time in ms, for which a key that is set now stays taken even if it is released
--
-- Returns 1, or -i if the i-th key prevents the grant.

local call, own, ttl, how, min_hold = redis.call, ARGV[1], ARGV[2], ARGV[3], 0
for i, key in ipairs(KEYS) do
  local value = redis.pcall('GET', key)
  -- A key of another type belongs to another program, and counts as taken. Other errors are passed on.
  if type(value) == 'table' then
    return string.find(value.err, 'WRONGTYPE') and -i or value
  end
  if value and (how == 'lock' or string.sub(value, 1, #own) ~= own) or not value and how == 'extend' then
    return -i
  end
end

-- The value records the minimum hold time as "<end by the node's clock>/<length>", for a release by a client that
-- knows only the token.
if ARGV[4] then
  local now = call('TIME')
  min_hold = now[1] * 1000 + math.floor(now[2] / 1000) + ARGV[4] .. '/' .. ARGV[4]
end

-- Only missing keys are set: a server whose memory is full refuses SET, even with NX for a key that exists, but not
-- PEXPIRE. It refuses only the first write of a script, so nothing is done by halves.
for i, key in ipairs(KEYS) do
  local left = how == 'lock' and -2 or call('PTTL', key)
  if left == -2 then
    local life = string.format('%.0f', math.max(tonumber(ttl), tonumber(ARGV[4] or 0)))
    -- Each value ends with the next key, and the last with the first, so that any key leads to all others.
    call('SET', key, own .. min_hold .. ':' .. KEYS[i % #KEYS + 1], 'PX', life)
  elseif left >= 0 then
    -- The expiry is always written and never shortened, for the reasons in extend.lua.
    call('PEXPIRE', key, left > tonumber(ttl) and string.format('%.0f', left) or ttl)
  end
end
return 1
