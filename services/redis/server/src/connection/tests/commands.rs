//! Routing, transactions, and the commands of the connection and of the server.

use std::collections::BTreeSet;
use std::sync::Arc;

use synod_election::failover::hosted::Role;
use synod_engine::NodeId;
use synod_redis_keyspace::command::COMMANDS;

use super::{Rig, assert_contains, assert_replies, until};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

#[test]
fn keys_of_other_hosts_and_of_several_slots_are_refused_as_in_redis_cluster() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(client.ask("SET a 1; SET b 2; GET c; GET a"), "OK; OK; MOVED 7365 ::1:7002; 1");
    assert_eq!(client.ask("MGET a {a}x; ASKING; READONLY"), "[1 nil]; OK; OK");
    assert!(client.ask("MGET a b").starts_with("CROSSSLOT "));
    assert_eq!(client.ask("MULTI; GET c; EXEC"), format!("OK; MOVED 7365 ::1:7002; {ABORTED}"));
    assert_replies(&client.ask("MULTI; DEL a; DEL b; EXEC"), "OK; QUEUED; QUEUED; CROSSSLOT ...");
    assert_eq!(client.ask("GET a; EXEC"), "1; ERR EXEC without MULTI");
    assert_eq!(client.ask(r#"EVAL "return redis.call('get', '{a}x') or 7" 1 a"#), "7");
    assert_contains(&client.ask(r#"EVAL "return redis.call('set', 'c', 1)" 1 a"#), "non local key");
}

#[test]
fn a_primary_without_a_lease_answers_no_read_and_a_deposed_one_redirects() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(client.ask("SET a 1; SET b 2"), "OK; OK");
    rig.reassign(|shard| shard.lease = Some(crate::clock::now()));
    let down = "CLUSTERDOWN The cluster is down";
    until("the lease has ended", || {
        client.ask("GET a; GET b; DBSIZE; SET a 1") == format!("{down}; 2; {down}; {down}")
    });
    rig.reassign(|shard| {
        (shard.serial, shard.epoch, shard.role) = (2, 2, Role::None);
        shard.primary = Some(NodeId(2));
    });
    until("the key has moved", || client.ask("GET a") == "MOVED 15495 ::1:7002");
}

#[test]
fn the_map_is_shown_with_one_primary_for_each_host() {
    let rig = Rig::start();
    let (mut client, port) = (rig.connect(), rig.address.port());
    let [one, two] = [1, 2].map(|id| format!("{id:040}"));
    assert_eq!(
        client.ask("CLUSTER NODES"),
        format!(
            "{one} 127.0.0.1:{port}@0 myself,master - 0 0 1 connected 0-5999 12000-16383\n\
             {two} ::1:7002@0 master - 0 0 1 connected 6000-11999\n"
        )
    );
    let me = format!("[127.0.0.1 {port} {one} []]");
    let slots = format!("[[0 5999 {me}] [6000 11999 [::1 7002 {two} []]] [12000 16383 {me}]]");
    assert_eq!(client.ask("CLUSTER SLOTS"), slots);
    assert_contains(&client.ask("CLUSTER SHARDS"), "slots [6000 11999] nodes [[id 0");
    assert_contains(&client.ask("CLUSTER INFO"), "cluster_state:ok\r\n");
    let keys =
        "SET a 1; CLUSTER KEYSLOT a; CLUSTER COUNTKEYSINSLOT 15495; CLUSTER GETKEYSINSLOT 15495 9";
    assert_eq!(client.ask(keys), "OK; 15495; 1; [a]");
    // Clients reject a map with gaps, so an election leaves none.
    rig.reassign(|shard| shard.primary = None);
    assert_eq!(client.ask("CLUSTER SLOTS"), slots);
    assert_contains(&client.ask("CLUSTER INFO"), "cluster_state:fail\r\n");
}

#[test]
fn commands_without_keys_cover_all_shards_of_the_host() {
    let rig = Rig::start();
    let mut client = rig.connect();
    let all = (0..300).map(|number| format!("key{number}"));
    let stored: BTreeSet<_> =
        all.filter(|key| client.ask(&format!("SET {key} 1")) == "OK").collect();
    let words = |text: String| -> Vec<String> {
        text.replace(['[', ']'], "").split_whitespace().map(String::from).collect()
    };
    assert_eq!(client.ask("DBSIZE"), stored.len().to_string());
    assert_eq!(BTreeSet::from_iter(words(client.ask("KEYS *"))), stored);
    for count in [1, 7, 1_000] {
        let (mut cursor, mut seen) = ("0".to_owned(), Vec::new());
        loop {
            let mut reply = words(client.ask(&format!("SCAN {cursor} COUNT {count}")));
            cursor = reply.remove(0);
            seen.extend(reply);
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(BTreeSet::from_iter(seen), stored, "{count}");
    }
    let transaction = "MULTI; FLUSHALL; SET a 1; DBSIZE; EXEC";
    assert_eq!(client.ask(transaction), "OK; QUEUED; QUEUED; QUEUED; [OK OK 1]");
}

#[test]
fn a_forwarded_command_on_all_keys_is_refused_once_a_shard_has_changed_hands() {
    let rig = Rig::start();
    let (mut link, mut client) = (rig.connect(), rig.connect());
    let layout = crate::plain::layout(&rig.host.picture());
    assert_eq!(client.ask("SET a 1; SET b 2"), "OK; OK");
    assert_eq!(link.ask(&format!("CLIENT FORWARD {layout}; DBSIZE")), "OK; 2");

    rig.reassign(|shard| {
        (shard.serial, shard.epoch, shard.role) = (2, 2, Role::None);
        shard.primary = Some(NodeId(2));
    });
    until("the shard has moved", || client.ask("DBSIZE") == "1");
    assert_eq!(link.ask("DBSIZE"), "REFUSED");
}

#[test]
fn a_transaction_runs_whole_or_not_at_all() {
    let rig = Rig::start();
    let (mut client, mut other) = (rig.connect(), rig.connect());
    let mixed = client.ask("MULTI; INCR a; PING; INFO none; CLUSTER KEYSLOT a; INCR a; EXEC");
    assert_eq!(mixed, format!("OK; {}[1 PONG  15495 2]", "QUEUED; ".repeat(5)));
    for refused in ["SUBSCRIBE a", "GET", "AUTH secret"] {
        let replies = client.ask(&format!("MULTI; INCR a; {refused}; INCR a; EXEC"));
        assert_replies(&replies, &format!("OK; QUEUED; ERR ...; QUEUED; {ABORTED}"));
    }
    for (nested, name) in [("MULTI", "multi"), ("WATCH a", "watch")] {
        let error = format!("ERR Command '{name}' not allowed inside a transaction");
        let replies = client.ask(&format!("MULTI; INCR a; {nested}; EXEC"));
        assert_replies(&replies, &format!("OK; QUEUED; {error}; EXECABORT ..."));
    }
    assert_eq!(client.ask("MULTI; INCR a; DISCARD; GET a"), "OK; QUEUED; OK; 2");
    for (change, outcome) in [("GET b", "[3]"), ("SET b 1", "nil")] {
        assert_eq!(client.ask("WATCH b"), "OK");
        other.ask(change);
        assert_eq!(client.ask("MULTI; INCR a; EXEC"), format!("OK; QUEUED; {outcome}"));
    }
    assert_eq!(client.ask("WATCH a; UNWATCH; INCR a; MULTI; EXEC"), "OK; OK; 4; OK; []");
}

#[test]
fn a_watch_does_not_outlive_its_primary_s_epoch() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(client.ask("WATCH a"), "OK");
    rig.reassign(|shard| (shard.serial, shard.epoch) = (2, 3));
    let is_applied =
        || rig.host.reports.borrow().copies.iter().any(|copy| copy.election.serial == 2);
    until("the new epoch has begun", is_applied);
    assert_eq!(client.ask("MULTI; SET a 1; EXEC"), "OK; QUEUED; nil");
}

#[test]
fn hello_switches_the_protocol_and_no_password_is_accepted_unchecked() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_contains(&client.ask("HELLO 3 AUTH ann secret"), "ERR AUTH needs TLS");
    assert_contains(&client.ask("AUTH secret"), "ERR AUTH needs TLS");
    assert_contains(&client.ask("AUTH default secret"), "ERR AUTH needs TLS");
    assert_eq!(client.ask(r#"AUTH default """#), "OK");
    assert_contains(&client.ask(r#"HELLO 2 AUTH default """#), "proto 2");
    assert_contains(&client.ask("HELLO 4"), "NOPROTO");
    assert_contains(&client.ask("HELLO"), "[server redis version 7.2.4 proto 2 id ");
    assert_contains(&client.ask("HELLO 3 SETNAME web"), "{server redis version 7.2.4 proto 3 id ");
    assert_eq!(client.ask("HSET a f 1; HGETALL a; CLIENT GETNAME"), "1; {f 1}; web");
    assert_contains(&client.ask("CLIENT SETINFO LIB-NAME py; CLIENT LIST"), "resp=3 lib-name=py");
    assert_eq!(client.ask("SELECT 0; QUIT; PING"), "OK; OK; closed");
}

#[test]
fn config_set_applies_a_setting_or_refuses_it() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(client.ask("CONFIG SET appendonly no hash-max-listpack-value 9"), "OK");
    assert_contains(&client.ask("CONFIG SET maxmemory 1 appendonly yes"), "'appendonly'");
    assert_contains(&client.ask("CONFIG SET requirepass x"), "Unknown option");
    assert_eq!(
        client.ask("CONFIG GET maxmemory hash*listpack-value"),
        "[maxmemory 0 hash-max-listpack-value 9]"
    );
    assert_eq!(
        client.ask("SET a 1; CONFIG SET maxmemory 2b maxmemory-policy noeviction"),
        "OK; OK"
    );
    assert!(client.ask("SET a 2").starts_with("OOM "));
    assert_replies(&client.ask("MULTI; DEL a; SET a 2; EXEC"), "OK; QUEUED; QUEUED; EXECABORT ...");
    assert_eq!(client.ask("GET a"), "1");
}

#[test]
fn every_command_answers_any_number_of_arguments_and_others_are_refused_by_name() {
    let rig = Rig::start();
    let mut client = rig.connect();
    // The excluded commands change how the connection answers.
    let is_plain =
        |name: &str| !["quit", "multi", "monitor"].contains(&name) && !name.ends_with("subscribe");
    for command in COMMANDS.iter().filter(|command| is_plain(command.name)) {
        for count in 0..6 {
            let line = format!("{}{}", command.name, " {a}".repeat(count));
            assert!(client.ask(&format!("{line}; ECHO next")).ends_with("; next"), "{line}");
            let queued = client.ask(&format!("MULTI; {line}; EXEC; ECHO next"));
            assert!(queued.ends_with("; next"), "{line}: {queued}");
        }
    }
    for (line, name) in [
        ("GEOADD a 1 1 x", "'GEOADD'"),
        ("CLUSTER MEET a 1", "'MEET'"),
        ("CLIENT PAUSE 1", "'PAUSE'"),
    ] {
        assert_contains(&client.ask(line), name);
    }
}

#[test]
fn a_restriction_holds_in_transactions_and_scripts() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(
        client.ask("CLIENT RESTRICT TO read {a}r write {a}w; SET {a}w 1; GET {a}r"),
        "OK; OK; nil"
    );
    assert_eq!(client.ask("KEYS {a}r*; SCAN 12000 MATCH {a}r*"), "[]; [0 []]");
    let script = r#"EVAL "return redis.call('get', '{a}w')" 1 {a}r"#;
    for line in [
        "GET {a}w",
        "SET {a}w 2 GET",
        "INCR {a}w",
        "DEL {a}w {a}r",
        "KEYS {a}*",
        "FLUSHALL",
        script,
    ] {
        assert_contains(&client.ask(line), "NOPERM");
    }
    assert_contains(&client.ask("SCAN 0 MATCH {a}r* MATCH *"), "NOPERM");
    let denied = client.ask("MULTI; SET {a}w 2; SET {a}r 2; EXEC");
    assert_replies(&denied, &format!("OK; QUEUED; NOPERM ...; {ABORTED}"));
    assert_replies(&client.ask("MULTI; CLIENT RESTRICT; EXEC"), &format!("OK; ERR ...; {ABORTED}"));
    assert_eq!(client.ask("CLIENT RESTRICT; GET {a}w"), "OK; 1");
}

#[test]
fn a_cursor_of_another_host_begins_its_slot_again() {
    let rig = Rig::start();
    let mut client = rig.connect();
    let pairs: String = (0..100).map(|number| format!(" {{a}}{number} 1")).collect();
    assert_eq!(client.ask(&format!("MSET{pairs}")), "OK");
    let first = client.ask("SCAN 15495 COUNT 50");
    let cursor: u64 = first[1..].split(' ').next().unwrap().parse().unwrap();
    let mut count = |cursor| client.ask(&format!("SCAN {cursor} COUNT 999")).matches("{a}").count();
    assert_eq!(count(cursor), 100 - first.matches("{a}").count());
    assert_eq!(count(cursor ^ (1 << 50)), 100);
}

#[test]
fn info_has_the_average_lifetime() {
    let rig = Rig::start();
    let mut client = rig.connect();
    client.ask("SET a 1 EX 1000; SET b 1 EX 3000; SET c 1");
    let info = client.ask("INFO keyspace");
    let ttl_ms: u64 = info.split_once("avg_ttl=").unwrap().1.trim().parse().unwrap();
    assert!((1_900_000..=2_000_000).contains(&ttl_ms), "{info}");
}

#[test]
fn commands_and_the_calls_of_scripts_are_observed() {
    let rig = Rig::start();
    let (mut client, mut monitor) = (rig.connect(), rig.connect());
    assert_eq!(monitor.ask("MONITOR"), "OK");
    assert_replies(&client.ask("NOPE secret; GET"), "ERR unknown ...; ERR wrong ...");
    assert_eq!(client.ask("EVAL return(redis.call([[incr]],KEYS[1])) 1 a"), "1");
    assert_contains(&monitor.receive(), "\"EVAL\"");
    assert_contains(&monitor.receive(), "[0 lua] \"incr\" \"a\"");

    assert_replies(&client.ask("LPOP a; LPOP {a}2; MGET a b"), "WRONGTYPE ...; nil; CROSSSLOT ...");
    let info = client.ask("INFO commandstats errorstats");
    for part in [
        "cmdstat_lpop:calls=2,",
        "failed_calls=1",
        "cmdstat_mget:calls=0,",
        "errorstat_CROSSSLOT:count=1",
    ] {
        assert_contains(&info, part);
    }
    assert!(!client.ask("INFO").contains("cmdstat"));
    assert_contains(&client.ask("LATENCY HISTOGRAM lpop"), "[lpop [calls 2 histogram_usec [");
}

#[test]
fn memory_is_shared_by_slots_and_safe_mode_never_evicts() {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(client.ask("CONFIG SET maxmemory 1m maxmemory-policy allkeys-random"), "OK");
    // The shard of `a` has 71 % of the host's slots.
    assert_eq!(client.ask("SETRANGE a 550000 x; SET {a}2 1; EXISTS a"), "550001; OK; 1");
    rig.picture.send_modify(|picture| Arc::make_mut(&mut Arc::make_mut(picture).map).safe = true);
    assert_eq!(client.ask("CONFIG GET maxmemory-policy"), "[maxmemory-policy noeviction]");
}
