-- Builds what scripts see. Returns their environment, and the function that runs one.
-- `host` has functions of sandbox.rs; `redis`, `cjson`, `cmsgpack` and `bit` are its libraries.
local host, redis, cjson, cmsgpack, bit = ...
local READONLY = 'Attempt to modify a readonly table'

-- Scripts share these tables, so each gets only an empty stand-in.
local originals = {}
local function refuse() error(READONLY, 2) end
local locked = setmetatable({}, { __newindex = refuse, __metatable = false })
originals[locked] = {}
local function readonly(original)
  local stand_in = setmetatable({}, { __index = original, __newindex = refuse, __metatable = locked })
  originals[stand_in] = original
  return stand_in
end
local function unless_readonly(change)
  return function(target, ...)
    if originals[target] then error(READONLY, 2) end
    return change(target, ...)
  end
end
getmetatable('').__metatable = locked

-- `host.caught` raises the error again if the script must stop.
local function checked(is_ok, ...)
  if is_ok then return true, ... end
  return false, host.caught((...))
end
local resume = coroutine.resume
function coroutine.resume(...) return checked(resume(...)) end

string.dump = nil
math.random, math.randomseed = host.random, host.randomseed

redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = '7.2.4', 0x070204
function redis.replicate_commands() return true end
function redis.acl_check_cmd() return true end
-- Every write is replicated, and scripts have no place in the node's log.
function redis.set_repl() end
function redis.log() end
function redis.status_reply(text, more)
  if type(text) ~= 'string' or more then return { err = 'ERR wrong number or type of arguments' } end
  return { ok = text }
end
function redis.error_reply(text, more)
  if type(text) ~= 'string' or more then return { err = 'ERR wrong number or type of arguments' } end
  text = text:gsub('^-', ''):gsub('[\r\n]+$', '')
  return { err = text:find(' ') and text or 'ERR ' .. text }
end

local globals = {
  pcall = function(...) return checked(pcall(...)) end,
  xpcall = function(work, handler)
    return checked(xpcall(work, function(raised) return handler(host.caught(raised)) end))
  end,
  rawset = unless_readonly(rawset),
  setmetatable = unless_readonly(setmetatable),
}
for name in ('_VERSION assert collectgarbage error gcinfo getmetatable ipairs next pairs rawequal rawget '
  .. 'select tonumber tostring type unpack'):gmatch('%S+') do
  globals[name] = _G[name]
end
for name, library in pairs {
  bit = bit, cjson = cjson, cmsgpack = cmsgpack, coroutine = coroutine, math = math,
  redis = redis, server = redis, string = string, table = table, _G = globals,
} do
  globals[name] = readonly(library)
end
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

return globals._G, function(script, keys, arguments, call, protected_call)
  globals.KEYS, globals.ARGV, redis.call, redis.pcall = keys, arguments, call, protected_call
  local is_ok, result = xpcall(script, host.locate)
  globals.KEYS, globals.ARGV = nil, nil
  return is_ok, result
end
