-- Removes one reader from all names of a read lock.
--
-- KEYS     three for each name, as in share.lua: the lock's key, the sorted set of its readers, and the writer flag
-- ARGV[1]  the token and its mark, with which the caller's entries in the sets begin
--
-- Returns 1 if the caller was a reader of all names, and otherwise 0.

local call, own, count, released, failure = redis.call, ARGV[1], #KEYS, 0
for i = 1, count, 3 do
  local key, readers, reader = KEYS[i], KEYS[i + 1], own .. '0:' .. KEYS[(i + 2) % count + 1]
  local value = redis.pcall('GET', key)
  -- A key of another type belongs to another program by now. Other errors are returned at the end, so that the
  -- remaining names are still released.
  if type(value) == 'table' and not string.find(value.err, 'WRONGTYPE') then
    failure = value
  end

  -- The lock's key is touched only if readers hold it and the caller is one of them. Otherwise it may be a writer's.
  -- The set is read first, because ZREM may delete it, and a cluster refuses missing keys of a slot that is moving.
  local last_two = value == shared_value(readers) and call('ZREVRANGE', readers, 0, 1, 'WITHSCORES') or {}
  if last_two[1] and call('ZREM', readers, reader) == 1 then
    released = released + 1
    -- The key lasts exactly as long as the last of the remaining readers.
    if not last_two[3] then
      call('DEL', key)
    elseif last_two[1] == reader then
      call('PEXPIREAT', readers, last_two[4])
      call('PEXPIREAT', key, last_two[4])
    end
  end
end
return failure or released == count / 3 and 1 or 0
