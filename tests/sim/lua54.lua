-- Runs scripts in Lua 5.4 for lua54.rs, which executes their commands.
--
-- Each line of the input is a Lua expression: a script with its keys and arguments, or the answer to a command. Each
-- line of the output is `call` or `return`, followed by the length of the RESP that comes after that line.

assert(_VERSION == 'Lua 5.4')

local function receive()
  local line = io.read()
  if line then
    return assert(load('return ' .. line))()
  end
end

-- A float becomes a double, as in Dragonfly.
local function to_resp(value)
  if not value then
    return '$-1\r\n'
  elseif math.type(value) then
    return (math.type(value) == 'float' and ',' or ':') .. value .. '\r\n'
  elseif type(value) == 'string' then
    return '$' .. #value .. '\r\n' .. value .. '\r\n'
  elseif value.err then
    return '-' .. value.err .. '\r\n'
  end

  local resp = '*' .. #value .. '\r\n'
  for _, element in ipairs(value) do
    resp = resp .. to_resp(element)
  end
  return resp
end

local function send(kind, value)
  local resp = to_resp(value)
  io.write(kind, ' ', #resp, '\n', resp)
  io.flush()
end

local redis = {}

function redis.pcall(...)
  local words = {}
  for i, word in ipairs({...}) do
    assert(math.type(word) ~= 'float', 'servers differ in how they pass a float to a command')
    words[i] = tostring(word)
  end
  send('call', words)
  return receive()
end

function redis.call(...)
  local answer = redis.pcall(...)
  if type(answer) == 'table' and answer.err then
    error(answer.err, 0)
  end
  return answer
end

for script, keys, arguments in receive do
  local globals = setmetatable({KEYS = keys, ARGV = arguments, redis = redis}, {__index = _G})
  local has_ended, result = pcall(assert(load(script, '=script', 't', globals)))
  if has_ended then
    send('return', result)
  else
    send('return', {err = result})
  end
end
