//! The libraries `cjson`, `cmsgpack` and `struct`, and the text of numbers in commands.

use std::time::Duration;

use synod_redis_scripts::Limits;

use crate::Node;

/// Runs `CASE`, and describes its results or its error in one printable line.
const HARNESS: &str = r"local encode, decode = cjson.encode, cjson.decode
local function nest(depth, key) local t = 1 for _ = 1, depth do t = {[key] = t} end return t end
local function argument(number) redis.call('set', 'k', number) return redis.call('get', 'k') end
local function show(value)
  if type(value) == 'table' then
    local items = {}
    for key, item in pairs(value) do items[#items + 1] = show(key) .. '=' .. show(item) end
    table.sort(items)
    return '{' .. table.concat(items, ',') .. '}'
  end
  if value == cjson.null then return 'null' end
  if value ~= value then return 'NaN' end
  if type(value) == 'number' then return ('%.17g'):format(value) end
  if type(value) ~= 'string' then return tostring(value) end
  return '<' .. value:gsub('[^ -~]', function(c) return ('%%%02x'):format(c:byte()) end) .. '>'
end
local function describe(succeeded, ...)
  local items = {...}
  for index = 1, select('#', ...) do items[index] = show(items[index]) end
  return {ok = (succeeded and '' or 'error ') .. table.concat(items, ' ') .. ';'}
end
return describe(pcall(function() return CASE end))";

#[test]
fn results_equal_those_of_valkey() {
    let mut node = Node::with(Limits { time: Duration::from_secs(60), ..Limits::default() });
    let mut differences = Vec::new();
    for line in include_str!("encodings.txt").lines().filter(|line| !line.starts_with("--")) {
        let (case, expected) = line.split_once(" => ").unwrap();
        let reply = node.eval(&HARNESS.replace("CASE", case));
        if reply != format!("+{expected}") {
            differences.push(format!("{line}\n  but got {reply}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn settings_last_for_one_script() {
    Node::new().expect(
        "cjson.encode_max_depth(1) return cjson.encode({{}}) => -excessive nesting (2)
        return cjson.encode({{}}) => $4 [{}]
        cjson.new().encode_max_depth(1) return cjson.encode_max_depth() => :1000
        cjson.encode = 1 => -readonly table
        cmsgpack.pack = 1 => -readonly table
        struct.pack = 1 => -readonly table
        return {cjson.null, 1} => *2 $-1 :1",
    );
}

#[test]
fn nesting_and_memory_are_limited() {
    Node::new().expect(
        "cjson.encode_max_depth(1e9) local t = {} t.t = t cjson.encode(t) => -nesting (1001)
        cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e6)) => -structures (1001)
        cmsgpack.unpack(('\\145'):rep(1e6)) => -Too many nested
        cmsgpack.unpack(('\\161a'):rep(1e4)) => -too many return values
        cmsgpack.unpack('\\221\\255\\255\\255\\255') => -Missing bytes
        struct.unpack(('c'):rep(1e4), ('a'):rep(1e4)) => -too many results
        cjson.decode('[' .. ('[],'):rep(3e5) .. '1]') => -memory limit
        cjson.encode_sparse_array(false, 0) cjson.encode({[2^40] = 1}) => -memory limit
        cjson.encode(('\\0'):rep(1e6)) => -memory limit
        local t = {('x'):rep(1e5)} t[2], t[3] = t, t cmsgpack.pack(t) => -memory limit
        local s = ('x'):rep(1e6) struct.pack('sssss', s, s, s, s, s) => -memory limit",
    );
}

#[test]
fn thousands_of_arguments_do_not_exhaust_references() {
    let mut node = Node::new();
    for count in (7900..8000).step_by(3) {
        let call = "cmsgpack.pack({{{{{{{{'a'}}}}}}}}, unpack(t))";
        let script = format!("local t = {{}} for i = 1, {count} do t[i] = 'a' end return #{call}");
        let reply = node.eval(&script);
        assert!(reply.starts_with([':', '-']), "{reply}");
    }
}

#[test]
fn the_time_limit_interrupts_encoders() {
    let mut node = Node::with(Limits { time: Duration::from_millis(20), memory_bytes: 1 << 30 });
    node.expect(
        "local t = {} for i = 1, 9 do t[i] = t end pcall(cmsgpack.pack, t) => -time limit
        local t = {} for i = 1, 99 do t = {t, t} end cjson.encode(t) => -time limit",
    );
}
