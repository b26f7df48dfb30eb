-- Releases those keys of an exclusive lock that are the caller's.
--
-- KEYS     the lock's keys
-- ARGV[1]  the token and its mark, with which the values of the caller's keys begin
-- ARGV[2]  optional: the rest of the minimum hold time in ms, if the caller knows it
--
-- Returns 1 if all keys were the caller's, and otherwise 0.

local call, own, released, failure = redis.call, ARGV[1], 0
for _, key in ipairs(KEYS) do
  local value, hold_left = redis.pcall('GET', key), tonumber(ARGV[2] or 0)
  if type(value) == 'table' then
    -- A key of another type belongs to another program by now. Other errors are returned at the end, so that the
    -- remaining keys are still released.
    failure = not string.find(value.err, 'WRONGTYPE') and value or failure
  elseif value and string.sub(value, 1, #own) == own then
    released = released + 1

    -- The value says when the minimum hold time ends. Even if the node's clock has been set back since, the rest is no
    -- longer than the whole.
    local hold_end, min_hold = string.match(value, '^(%d+)/(%d+)', #own + 1)
    if hold_end and not ARGV[2] then
      local now = call('TIME')
      hold_left = math.min(hold_end - now[1] * 1000 - math.floor(now[2] / 1000), tonumber(min_hold))
    end
    -- A release never makes a key last longer.
    local left = hold_left > 0 and call('PTTL', key) or -1
    if left >= 0 then
      hold_left = math.min(hold_left, left)
    end

    if hold_left > 0 then
      hold_left = string.format('%.0f', hold_left)
      -- The key stays with a value that is nobody's token, so neither a late extension nor a repeated release can
      -- prolong it. PEXPIRE comes first because a server whose memory is full refuses a script that begins with SET.
      call('PEXPIRE', key, hold_left)
      call('SET', key, 'redlock-resting', 'PX', hold_left)
    else
      call('DEL', key)
    end
  end
end
return failure or released == #KEYS and 1 or 0
