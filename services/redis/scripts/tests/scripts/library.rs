//! The library functions that the sandbox replaces or adds.

use mlua::Lua;

use crate::Node;

/// Applies the pattern functions to random patterns and texts, and lists the results.
const PATTERNS: &str = r#"
local seed, lines = 1, {}
local function pick(items, count)
  local text = ''
  for _ = 1, count do
    seed = seed * 16807 % 2147483647
    text = text .. items[seed % #items + 1]
  end
  return text
end
local function show(succeeded, ...)
  local values = succeeded and {...} or {'error'}
  return select('#', ...) .. ':' .. table.concat(values, ',')
end
local parts = {'a', 'b', '.', '%d', '%A', '[ab]', '[^a-c]', '[]%d]', '*', '+', '-', '?', '(a*)',
  '(.-)', '()', '^', '$', '%b()', '%f[%w]', '(.)%1', '%(', ' '}
for round = 1, 1500 do
  local pattern, text = pick(parts, round % 5), pick({'a', 'a', 'b', '1', '(', ')', ' '}, round % 9)
  local all = {}
  for first, second in text:gmatch(pattern) do all[#all + 1] = show(true, first, second) end
  lines[round] = table.concat({pattern, text, table.concat(all, ';'),
    show(pcall(string.find, text, pattern, round % 13 - 4)),
    show(pcall(string.find, text, pattern, 1, true)),
    show(pcall(string.match, text, pattern)),
    show(pcall(string.gsub, text, pattern, '<%0%1%%>')),
    show(pcall(string.gsub, text, pattern, {a = 1, b = false}, 2)),
    show(pcall(string.gsub, text, pattern, string.upper))}, '|')
end
return table.concat(lines, '\n')
"#;

#[test]
fn patterns_agree_with_those_of_lua() {
    let expected: String = Lua::new().load(PATTERNS).eval().unwrap();
    let reply = Node::new().eval(PATTERNS);
    let actual = reply.split_once(' ').unwrap().1;
    assert_eq!(actual.lines().count(), 1500, "{reply}");
    for (actual, expected) in actual.lines().zip(expected.lines()) {
        assert_eq!(actual, expected);
    }
}

#[test]
fn tables_coroutines_and_bits() {
    Node::new().expect(
        "local t = {3, 1} table.insert(t, 1, 2) table.sort(t) table.remove(t, 1) return t => *2 :2 :3
        return {unpack({1, 2, 3}, 2)} => *2 :2 :3
        local t = {} for i = 1, 7999 do t[i] = i end return redis.call('rpush', 'l', unpack(t)) => :7999
        return coroutine.wrap(function() coroutine.yield(redis.call('ping')) end)() => +PONG
        for name in pairs(os) do return name end => $5 clock
        return {bit.bor(1, 2, 4), bit.tobit(2^32 - 1), bit.rshift(-1, 28)} => *3 :7 :-1 :15
        return bit.tohex(65535, -2^31) => $8 0000FFFF",
    );
}
