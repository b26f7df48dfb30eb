-- Tells a waiter when the first slot of a semaphore expires.
--
-- KEYS     all slots of the semaphore
--
-- Returns that time in ms like PTTL: -2 if a slot is free, and -1 if none has an expiry.

local shortest
for _, slot in ipairs(KEYS) do
  local left = redis.call('PTTL', slot)
  if left == -2 then
    return -2
  end
  if left >= 0 then
    shortest = math.min(shortest or left, left)
  end
end
return shortest or -1
