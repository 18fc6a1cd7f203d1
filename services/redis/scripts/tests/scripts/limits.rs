//! The sandbox, and the limits on time and memory.

use std::time::Duration;

use synod_redis_scripts::Limits;

use crate::Node;

#[test]
fn endless_scripts_are_stopped() {
    let mut node = Node::with(Limits { time: Duration::from_millis(20), ..Limits::default() });
    for script in [
        "spin()",
        "while true do pcall(spin) end",
        "while true do xpcall(spin, spin) end",
        "xpcall(error, spin)",
        "while true do coroutine.resume(coroutine.create(spin)) end",
        "while true do pcall(coroutine.wrap(spin)) end",
        "local function f(n) for i = 1, n > 0 and 3 or 0 do coroutine.wrap(f)(n - 1) end end f(40)",
        "while true do redis.pcall('ping') end",
        "load(spin)",
        "table.sort({1, 2}, spin)",
        "string.find(('a'):rep(100), ('a*'):rep(50) .. 'b')",
        "string.gsub(('a'):rep(100), ('.-'):rep(50) .. 'b', '')",
        "local t = {} t[1], t[2] = t, t return t",
    ] {
        let reply = node.eval(&format!("local function spin() while true do end end {script}"));
        assert!(
            reply.starts_with("-ERR Script exceeded the time limit of 20 ms."),
            "{script}: {reply}"
        );
    }
}

#[test]
fn a_stall_of_the_machine_does_not_stop_a_script() {
    let mut node = Node::with(Limits { time: Duration::from_millis(100), ..Limits::default() });
    node.expect(
        "for i = 1, 2 do redis.call('incr', 'stall') end return redis.call('ping') => +PONG",
    );
}

#[test]
fn memory_is_limited_and_given_back() {
    let mut node = Node::new();
    node.expect(
        "return string.rep('x', 2^30) => -exceeded the memory limit
        local t = {} for i = 1, 1e9 do t[i] = {} end => -exceeded the memory limit
        coroutine.wrap(function() local s = 'x' while true do s = s .. s end end)() => -memory
        local s, t = ('x'):rep(1e5), {} for i = 1, 99 do t[i] = s end return t => -memory limit
        for i = 1, 1e9 do redis.call('setrange', i, 1e6, 'x') end => -has written more than
        local function f() return 1 + f() end f() => -ERR
        return #string.rep('', 2^31 - 1) => :0
        return unpack({}, -2^31, 2^31 - 1) => -too many results
        table.insert({}, -2^31, 1) => -out of bounds
        string.find(('a'):rep(1e5), ('a?'):rep(1e5)) => -pattern too complex
        return #string.rep('x', 1e6) => :1000000",
    );
    assert!(node.scripts.memory_bytes() < 1 << 20);
}

#[test]
fn scripts_reach_no_files_and_no_bytecode() {
    let mut node = Node::new();
    for name in "io debug package require dofile loadfile print getfenv setfenv newproxy".split(' ')
    {
        node.expect(&format!("return {name} => -nonexistent global variable '{name}'"));
    }
    node.expect(
        "os.execute('true') => -attempt to call field 'execute'
        return loadstring(string.dump(function() end)) == nil => :1
        return loadstring('return io')() => -nonexistent global variable 'io'
        return loadstring('return 7')() => :7
        \x1bLuaQ => -binary chunk",
    );
}

#[test]
fn a_script_cannot_change_what_the_next_one_sees() {
    let mut node = Node::new();
    for script in [
        "x = 1",
        "redis = 1",
        "redis.call = 1",
        "rawset(_G, 'x', 1)",
        "rawset(string, 'len', 1)",
        "table.insert(math, 1)",
        "setmetatable(_G, nil)",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index.len = 1",
        "select(2, pairs(string)).len = 1",
        "rawget(_G, 'string').len = 1",
    ] {
        node.expect(&format!("{script} => -Attempt to modify a readonly table"));
    }
    node.expect("collectgarbage('stop') => -supports only");
}
