//! Effects, and copies of slots.

use std::collections::BTreeSet;

use synod_redis_keyspace::{Config, Dump, MalformedEffects, Now, SLOTS, filter_effects, key_slot};

use crate::{Node, Random};

const WRITES: &[&str] = &[
    "SET K N",
    "SET K N PX N0",
    "SET K N KEEPTTL",
    "INCR K",
    "APPEND K N",
    "SETRANGE K N x",
    "DEL K",
    "RENAME K K",
    "PEXPIRE K N0",
    "PERSIST K",
    "HSET K N N N N",
    "HSET K N N N N",
    "HINCRBY K N N",
    "HDEL K N N",
    "LPUSH K N N",
    "RPUSH K N N N",
    "LPOP K",
    "RPOP K 2",
    "LTRIM K 1 -2",
    "GETDEL K",
    "SADD K N N",
    "SPOP K",
    "SUNIONSTORE K K K",
    "ZADD K N N N N",
    "ZPOPMIN K",
    "ZUNIONSTORE K 2 K K",
    "LINSERT K BEFORE N N",
    "LREM K 0 N",
    "LSET K 0 N",
    "LMOVE K K LEFT RIGHT",
    "SETBIT K N0 1",
    "XADD K MAXLEN 3 * N N",
    "XGROUP CREATE K g 0 MKSTREAM",
    "XREADGROUP GROUP g N COUNT 1 STREAMS K >",
];

fn write_randomly(node: &mut Node, random: &mut Random) {
    let template = WRITES[random.below(WRITES.len())];
    let parts = template.split(' ').map(|word| match word {
        "K" => format!("{{{}}}{}", ["a", "b"][random.below(2)], random.below(40)),
        "N" | "N0" => word.replace('N', &(1 + random.below(9)).to_string()),
        _ => word.to_owned(),
    });
    node.run(&parts.collect::<Vec<_>>().join(" "));
}

/// The keys that match `pattern`, with their values and whether they expire.
fn contents(node: &mut Node, pattern: &str) -> Vec<String> {
    let mut keys = node.strings(&format!("KEYS {pattern}"));
    keys.sort();
    let describe = |key| {
        let reads = [
            "GET K",
            "LRANGE K 0 -1",
            "SORT K ALPHA",
            "ZRANGE K 0 -1 WITHSCORES",
            "XRANGE K - +",
            "XPENDING K g",
        ];
        let values = reads.map(|read| node.run(&read.replace('K', key)));
        // A field that comes back may have another place.
        let fields = BTreeSet::from_iter(
            node.strings(&format!("HGETALL {key}")).chunks(2).map(|pair| pair.join("=")),
        );
        format!("{key} {values:?} {fields:?} {}", node.run(&format!("TTL {key}")) == ":-1")
    };
    keys.iter().map(String::as_str).map(describe).collect()
}

#[test]
fn the_journal_takes_back_every_kind_of_write() {
    let (mut node, mut random) = (Node::new(), Random(2));
    node.keyspace.start_journal();
    for round in 0..100 {
        (0..20).for_each(|_| write_randomly(&mut node, &mut random));
        let (mark, before) = (node.keyspace.mark(), contents(&mut node, "*"));
        (0..50).for_each(|_| write_randomly(&mut node, &mut random));
        if round % 10 == 0 {
            node.run("FLUSHDB");
        }
        node.keyspace.undo(mark, &mut Vec::new());
        assert_eq!(contents(&mut node, "*"), before, "round {round}");
    }
}

#[test]
fn large_keys_are_copied_in_small_pieces_while_they_change() {
    let writes = [
        "HSET h N N",
        "SADD s N",
        "ZADD z N N",
        "RPUSH l N",
        "XADD x * N N",
        "APPEND t N",
        "HDEL h N",
        "SREM s N",
        "ZREM z N",
        "LPOP l",
        "LPUSH l N",
    ];
    let (mut source, mut target, mut random) = (Node::new(), Node::new(), Random(3));
    target.keyspace.set_primary(false);
    // `N` stands for a number.
    let mut write = |node: &mut Node, kinds: usize| {
        node.run(&writes[random.below(kinds)].replace(" N", &format!(" {}", random.below(20_000))))
    };
    (0..18_000).for_each(|_| drop(write(&mut source, 6)));
    source.effects.clear();

    let (mut dump, mut is_last) = (Dump::new(0..SLOTS as u16), false);
    while !is_last {
        let mut piece = Vec::new();
        is_last = dump.step(&source.keyspace, 2_000, None, &mut piece);
        assert!(piece.len() < 20_000, "{}", piece.len());
        target.keyspace.apply(&piece, Now::default()).unwrap();
        (0..5).for_each(|_| drop(write(&mut source, writes.len())));
        source.send_to(&mut target);
    }
    for read in
        ["SORT s", "ZRANGE z 0 -1 WITHSCORES", "LRANGE l 0 -1", "XRANGE x - +", "GET t", "HLEN h"]
    {
        assert!(target.run(read) == source.run(read), "{read}");
    }
}

#[test]
fn a_replica_follows_its_primary() {
    let mut primary = Node::new();
    let mut replica = Node::with(Config { seed: [1, 2, 3, 4], ..Config::default() });
    replica.keyspace.set_primary(false);
    let mut random = Random(1);
    for round in 0..100 {
        for _ in 0..50 {
            write_randomly(&mut primary, &mut random);
            primary.wait(1);
        }
        if round % 40 == 39 {
            primary.run("FLUSHALL");
        }
        while primary.maintain() {}
        primary.send_to(&mut replica);
        assert_eq!(contents(&mut primary, "*"), contents(&mut replica, "*"), "round {round}");
    }
}

#[test]
fn a_slot_is_copied_exactly_while_writes_go_on() {
    let slot = key_slot(b"a");
    for seed in 0..40 {
        let (mut source, mut target, mut random) = (Node::new(), Node::new(), Random(seed));
        for _ in 0..300 {
            write_randomly(&mut source, &mut random);
        }
        source.keyspace.set_sharded();

        let (mut dump, mut stream) = (Dump::new(slot..slot + 1), Vec::new());
        while !dump.step(&source.keyspace, 1, Some(source.now), &mut stream) {
            source.effects.clear();
            (0..random.below(6)).for_each(|_| write_randomly(&mut source, &mut random));
            let start = stream.len();
            filter_effects(&source.effects, |other| other == slot, &mut stream);
            dump.observe(&stream[start..]);
        }
        target.keyspace.apply(&stream, target.now).unwrap();
        assert_eq!(contents(&mut source, "{a}*"), contents(&mut target, "*"), "seed {seed}");
    }
}

/// A write to one of few keys. Many of them are large, and are renamed while they are copied.
fn write_or_rename(node: &mut Node, random: &mut Random) {
    let [key, other] =
        [(); 2].map(|()| format!("{{{}}}{}", ["a", "b"][random.below(2)], random.below(8)));
    let many = |pattern: &str| {
        String::from_iter((0..600).map(|item| pattern.replace('N', &item.to_string())))
    };
    let lines = match random.below(40) {
        0 => vec![format!("HSET {key}{}", many(" N N"))],
        1 => vec![format!("RPUSH {key}{}", many(" N 7"))],
        2 => vec![format!("SADD {key}{}", many(" N"))],
        3 => vec![format!("ZADD {key}{}", many(" N N"))],
        4 => vec![format!("XADD {key} * f v"); 300],
        5 => vec![format!("LREM {key} {} 7", [20, -20][random.below(2)])],
        6..12 => vec![format!("RENAMENX {key} {other}")],
        12..14 => vec![format!("RENAME {key} {other}")],
        _ => {
            let words = WRITES[random.below(WRITES.len())].split(' ').map(|word| match word {
                "K" => key.clone(),
                "N" | "N0" => word.replace('N', &(1 + random.below(9)).to_string()),
                _ => word.to_owned(),
            });
            vec![Vec::from_iter(words).join(" ")]
        }
    };
    for line in lines {
        node.run(&line);
    }
}

/// This is the durable mode's snapshot: it ends with the undo of the changes that are not committed.
#[test]
#[ignore = "ci: computes for several seconds"]
fn a_copy_and_a_digest_are_exact_while_keys_are_renamed_and_changes_are_undone() {
    for seed in 0..60 {
        let (mut source, mut random) = (Node::new(), Random(seed));
        let mut target = Node::with(Config { seed: [1, 2, 3, 4], ..Config::default() });
        (0..150).for_each(|_| write_or_rename(&mut source, &mut random));
        let committed = source.digest();
        source.keyspace.start_journal();
        (0..random.below(20)).for_each(|_| write_or_rename(&mut source, &mut random));
        source.effects.clear();
        source.keyspace.begin_digest();

        let (mut dump, mut piece) = (Dump::new(0..SLOTS as u16), Vec::new());
        while !dump.step(&source.keyspace, 500, None, &mut piece) {
            target.keyspace.apply(&std::mem::take(&mut piece), Now::default()).unwrap();
            source.keyspace.step_digest(1);
            let mark = source.keyspace.mark();
            (0..random.below(6)).for_each(|_| write_or_rename(&mut source, &mut random));
            match random.below(8) {
                // The target gets no effects of a script that was stopped.
                0 => {
                    source.run(["FLUSHDB", "PING"][random.below(2)]);
                    source.keyspace.take_back(mark);
                    source.effects.clear();
                }
                1 => source.keyspace.undo(mark, &mut piece),
                _ => {}
            }
            dump.observe(&source.effects);
            dump.observe(&piece);
            source.send_to(&mut target);
        }
        target.keyspace.apply(&piece, Now::default()).unwrap();
        assert!(contents(&mut source, "*") == contents(&mut target, "*"), "seed {seed}");
        assert_eq!(source.keyspace.step_digest(usize::MAX), Some(Some(committed)), "seed {seed}");

        let mut undo = Vec::new();
        source.keyspace.undo(0, &mut undo);
        target.keyspace.apply(&undo, Now::default()).unwrap();
        assert_eq!([source.digest(), target.digest()], [committed; 2], "seed {seed}");
    }
}

#[test]
fn a_slot_is_copied_exactly_while_keys_are_renamed_within_it_and_across_its_border() {
    let slot = key_slot(b"a");
    for seed in 0..20 {
        let (mut source, mut target, mut random) = (Node::new(), Node::new(), Random(seed));
        source.keyspace.set_sharded();
        (0..150).for_each(|_| write_or_rename(&mut source, &mut random));

        let (mut dump, mut stream) = (Dump::new(slot..slot + 1), Vec::new());
        while !dump.step(&source.keyspace, 200, Some(source.now), &mut stream) {
            source.effects.clear();
            (0..random.below(20)).for_each(|_| write_or_rename(&mut source, &mut random));
            let start = stream.len();
            filter_effects(&source.effects, |other| other == slot, &mut stream);
            dump.observe(&stream[start..]);
        }
        target.keyspace.apply(&stream, target.now).unwrap();
        assert!(contents(&mut source, "{a}*") == contents(&mut target, "*"), "seed {seed}");
    }
}

#[test]
fn a_scan_misses_nothing_when_it_continues_on_another_copy() {
    for (write, scan) in [
        ("SET {t}N v", "SCAN C"),
        ("SET N v", "SCAN C"),
        ("HSET h N v", "HSCAN h C NOVALUES"),
        ("SADD s N", "SSCAN s C"),
        ("ZADD z 0 N", "ZSCAN z C NOSCORES"),
    ] {
        let mut old = Node::new();
        let mut new = Node::with(Config { seed: [1, 2, 3, 4], ..Config::default() });
        for index in 0..1000 {
            old.run(
                &write.replace(" N", &format!(" {index}")).replace("}N", &format!("}}{index}")),
            );
        }
        old.send_to(&mut new);
        let mut names = old.strings(&(scan.replace(" C", " 0") + " COUNT 500"));
        let cursor: u64 = names.remove(0).parse().unwrap();
        assert!(cursor != 0 && cursor < 1 << f64::MANTISSA_DIGITS, "{scan}");
        let rest = new.strings(&(scan.replace(" C", &format!(" {cursor}")) + " COUNT 9999"));
        assert_eq!(rest[0], "0");
        assert_eq!(BTreeSet::from_iter(names.iter().chain(&rest[1..])).len(), 1000, "{write}");
    }
}

#[test]
fn a_hidden_slot_is_left_alone() {
    let mut node = Node::new();
    node.run("SET a 1 PX 1");
    node.keyspace.set_hidden(key_slot(b"a"), true);
    node.expect("DBSIZE => :0\nKEYS * => *0\nSCAN 0 => *2 $1 0 *0\nFLUSHALL => +OK");
    node.wait(10);
    node.maintain();
    assert_eq!(node.keyspace.keys_in_slot(key_slot(b"a"), 10), [b"a"]);
}

#[test]
fn truncated_effects_are_refused() {
    let mut node = Node::new();
    node.run("HSET key field value");
    for length in 1..node.effects.len() {
        assert_eq!(node.keyspace.apply(&node.effects[..length], node.now), Err(MalformedEffects));
    }
}
