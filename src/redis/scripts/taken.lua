-- Finds the first slot of a semaphore that is taken.
--
-- KEYS     the slots to examine
--
-- Returns the position of that slot in KEYS and its key, or {0} if all are free.

for i, k in ipairs(KEYS) do
  if redis.call('EXISTS', k) == 1 then
    return {i, k}
  end
end
return {0}
