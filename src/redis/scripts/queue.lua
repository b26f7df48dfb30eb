-- Joins the queue of waiters for a lock, stays in it, or leaves it.
--
-- KEYS[1]  the queue: one string of tickets with equal lengths, in the order of their arrival
-- KEYS[2]  the caller's place: a key that exists while the caller waits, and is 1 if the caller is first
-- ARGV[1]  the caller's ticket
-- ARGV[2]  the time in ms after which the place and the queue expire, unless the script is repeated
-- ARGV[3]  '1' to join or stay, '0' to leave
--
-- Returns the number of waiters before the caller, or the number of remaining waiters if the caller leaves.
--
-- Every write needs only SET, with an expiry. Thus no key remains if something is interrupted, and a client that is
-- permitted to join may also leave.

local q = redis.call('GET', KEYS[1]) or ''
local was, t, n = q, ARGV[1], #ARGV[1]
local at, tell = string.find(q, t, 1, true)

if ARGV[3] == '1' then
  -- If the first waiter's place has expired, that waiter has died without waking the next.
  tell = at and at > 1 and not redis.call('GET', KEYS[1] .. ':' .. string.sub(q, 1, n))
  if not at then
    at = #q + 1
    q = q .. t
  end
  redis.call('SET', KEYS[2], at == 1 and 1 or 0, 'PX', ARGV[2])
  -- The first waiter removes the tickets whose places have expired.
  if at == 1 and #q > n then
    q = string.gsub(q, string.rep('.', n), function(w)
      return not redis.call('GET', KEYS[1] .. ':' .. w) and ''
    end)
  end
else
  tell = at == 1
  redis.call('SET', KEYS[2], 0, 'PX', 1)
  if at then
    q = string.sub(q, 1, at - 1) .. string.sub(q, at + n)
  end
end

-- A waiter learns that it is first from the change of its place, which it lets the server track. Waiters whose places
-- have expired are dropped.
while tell and q ~= ''
  and not redis.call('SET', KEYS[1] .. ':' .. string.sub(q, 1, n), 1, 'XX', 'KEEPTTL')
do
  q = string.sub(q, n + 1)
end

-- The queue's value is written only when it changes, because every write goes to the replicas and the append-only file.
if q ~= was or q == '' or redis.pcall('PEXPIRE', KEYS[1], ARGV[2]) ~= 1 then
  redis.call('SET', KEYS[1], q, 'PX', q == '' and 1 or ARGV[2])
end
return ARGV[3] == '1' and (string.find(q, t, 1, true) - 1) / n or #q / n
