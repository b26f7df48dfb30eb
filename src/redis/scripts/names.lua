-- Finds all names that a token holds together with a given one, by following the ring that their values form.
--
-- KEYS[1]  the key at which to begin; the other names need not be in KEYS
-- KEYS[2]  optional: the sorted set of its readers, declared because the script may read it
-- ARGV[1]  the token and its mark, with which the values of the caller's keys begin
-- ARGV[2]  '1' if the caller knows only the name and the token, so that the slots of a semaphore are searched too
-- ARGV[3]  '0' unless the additional keys of a lock have hash tags, as in cluster mode
--
-- Returns a list. Its first element is -1 for a read lock, and otherwise the slot, which is 0 except in a semaphore.
-- The names follow.

local r, t, names, k = redis.call, ARGV[1], {0}, KEYS[1]

local function has_tag(k)
  return string.find(k, '^[^{]*{[^}]+}')
end

-- Returns the prefix of the additional keys of a lock.
local function beside(k)
  return (ARGV[3] == '0' and k or has_tag(k) and k or '{' .. k .. '}') .. ':redlock-queue:'
end

-- Like GET, but a key of another type counts as missing. After any other error, the second GET ends the script.
local function get(k)
  local v = redis.pcall('GET', k)
  if type(v) == 'table' then
    return not string.find(v.err, 'WRONGTYPE') and r('GET', k)
  end
  return v
end

local function is_ours(v)
  return string.sub(v or '', 1, #t) == t
end

repeat
  local v = get(k)
  -- In cluster mode, a name such as {x} has a value and a set of its own: see shared_value.lua.
  local inner = ARGV[3] ~= '0' and string.match(k, '^{(.+)}$')
  local is_braced = inner and not has_tag(inner)
  if v == (is_braced and 'redlock-shared:redlock-claim:' or 'redlock-shared') then
    -- In a read lock, the caller's entry in the set of readers leads to the next name.
    names[1] = -1
    local holders = beside(k) .. (is_braced and 'redlock-queue:' or '') .. 'readers-and-ends'
    for _, one in ipairs(r('ZRANGE', holders, 0, -1)) do
      if is_ours(one) then
        v = one
      end
    end
  end

  if not is_ours(v) then
    -- A caller that knows only the token also gets the first name that was lost. A release then frees the names before
    -- it, and an extension fails because of it.
    if ARGV[2] == '1' and #names > 1 then
      names[#names + 1] = k
    end
    break
  end
  names[#names + 1] = k
  k = string.match(v, '^[%d/]+:(.*)$', #t + 1)
until not k or k == KEYS[1] or #names == 99 -- the limit ends a ring that does not lead back to its beginning

if #names == 1 and ARGV[2] == '1' then
  for i = 1, 63 do
    if is_ours(get(beside(KEYS[1]) .. string.format('slot-%011d', i))) then
      return {i, KEYS[1]}
    end
  end
end
return names
