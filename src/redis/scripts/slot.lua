-- Takes one slot of a semaphore, which is the key of one permit.
--
-- KEYS[1]  the slot to take
-- KEYS     then all slots of the semaphore, and last a key that is not used
-- ARGV     as in grant.lua: the token and its mark, the TTL in ms, 'lock', and optionally the minimum hold time in ms
--
-- Returns 1, or the list of the free slots, counted from 1, if the wanted one is taken.
--
-- Without the unused key, the two slots of a limit of two could share a hash slot by chance. A client would then not
-- learn from its first request that the server needs hash tags, while other clients know.

local call, min_hold, free = redis.call, 0, {}
-- The value has the same form as in grant.lua, which extends it.
if ARGV[4] then
  local now = call('TIME')
  min_hold = now[1] * 1000 + math.floor(now[2] / 1000) + ARGV[4] .. '/' .. ARGV[4]
end
if call('SET', KEYS[1], ARGV[1] .. min_hold .. ':' .. KEYS[1], 'NX', 'PX', ARGV[2]) then
  return 1
end

for i = 2, #KEYS - 1 do
  if call('EXISTS', KEYS[i]) == 0 then
    free[#free + 1] = i - 1
  end
end
return free
