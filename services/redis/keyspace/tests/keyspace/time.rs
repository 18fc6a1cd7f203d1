//! Expiry.

use synod_redis_keyspace::{Dump, Now, SLOTS};

use crate::Node;

#[test]
fn options_and_units() {
    Node::new().expect(
        "SET k 1 EX 100 => +OK
        GETEX missing EX 0 => -ERR invalid expire time in 'getex' command
        INCR k => :2
        EXPIRE k 50 GT => :0
        EXPIRE k 50 LT => :1
        EXPIRE k 50 NX GT => -ERR NX and XX, GT or LT options at the same time are not compatible
        EXPIRE k 9223372036854775807 => -ERR invalid expire time in 'expire' command
        RENAME k n => +OK
        PEXPIRETIME n => :1700000050000
        GETEX n PERSIST => $1 2
        TTL n => :-1
        PEXPIREAT n 9223372036854775807 => :1
        EXPIREAT n 1 => :1
        TTL n => :-2",
    );
}

#[test]
fn a_key_lives_for_its_whole_time_whatever_the_wall_clock_does() {
    let mut node = Node::new();
    node.run("SET lock me PX 100");
    node.now.unix_ms += 3_600_000;
    node.wait(100);
    let watch = node.keyspace.watch(b"lock", node.now);
    node.expect("SET lock you NX => $-1");
    node.wait(1);
    assert!(!node.keyspace.is_unchanged(&watch, node.now));
    node.expect("SET lock you NX => +OK");
}

#[test]
fn a_lock_does_not_expire_early_after_a_failover_or_a_move() {
    for is_move in [false, true] {
        let (mut old, mut new) = (Node::new(), Node::new());
        new.now = Now { monotonic_ms: 77_000_000, unix_ms: old.now.unix_ms + 3_600_000 };
        old.run(&format!("SET lock me PXAT {}", old.now.unix_ms + 100));
        if is_move {
            old.effects.clear();
            let mut dump = Dump::new(0..SLOTS as u16);
            assert!(dump.step(&old.keyspace, 999, Some(old.now), &mut old.effects));
        }
        old.send_to(&mut new);
        new.wait(100);
        new.expect("SET lock you NX => $-1");
        new.wait(2);
        new.expect("SET lock you NX => +OK");
    }
}

#[test]
fn a_replica_hides_an_expired_key_but_keeps_it_for_its_primary() {
    let (mut primary, mut replica) = (Node::new(), Node::new());
    replica.keyspace.set_primary(false);
    primary.run("SET lock me PX 100");
    primary.send_to(&mut replica);
    primary.run("PEXPIRE lock 100");
    replica.wait(500);
    replica.maintain();
    replica.expect("GET lock => $-1\nKEYS * => *0");
    primary.send_to(&mut replica);
    replica.expect("GET lock => $2 me");
}

#[test]
fn the_sweep_removes_expired_keys_in_bounded_steps() {
    for prefix in ["", "{tag}"] {
        let mut node = Node::new();
        for index in 0..6000 {
            node.run(&format!("SET {prefix}{index} v PX {}", [10, 1000][index % 2]));
        }
        for remaining in [3000, 0] {
            node.wait(600);
            for _ in 0..40 {
                let before = node.keyspace.len();
                node.maintain();
                assert!(before - node.keyspace.len() <= 500);
            }
            assert_eq!(node.keyspace.len(), remaining);
        }
        assert!(!node.maintain());
        assert_eq!(node.keyspace.stats().used_bytes, 0);
    }
}
