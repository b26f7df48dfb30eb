-- Tells a waiter how long its names stay taken. A waiting writer also keeps new readers out.
--
-- KEYS     two for each name: the lock's key, and its writer flag, a key that exists while a writer waits
-- ARGV[1]  '0' if the caller is a reader; otherwise the time in ms for which a writer sets the flags
--
-- Returns the longest remaining time in ms like PTTL: -2 if all names are free, and -1 if a key has no expiry. If the
-- caller has set a flag, or must wait because of one, the result is -10 minus that time.

local r, most, doors, is_taken, is_closed = redis.call, -2, {}
for i = 1, #KEYS, 2 do
  local k, door = KEYS[i], KEYS[i + 1]
  local v = redis.pcall('GET', k)
  local is_shared = v == shared(door)
  if ARGV[1] == '0' then
    -- Only the flag keeps a reader away from a name that is free or shared. A flag stays set while the name is free,
    -- because new readers would otherwise be faster than the writer.
    k = (not v or is_shared) and door or k
  elseif is_shared then
    doors[#doors + 1] = door
  else
    is_taken = is_taken or v
  end

  local left = r('PTTL', k)
  if left == -1 then
    return -1
  end
  most = math.max(most, left)
  is_closed = is_closed or k == door and left >= 0
end

-- While another writer holds one of the names, no flag is set, because that writer may take longer than the
-- readers of the other names. If a server whose memory is full refuses SET, the caller still learns how long to wait.
for _, door in ipairs(is_taken and {} or doors) do
  is_closed = not redis.pcall('SET', door, '', 'PX', ARGV[1]).err or is_closed
end
return is_closed and -10 - math.max(most, 0) or most
