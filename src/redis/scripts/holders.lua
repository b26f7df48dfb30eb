-- Lists the holders of a name, whatever the kind of lock.
--
-- KEYS[1]  the lock's key
-- KEYS[2]  the sorted set of its readers
-- KEYS     then its other slots, in case it is a semaphore
-- ARGV[1]  the number of bytes to return of each value
--
-- Returns a flat list with two elements for each holder: the beginning of its value, and its remaining time like PTTL.

local r, all, now = redis.call, {}, redis.call('TIME')
now = now[1] * 1000 + math.floor(now[2] / 1000)

local function add(v, left)
  all[#all + 1] = string.sub(v, 1, ARGV[1])
  all[#all + 1] = left
end

for i, k in ipairs(KEYS) do
  local v = i ~= 2 and redis.pcall('GETRANGE', k, 0, ARGV[1] - 1) or ''
  -- A key of another type is no lock.
  if type(v) == 'table' then
    v = ''
  end
  if i == 1 and (v == 'redlock-shared' or v == 'redlock-shared:redlock-claim:') then
    -- Only the 500 readers that expire last are listed, because they fit into one reply.
    local s = r('ZREVRANGE', KEYS[2], 0, 499, 'WITHSCORES')
    for j = 1, #s, 2 do
      if s[j + 1] - now >= 0 then
        add(s[j], s[j + 1] - now)
      end
    end
  end
  -- The lock's key is listed only if no reader was.
  if v ~= '' and (i > 1 or #all == 0) then
    add(v, r('PTTL', k))
  end
end
return all
