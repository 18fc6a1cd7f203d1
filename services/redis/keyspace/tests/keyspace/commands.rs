//! Replies, options and errors.

use std::collections::HashSet;

use synod_redis_keyspace::command::{COMMANDS, Command};
use synod_redis_keyspace::{Config, Kind, MAX_KEY_BYTES, Protocol, glob_match, key_slot};

use crate::{Node, Random};

#[test]
fn strings() {
    Node::new().expect(
        "SET k v XX => $-1
        SET k v NX GET => $-1
        SET k w NX GET => $1 v
        SET k v NX XX => -ERR syntax error
        SET k v EX 1 PX 1 => -ERR syntax error
        SET k v EX 1 KEEPTTL => -ERR syntax error
        SET k v EX 0 => -ERR invalid expire time in 'set' command
        GETSET k hello => $1 v
        APPEND k world => :10
        SETRANGE k 5 W => :10
        GETRANGE k -5 -1 => $5 World
        GETRANGE k 0 -100 => $1 h
        SETRANGE k 9223372036854775807 x => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
        MSETNX a 1 k 2 => :0
        MSET a 1 b => -ERR wrong number of arguments for 'mset' command
        MGET a k => *2 $-1 $10 helloWorld
        RENAME k a => +OK
        GETDEL a => $10 helloWorld
        DBSIZE => :0",
    );
}

#[test]
fn counters() {
    Node::new().expect(
        "DECRBY n 9223372036854775807 => :-9223372036854775807
        DECR n => :-9223372036854775808
        DECR n => -ERR increment or decrement would overflow
        DECRBY n -9223372036854775808 => -ERR decrement would overflow
        INCRBY n 01 => -ERR value is not an integer or out of range
        INCRBYFLOAT f 0.1 => $3 0.1
        INCRBYFLOAT f 0.2 => $3 0.3
        INCRBYFLOAT f -3e-1 => $1 0
        INCRBYFLOAT f 1e22 => $23 10000000000000000000000
        INCRBYFLOAT f inf => -ERR increment would produce NaN or Infinity
        INCRBYFLOAT f nan => -ERR value is not a valid float",
    );
}

#[test]
fn hashes_and_lists() {
    let mut node = Node::new();
    node.expect(
        "HSET h c 1 a 2 b 3 a 4 => :3
        HGETALL h => *6 $1 c $1 1 $1 a $1 4 $1 b $1 3
        HINCRBY h a 1 => :5
        HDEL h a a b x => :2
        HSCAN h 0 NOVALUES => *2 $1 0 *1 $1 c
        GET h => -WRONGTYPE Operation against a key holding the wrong kind of value
        LPUSH l b a => :2
        RPUSH l c d e => :5
        LTRIM l 1 -2 => +OK
        LRANGE l -100 100 => *3 $1 b $1 c $1 d
        LINDEX l -4 => $-1
        LPOP l 0 => *0
        RPOP l 5 => *3 $1 d $1 c $1 b
        LPOP l 1 => *-1
        TYPE l => +none",
    );
    node.protocol = Protocol::Resp3;
    node.expect("HGETALL h => %1 $1 c $1 1\nGET l => _\nHDEL h c => :1\nEXISTS h => :0");
}

#[test]
fn oversized_keys_and_replies_are_refused() {
    let mut node = Node::with(Config { max_reply_bytes: 20, ..Config::default() });
    let long = "k".repeat(MAX_KEY_BYTES + 1);
    assert!(node.run(&format!("HSET h {long} v")).starts_with("-ERR key or field is longer"));
    node.expect(
        "RPUSH l 0123456789 0123456789 => :2
        LPOP l 2 => -ERR reply is longer than 20 bytes; ask for less
        LLEN l => :2
        SET k 0123456789 => +OK
        MGET k k => -ERR reply is longer than 20 bytes; ask for less",
    );
}

#[test]
fn every_command_is_found_and_survives_any_arguments() {
    let words = "k h l 0 1 -1 9223372036854775807 -9223372036854775808 EX PXAT NX COUNT usage ";
    let words: Vec<_> = words.split(' ').collect();
    let (mut node, mut random) = (Node::new(), Random(1));
    for (index, command) in COMMANDS.iter().enumerate() {
        assert_eq!(Command::find(command.name.to_uppercase().as_bytes()).unwrap().index(), index);
        for _ in 0..300 {
            let mut args = vec![command.name];
            args.extend((0..random.below(6)).map(|_| words[random.below(words.len())]));
            let bytes: Vec<_> = args.iter().map(|arg| arg.as_bytes()).collect();
            assert!(command.key_positions(&bytes).all(|position| position < args.len()));
            let reply = node.run(&args.join(" "));
            let is_refused = reply.contains("not allowed here");
            assert_eq!(is_refused, command.kind != Kind::Data && command.accepts(args.len()));
        }
    }
    assert_eq!(Command::find(b"geoadd"), None);
}

#[test]
fn slots_are_those_of_redis_cluster() {
    assert_eq!(key_slot(b"123456789"), 0x31c3);
    assert_eq!(key_slot(b"foo"), 12_182);
    assert_eq!(key_slot(b"x{foo}{bar}"), 12_182);
    assert_ne!(key_slot(b"{}{foo}"), 12_182);
}

#[test]
fn patterns() {
    let matches = |pattern: &str, text: &str| glob_match(pattern.as_bytes(), text.as_bytes());
    for pattern in ["*", "h?llo", "h*l*o", "h[a-f]llo", "h[^a]llo", "h\\ello", "hello**"] {
        assert!(matches(pattern, "hello"), "{pattern}");
    }
    for pattern in ["", "h", "h[^e]llo", "h\\*", "*l", "hello?", "h["] {
        assert!(!matches(pattern, "hello"), "{pattern}");
    }
    assert!(!matches(&("a*".repeat(100) + "b"), &"a".repeat(1000)));
    let mut node = Node::new();
    node.run(&format!("SET {} v", "a".repeat(4000)));
    node.expect(&format!(
        "KEYS *{}b => -ERR the pattern takes too long to match",
        "a".repeat(2000)
    ));
}

#[test]
fn a_scan_returns_every_lasting_item_while_the_table_grows_and_shrinks() {
    let kinds = [
        ("SET {t}", "DEL {t}", "SCAN"),
        ("SET ", "DEL ", "SCAN"),
        ("HSET h ", "HDEL h ", "HSCAN h"),
    ];
    for (add, remove, scan) in kinds {
        let mut node = Node::new();
        for index in 0..600 {
            node.run(&format!("{add}lasting{index} v"));
        }
        let (mut cursor, mut seen) = ("0".to_owned(), HashSet::new());
        for round in 0.. {
            let mut reply = node.strings(&format!("{scan} {cursor} COUNT 50"));
            assert!(reply.len() < 150);
            cursor = reply.remove(0);
            seen.extend(reply.into_iter().filter(|name| name.contains("lasting")));
            if cursor == "0" {
                break;
            }
            for index in 0..[1500, 0, 1500, 0][round % 4] {
                node.run(&match round % 4 {
                    0 => format!("{add}{index} v"),
                    _ => format!("{remove}{index}"),
                });
            }
        }
        assert_eq!(seen.len(), 600, "{scan}");
    }
}

#[test]
fn a_watch_fails_exactly_when_its_key_changes() {
    let cases = [
        ("k", "SET k v", false),
        ("k", "DEL k", false),
        ("k", "FLUSHALL", false),
        ("k", "EXPIRE k 100", false),
        ("new", "RENAME k new", false),
        ("k", "SET k v NX", true),
        ("k", "SET other v", true),
        ("new", "FLUSHALL", true),
    ];
    for (key, command, is_unchanged) in cases {
        let mut node = Node::new();
        node.run("SET k v");
        let watch = node.keyspace.watch(key.as_bytes(), node.now);
        node.run(command);
        assert_eq!(node.keyspace.is_unchanged(&watch, node.now), is_unchanged, "{command}");
        node.keyspace.set_primary(false);
        assert!(!node.keyspace.is_unchanged(&watch, node.now));
    }
}

#[test]
fn the_lag_of_a_group_leaves_out_entries_that_were_removed_unread() {
    let mut node = Node::new();
    for line in [
        "XGROUP CREATE s g $ MKSTREAM",
        "XADD s 1 f v",
        "XREADGROUP GROUP g a STREAMS s >",
        "XADD s 2 f v",
        "XADD s 3 f v",
        "XDEL s 1 2",
    ] {
        node.run(line);
    }
    assert!(node.run("XINFO GROUPS s").ends_with("lag :1"));
    node.run("XREADGROUP GROUP g a STREAMS s >");
    assert!(node.run("XINFO GROUPS s").ends_with("lag :0"));
}

/// The file has the replies of Valkey 9.1.
#[test]
fn sets_sorted_sets_streams_and_bitmaps_answer_as_valkey_does() {
    Node::new().expect(include_str!("families.txt"));
}

#[test]
fn writes_that_test_their_key_are_conditional() {
    let is_conditional = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        Command::find(args[0].as_bytes()).unwrap().is_conditional(&args)
    };
    for line in [
        "EXPIREAT k 1",
        "SMOVE k l m",
        "LINSERT k BEFORE a b",
        "XCLAIM k g c 0 1-1",
        "XAUTOCLAIM k g c 0 0",
        "XADD k NOMKSTREAM * f v",
    ] {
        assert!(is_conditional(line), "{line}");
    }
    for line in ["SET k v", "SET k v PX 1", "GETEX k", "XADD k * f v"] {
        assert!(!is_conditional(line), "{line}");
    }
}
