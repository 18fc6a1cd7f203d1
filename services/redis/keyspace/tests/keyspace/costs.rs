//! A command whose cost in Redis does not depend on the size of a value has no such cost here.
//!
//! `costs.txt` lists the commands. `=> keeps` marks those that delete a large value: the journal keeps
//! it, and only the undo for another copy must carry it.

use synod_redis_keyspace::Kind;
use synod_redis_keyspace::command::COMMANDS;

use crate::Node;
use crate::memory::measure;

/// The commands that read or write a whole value in Redis too, or concern no value of this keyspace.
const OTHERS: &str = "lcs bitop copy keys dump restore sort sort_ro hgetall hkeys hvals smembers \
    sunion sunionstore zunion zunionstore move ping echo time";

fn filled(items: usize) -> Node {
    let mut node = Node::new();
    node.run(&format!("SETRANGE t {} v", 40 * items));
    for line in ["SET short 1", "SADD few 1 2 new", "XGROUP CREATE x busy 0 MKSTREAM"] {
        node.run(line);
    }
    node.run(&format!(
        "PFADD p{}",
        String::from_iter((0..5_000 + items).map(|item| format!(" {item}")))
    ));
    for item in 1..=items {
        let list_item = if item % (items / 20) == 0 { "mark" } else { "N" };
        let push = format!("RPUSH l {list_item}");
        let consumer = "XGROUP CREATECONSUMER x busy N";
        for line in ["HSET h N N", "SADD s N", "ZADD z N N", "XADD x N f N", &push, consumer] {
            node.run(&line.replace(" N", &format!(" {item}")));
        }
    }
    for line in ["XREADGROUP GROUP busy all STREAMS x >", "XGROUP CREATE x fresh 0", "EXPIRE h 99"]
    {
        node.run(line);
    }
    node.run("XGROUP CREATE x lonely 0");
    node.run("XREADGROUP GROUP lonely all STREAMS x >");
    node.keyspace.start_journal();
    node
}

/// The bytes of the effects, of their undo for a snapshot, and of all allocations with the local undo.
fn cost(node: &mut Node, line: &str) -> [usize; 3] {
    let (line, keeps) = line.strip_suffix(" => keeps").map_or((line, false), |line| (line, true));
    let mut attempt = || {
        let (mark, mut undo) = (node.keyspace.mark(), Vec::new());
        node.effects = Vec::new();
        let heap = measure(|| {
            let reply = node.run(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
            if !keeps {
                node.keyspace.write_undo(mark, &mut undo);
            }
            node.keyspace.take_back(mark);
        });
        [node.effects.len(), undo.len(), heap.total_bytes]
    };
    // The first attempt may grow a buffer, whose cost is amortised.
    attempt();
    attempt()
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn no_command_costs_more_on_values_that_are_100_times_larger() {
    let (mut small, mut large) = (filled(320), filled(32_000));
    let mut failures = Vec::new();
    for line in include_str!("costs.txt").lines() {
        // Numbers are longer in the large values, and the blocks of streams are differently full.
        let slack = [16, 16, 8_000];
        let (small, large) = (cost(&mut small, line), cost(&mut large, line));
        if (0..3).any(|index| large[index] > 2 * small[index] + slack[index]) {
            failures.push(format!("{line}: {small:?} and {large:?}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn pfcount_decodes_a_value_once_until_it_changes() {
    let mut node = Node::new();
    node.keyspace.start_journal();
    for (change, count) in [
        ("PFADD p a b", ":2"),
        ("PFADD p c", ":3"),
        ("PFADD q a", ":3"),
        ("RENAME q p", ":1"),
        ("FLUSHALL", ":0"),
        ("PFADD p a b c d", ":4"),
    ] {
        node.run(change);
        let value = node.run("GET p");
        assert_eq!(node.run("PFCOUNT p"), count, "{change}");
        // The decoded registers take 16 KiB.
        assert!(measure(|| assert_eq!(node.run("PFCOUNT p"), count)).total_bytes < 1_000);
        assert_eq!(node.run("GET p"), value, "a count leaves the replicas equal");
    }

    node.keyspace.take_back(1);
    node.expect("PFCOUNT p => :2");
}

#[test]
fn the_table_of_costs_has_every_command() {
    let listed = include_str!("costs.txt").lines().filter_map(|line| line.split(' ').next());
    let listed = Vec::from_iter(listed.chain(OTHERS.split(' ')).map(str::to_lowercase));
    let data = COMMANDS.iter().filter(|command| command.kind == Kind::Data);
    let missing = data.map(|command| command.name.to_owned()).filter(|name| !listed.contains(name));
    assert_eq!(Vec::from_iter(missing), [""; 0]);
}

#[test]
fn a_digest_copies_no_value_whose_rename_or_deletion_is_in_the_journal() {
    let mut node = filled(6_000);
    let before = node.digest();
    for line in ["RENAME l new", "RENAME new z", "DEL t x", "SET x 1"] {
        node.run(line);
    }
    assert!(measure(|| node.keyspace.begin_digest()).total_bytes < 20_000);
    assert_eq!(node.digest(), before);
}
