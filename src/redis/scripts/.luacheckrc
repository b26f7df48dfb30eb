-- Servers run Lua 5.1, and refuse scripts that create or change global variables.
std = 'lua51'
read_globals = {'redis', 'KEYS', 'ARGV'}

-- The library puts shared_value.lua before these scripts.
for _, script in ipairs({'share.lua', 'release_shared.lua', 'wait.lua'}) do
  files[script].read_globals = {'shared_value'}
end
-- Dragonfly runs Lua 5.4, where `unpack` is in `table`.
files['deal.lua'].read_globals = {'table.unpack'}
files['shared_value.lua'].ignore = {'211/shared_value'}
