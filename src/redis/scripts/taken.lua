-- Finds the first slot of a semaphore that is taken.
--
-- KEYS     the slots to examine
--
-- Returns the position of that slot in KEYS and its key, or {0} if all are free.
--
-- It calls PTTL because a user who only takes plain locks need not be permitted EXISTS.

for i, slot in ipairs(KEYS) do
  if redis.call('PTTL', slot) ~= -2 then
    return {i, slot}
  end
end
return {0}
