-- Builds the globals of scripts, and returns the function that runs a script.
--
-- Scripts share one Lua state, so everything that they can reach is read-only. The time limit
-- interrupts only Lua code. Library functions that could run for long in C are therefore replaced,
-- and functions that catch errors pass the timeout on.
local host, environment = ...
local check_time, search = host.check_time, host.search
local error, select, type, unpack = error, select, type, unpack
local byte, concat, rep, sub = string.byte, table.concat, string.rep, string.sub

-- Read-only tables

local originals = {} -- The table behind each read-only view.

local function refuse_write()
  error("Attempt to modify a readonly table", 2)
end

local hidden_metatable = setmetatable({}, { __newindex = refuse_write, __metatable = false })
originals[hidden_metatable] = {}

local function read_only(original, view)
  view = view or {}
  originals[view] = original
  local metatable = { __index = original, __newindex = refuse_write, __metatable = hidden_metatable }
  return setmetatable(view, metatable)
end

local function reads_through(read)
  return function(target, ...)
    return read(originals[target] or target, ...)
  end
end

local function writes(write)
  return function(target, ...)
    if originals[target] then refuse_write() end
    return write(target, ...)
  end
end

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo,
  getmetatable = getmetatable, ipairs = ipairs, rawequal = rawequal, select = select,
  tonumber = tonumber, tostring = tostring, type = type,
  next = reads_through(next), rawget = reads_through(rawget),
  rawset = writes(rawset), setmetatable = writes(setmetatable),
}

function globals.pairs(target)
  if originals[target] then return globals.next, target, nil end
  return pairs(target)
end

-- Errors

-- Errors of Rust functions are userdata. Scripts expect a string, as from Valkey's pcall.
local function caught(succeeded, ...)
  if succeeded then return true, ... end
  check_time()
  local problem = ...
  if type(problem) == "userdata" then return false, (host.message(problem)) end
  if type(problem) == "table" and type(rawget(problem, "err")) == "string" then
    return false, problem.err
  end
  return false, problem
end

function globals.pcall(...)
  return caught(pcall(...))
end

local function unless_time_is_over(...)
  check_time()
  return ...
end

function globals.xpcall(body, handler)
  return unless_time_is_over(xpcall(body, function(problem)
    -- The handler of a timeout would run with the time limit switched off.
    if host.is_time_over() then return problem end
    if type(problem) == "userdata" then
      local text, is_reply = host.message(problem)
      problem = is_reply and { err = text } or text
    end
    return handler(problem)
  end))
end

-- A new coroutine starts to count instructions from zero.
local create, resume, wrap = coroutine.create, coroutine.resume, coroutine.wrap
function coroutine.create(body) return unless_time_is_over(create(body)) end
function coroutine.wrap(body) return unless_time_is_over(wrap(body)) end
function coroutine.resume(...) return caught(resume(...)) end

-- Base functions

globals.loadstring = host.compile

function globals.load(read)
  local pieces = {}
  for piece in read do
    if piece == "" then break end
    pieces[#pieces + 1] = piece
  end
  return host.compile(concat(pieces))
end

function globals.collectgarbage(option)
  if option ~= nil and option ~= "collect" and option ~= "count" and option ~= "step" then
    error("collectgarbage supports only 'collect', 'count' and 'step'", 2)
  end
  return unless_time_is_over(collectgarbage(option))
end

function globals.unpack(list, first, last)
  -- Arguments count toward Lua's limit of 8,000 results.
  if not first and not last then return unpack(list) end
  first, last = tonumber(first or 1), tonumber(last or #list)
  -- The subtraction in C would overflow.
  if not (math.abs(first) < 2 ^ 30 and math.abs(last) < 2 ^ 30) then
    if first > last then return end
    error("too many results to unpack", 2)
  end
  return unpack(list, first, last)
end

-- Tables

local insert, remove, sort = table.insert, table.remove, table.sort

-- Moving items takes time in proportion to the length, which a sparse table can overstate.
local function check_move(list, position)
  position = tonumber(position)
  if not (position and position > -2 ^ 20 and position < 2 ^ 30) or #list > 2 ^ 24 then
    error("position out of bounds", 3)
  end
end

function table.insert(list, ...)
  if originals[list] then refuse_write() end
  if select("#", ...) > 1 then check_move(list, (...)) end
  return insert(list, ...)
end

function table.remove(list, position)
  if position then check_move(list, position) end
  return remove(list, position)
end

function table.sort(list, is_less)
  sort(list, function(left, right)
    if is_less then return is_less(left, right) end
    return left < right
  end)
end

function table.foreach(target, visit)
  for key, value in globals.pairs(target) do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(list, visit)
  for index = 1, #list do
    local result = visit(index, list[index])
    if result ~= nil then return result end
  end
end

-- Strings

function string.rep(text, count)
  if text == "" then return "" end
  return unless_time_is_over(rep(text, count))
end

function string.find(text, pattern, start, is_plain)
  return search(text, pattern, start, is_plain and "plain" or "pattern")
end

local function captures(text, first, last, ...)
  if not first then return nil end
  if ... then return ... end
  return sub(text, first, last)
end

function string.match(text, pattern, start)
  return captures(text, search(text, pattern, start, "pattern"))
end

function string.gmatch(text, pattern)
  local start, length = 1, string.len(text)
  local function advance(first, last, ...)
    start = first and math.max(first, last) + 1 or length + 2
    return captures(text, first, last, ...)
  end
  return function()
    if start <= length + 1 then return advance(search(text, pattern, start, "unanchored")) end
  end
end
string.gfind = string.gmatch

local function expand(template, whole, ...)
  local pieces, start = {}, 1
  while true do
    local percent = search(template, "%", start, "plain")
    if not percent then break end
    local piece = sub(template, percent + 1, percent + 1)
    local index = tonumber(piece)
    if index then
      piece = index == 0 and whole or select(index, ...) or error("invalid capture index", 0)
    end
    pieces[#pieces + 1] = sub(template, start, percent - 1) .. piece
    start = percent + 2
  end
  return concat(pieces) .. sub(template, start)
end

local function replace(text, replacement, first, last, ...)
  if not first then return end
  local kind, whole = type(replacement), sub(text, first, last)
  local piece
  if kind == "function" then
    piece = replacement(captures(text, first, last, ...))
  elseif kind == "table" then
    piece = replacement[captures(text, first, last, ...)]
  else
    piece = expand(replacement, whole, captures(text, first, last, ...))
  end
  if piece and type(piece) ~= "string" and type(piece) ~= "number" then
    error("invalid replacement value (a " .. type(piece) .. ")", 0)
  end
  return first, last, piece or whole
end

function string.gsub(text, pattern, replacement, limit)
  local pieces, count, copied, start, length = {}, 0, 0, 1, string.len(text)
  limit = tonumber(limit) or length + 1
  if byte(pattern) == byte("^") then limit = math.min(limit, 1) end
  while count < limit and start <= length + 1 do
    local first, last, piece = replace(text, replacement, search(text, pattern, start, "pattern"))
    if not first then break end
    count = count + 1
    pieces[count] = sub(text, copied + 1, first - 1) .. piece
    copied, start = last, math.max(first, last) + 1
  end
  return concat(pieces) .. sub(text, copied + 1), count
end

-- The redis table

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.2.4", REDIS_VERSION_NUM = 0x070204,
}

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then error("wrong number of arguments", 0) end
  return host.sha1hex(...)
end

function redis.status_reply(text)
  if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  return { ok = text }
end

function redis.error_reply(text)
  if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  if sub(text, 1, 1) == "-" then text = sub(text, 2) end
  return { err = search(text, " ", 1, "plain") and text or "ERR " .. text }
end

function redis.setresp(version)
  version = tonumber(version)
  if version ~= 2 and version ~= 3 then error("RESP version must be 2 or 3.", 0) end
  host.use_resp3(version == 3)
end

local log_lines_left
function redis.log(level, ...)
  if select("#", ...) == 0 then error("server.log() requires two arguments or more.", 0) end
  if type(level) ~= "number" then error("First argument must be a number (log level).", 0) end
  if not (level >= 0 and level <= 3) then error("Invalid log level.", 0) end
  local words = {}
  for _, word in pairs({ ... }) do
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  log_lines_left = log_lines_left - 1
  if log_lines_left >= 0 then host.log(math.floor(level), concat(words, " ")) end
end

function redis.replicate_commands()
  return true
end

function redis.set_repl(flags)
  if flags ~= redis.REPL_ALL and flags ~= redis.REPL_REPLICA then
    error("redis.set_repl cannot switch replication off in this cache", 0)
  end
end

-- Assembly

math.randomseed(host.seed)
local libraries = {
  bit = host.bit, coroutine = coroutine, math = math, os = { clock = host.clock },
  cjson = host.cjson, cmsgpack = host.cmsgpack, struct = host.struct,
  redis = redis, string = string, table = table,
}
for name, library in pairs(libraries) do
  globals[name] = read_only(library)
end
globals.server = globals.redis
globals._G = read_only(globals, environment)
getmetatable("").__metatable = read_only({ __index = globals.string })
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local function record_line(problem)
  host.record_line()
  return problem
end

return function(script, call, protected_call, keys, arguments)
  redis.call, redis.pcall, globals.KEYS, globals.ARGV = call, protected_call, keys, arguments
  log_lines_left = 100
  return xpcall(script, record_line)
end
