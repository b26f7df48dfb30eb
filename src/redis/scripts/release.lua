-- Releases a plain lock.
--
-- KEYS[1]  the lock's key
-- ARGV[1]  the token
--
-- Returns 1 if the key was deleted, and 0 if it does not exist or has another value.
--
-- Source: Redis, "Distributed Locks with Redis", the script under "Correct Implementation with a Single Instance".

if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0
