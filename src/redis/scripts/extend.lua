-- Extends a plain lock, or restores its key.
--
-- KEYS[1]  the lock's key
-- ARGV[1]  the token
-- ARGV[2]  the TTL in ms
-- ARGV[3]  optional: if present, a missing key is set again
--
-- Returns 1 if the key now lasts for at least the TTL, and 0 if it does not exist or has another value.

local call, key = redis.call, KEYS[1]
local value = call('GET', key)
if not value and ARGV[3] then
  call('SET', key, ARGV[1], 'PX', ARGV[2])
  return 1
end
if value ~= ARGV[1] then
  return 0
end

-- A lifetime is never shortened, and a key without an expiry (PTTL -1) gets none. Otherwise, if the reply were lost,
-- the key would expire on the server while the holder still relied on the longer lifetime.
--
-- The expiry is written even if it stays the same. Otherwise WAIT would have nothing to wait for, and servers since
-- Redis 7.2 would count replicas that have never seen the key.
local left = call('PTTL', key)
if left >= 0 then
  call('PEXPIRE', key, left > tonumber(ARGV[2]) and string.format('%.0f', left) or ARGV[2])
end
return 1
