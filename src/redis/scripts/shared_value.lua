-- Not a script of its own: this function precedes share.lua, release_shared.lua and wait.lua.

-- Returns the value that a lock's key has while readers hold it. The argument is the name of the lock's set of readers
-- or of its writer flag, which both end in a word of 16 bytes.
--
-- In cluster mode, the name {x} has a value of its own, because versions before 0.3 have one set for its readers and
-- those of x. Such a version and this one therefore do not share {x}, but exclude each other.
local function shared_value(key)
  return string.sub(key, -45, -17) == ':redlock-queue:redlock-queue:' and 'redlock-shared:redlock-claim:'
    or 'redlock-shared'
end
