//! Tests of scripts through the public interface.
#![allow(clippy::unwrap_used)]

mod encodings;
mod library;
mod limits;

use std::time::Duration;

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Config, Keyspace, Kind, Now, Policy, Protocol, Reply};
use synod_redis_scripts::{Limits, NON_LOCAL_KEY, ScriptCache, Scripts, Target};

/// The data of a script. The key `remote` is in another shard, and the key `stall` stalls the thread.
struct Shard<'a> {
    keyspace: &'a mut Keyspace,
    effects: &'a mut Vec<u8>,
}

impl Target for Shard<'_> {
    fn has_slots(&self) -> bool {
        true
    }

    fn check(&self, _: &Command, args: &[&[u8]]) -> Result<(), String> {
        assert!(!args.contains(&&b"poison"[..]), "an injected bug");
        if args.contains(&&b"stall"[..]) {
            std::thread::sleep(Duration::from_millis(150));
        }
        if args.contains(&&b"remote"[..]) { Err(NON_LOCAL_KEY.into()) } else { Ok(()) }
    }

    fn admit(&mut self) -> bool {
        self.keyspace.admit(Now::default(), self.effects)
    }

    fn sizes(&self) -> (usize, u64) {
        (self.effects.len(), self.keyspace.stats().used_bytes)
    }

    fn run(&mut self, command: &'static Command, args: &[&[u8]], reply: &mut Reply<'_>) {
        self.keyspace.execute_admitted(command, args, Now::default(), reply, self.effects);
    }
}

struct Node {
    cache: ScriptCache,
    scripts: Scripts,
    keyspace: Keyspace,
    effects: Vec<u8>,
    protocol: Protocol,
}

impl Node {
    /// A node whose time limit outlasts a stalled test machine.
    fn new() -> Self {
        Self::with(Limits { time: Duration::from_secs(60), memory_bytes: 4 << 20 })
    }

    fn with(limits: Limits) -> Self {
        let (cache, keyspace) = (ScriptCache::default(), Keyspace::new(Config::default()));
        let scripts = Scripts::new(cache.clone(), limits);
        Self { cache, scripts, keyspace, effects: Vec::new(), protocol: Protocol::Resp2 }
    }

    /// Runs a command. Line ends of the reply become spaces.
    fn run(&mut self, args: &[&str]) -> String {
        let args: Vec<_> = args.iter().map(|arg| arg.as_bytes()).collect();
        let (command, mut out, now) = (Command::find(args[0]).unwrap(), Vec::new(), Now::default());
        let mut reply = Reply::new(&mut out, self.protocol);
        let (keyspace, effects) = (&mut self.keyspace, &mut self.effects);
        if command.kind == Kind::Script {
            self.scripts.execute(command, &args, &mut Shard { keyspace, effects }, &mut reply);
        } else {
            keyspace.execute(command, &args, now, &mut reply, effects);
        }
        String::from_utf8_lossy(&out).trim_end().replace("\r\n", " ")
    }

    fn eval(&mut self, script: &str) -> String {
        self.run(&["EVAL", script, "0"])
    }

    /// Runs lines of the form `SCRIPT => REPLY`. An error need only contain the given text.
    #[track_caller]
    fn expect(&mut self, lines: &str) {
        for line in lines.lines() {
            let (script, expected) = line.trim().split_once(" => ").unwrap();
            let reply = self.eval(script);
            match expected.strip_prefix('-').zip(reply.strip_prefix('-')) {
                Some((part, error)) => assert!(error.contains(part), "{script}: {reply}"),
                None => assert_eq!(reply, expected, "{script}"),
            }
        }
    }
}

#[test]
#[should_panic = "no command of the script has panicked"]
fn a_script_cannot_hide_the_panic_of_a_command() {
    Node::new().eval("xpcall(function() redis.call('SET', 'poison', 1) end, tostring)");
}

#[test]
fn values_are_converted_as_in_valkey() {
    let mut node = Node::new();
    node.expect(
        "return {1.9, 'a', true, false, {ok = 'OK'}, nil, 2} => *5 :1 $1 a :1 $-1 +OK
        return redis.call('get', 'k') == false => :1
        redis.call('set', 'k', 2^53 - 1) return redis.call('get', 'k') => $16 9007199254740991
        redis.call('set', 'k', 0.1) return redis.call('mget', 'k', 'x') => *2 $3 0.1 $-1
        return redis.call('hset', 'h', 'f', 'v') / 2 * 4 => :2
        return redis.error_reply('oops') => -ERR oops
        return redis.sha1hex('') => $40 da39a3ee5e6b4b0d3255bfef95601890afd80709",
    );
    node.protocol = Protocol::Resp3;
    node.expect(
        "redis.setresp(3) return {server.call('hgetall', 'h'), false} => *2 %1 $1 f $1 v #f
        return {redis.call('hgetall', 'h'), false} => *2 *2 $1 f $1 v _
        return {{double = 1.5}, {set = {a = true}}} => *2 ,1.5 ~1 $1 a",
    );
    assert_eq!(node.run(&["EVAL", "return {KEYS, ARGV}", "1", "k", "a"]), "*2 *1 $1 k *1 $1 a");
}

#[test]
fn errors_keep_their_code_and_name_the_line() {
    let mut node = Node::new();
    let reply = node.eval("redis.call('set', 'k', 'v')\nreturn redis.call('lpop', 'k')");
    assert!(reply.starts_with("-WRONGTYPE") && reply.ends_with(", on @user_script:2."), "{reply}");
    node.expect(
        "return redis.pcall('incr', 'k').err => $43 ERR value is not an integer or out of range
        return select(2, pcall(redis.call, 'incr', 'k')) => $43 ERR value is not an integer or out of range
        return select(2, xpcall(function() redis.call('x') end, type)) => $5 table
        error('oops') => -ERR user_script:1: oops script:
        error({err = 'MINE oops'}) => -MINE oops script:
        return ( => -ERR Error compiling script (new function): user_script:1:
        redis.call('nope', 'k', 1) => -Unknown command called from script: 'nope'
        redis.call('multi') => -not allowed from script
        redis.call('get', {}) => -must be strings or integers
        redis.call('get', 'remote') => -non local key",
    );
}

#[test]
fn a_failed_script_keeps_and_replicates_its_writes() {
    let (mut primary, mut replica) = (Node::new(), Node::new());
    primary.expect("redis.call('set', 'k', math.random(1e9)) error('oops') => -oops");
    replica.keyspace.apply(&primary.effects, Now::default()).unwrap();
    assert_eq!(replica.keyspace.len(), 1);
    assert_eq!(primary.run(&["GET", "k"]), replica.run(&["GET", "k"]));
}

#[test]
fn full_memory_refuses_only_the_first_write() {
    let mut node = Node::new();
    node.keyspace.set_memory_limit(1, Policy::NoEviction);
    node.expect(
        "redis.call('set', 'a', 1) return redis.call('set', 'b', 1) => +OK
        redis.call('set', 'c', 1) => -OOM",
    );
    assert!(node.eval("#!lua\nreturn 1").starts_with("-OOM"));
    assert_eq!(node.eval("#!lua flags=allow-oom\nreturn redis.call('incr', 'a')"), ":2");
    assert!(node.eval("#!lua flags=no-writes\nredis.call('del', 'a')").contains("read-only"));
    let reads = "#!lua flags=no-writes\nredis.call('get', 'a') redis.call('get', 'b')";
    assert!(node.eval(reads).contains("same slot"));
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn the_cache_is_bounded_and_prefers_loaded_scripts() {
    let mut node = Node::new();
    let sha = node.run(&["SCRIPT", "LOAD", "return 1"])[4..].to_uppercase();
    assert!(node.run(&["SCRIPT", "LOAD", "return ("]).starts_with("-ERR Error compiling"));
    let padding = " ".repeat(130_000);
    for index in 0..260 {
        node.cache.insert(format!("--{index}{padding}").as_bytes());
    }
    assert_eq!(node.cache.len(), 259);
    assert_eq!(node.run(&["EVALSHA", &sha, "0"]), ":1");
    assert_eq!(node.run(&["SCRIPT", "FLUSH"]), "+OK");
    assert!(node.run(&["EVALSHA", &sha, "0"]).starts_with("-NOSCRIPT"));
}
