//! The packed forms of hashes, sets and streams, against simple models.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Node, Random};

/// Names that change the form of a set: integers of each width, and texts that resemble them.
fn name(random: &mut Random, seed: u64, count: usize) -> String {
    let number = random.below(count) as i64;
    match random.below(200) {
        0 if seed % 2 == 1 => {
            ["007", "-0", "+1", "word", "9223372036854775808"][random.below(5)].into()
        }
        1 => [i64::MIN, i64::MAX][random.below(2)].to_string(),
        2..10 => ([1, -1][random.below(2)] * ((128i64 << (8 * random.below(7))) + number % 3 - 1))
            .to_string(),
        _ => (number - 20).to_string(),
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn hashes_and_sets_agree_with_a_model_across_the_limits_of_their_forms() {
    for seed in 0..24 {
        let (mut node, mut random) = (Node::new(), Random(seed));
        let (mut hash, mut set) = (BTreeMap::new(), BTreeSet::new());
        let count = [3, 150, 900][seed as usize % 3];
        for step in 0..3 * count + 100 {
            let names = [(); 2].map(|()| name(&mut random, seed, count));
            let [first, second] = &names;
            let length = if seed % 4 == 3 && random.below(50) == 0 { 9_000 } else { 4 };
            let value = "v".repeat(1 + random.below(length));
            let before = hash.len();
            let lines = if random.below(4) == 0 {
                hash.retain(|name, _| !names.contains(name));
                set.retain(|name| !names.contains(name));
                [format!("HDEL h {first} {second}"), format!("SREM s {first} {second}")]
            } else {
                hash.extend(names.clone().map(|name| (name, value.clone())));
                set.extend(names.clone());
                [
                    format!("HSET h {first} {value} {second} {value}"),
                    format!("SADD s {first} {second}"),
                ]
            };
            for line in lines {
                assert_eq!(
                    node.run(&line),
                    format!(":{}", hash.len().abs_diff(before)),
                    "seed {seed}"
                );
            }

            let other = name(&mut random, seed, count);
            node.expect(&format!(
                "HSTRLEN h {other} => :{}\nSISMEMBER s {other} => :{}",
                hash.get(&other).map_or(0, String::len),
                u8::from(set.contains(&other))
            ));
            if step % 50 == 0 {
                node.run(["EXPIRE s 9", "PERSIST s"][random.below(2)]);
                let pairs = node.strings("HGETALL h");
                let pairs = pairs.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone()));
                assert!(BTreeMap::from_iter(pairs) == hash, "seed {seed}");
                assert_eq!(
                    node.strings("SORT s ALPHA"),
                    Vec::from_iter(set.clone()),
                    "seed {seed}"
                );
                assert!(BTreeSet::from_iter(node.strings("SMEMBERS s")) == set, "seed {seed}");
                assert!(node.strings("SRANDMEMBER s -3").iter().all(|name| set.contains(name)));
            }
        }
        node.run("DEL h s");
        assert_eq!(node.keyspace.stats().used_bytes, 0);
    }
}

type Id = (u64, u64);

fn text((ms, sequence): Id) -> String {
    format!("{ms}-{sequence}")
}

#[derive(Clone, Default)]
struct Stream {
    entries: BTreeMap<Id, String>,
    /// The consumer of each pending entry.
    pending: BTreeMap<Id, usize>,
    added: Vec<Id>,
}

impl Stream {
    fn any_id(&self, random: &mut Random) -> Id {
        self.added.get(random.below(self.added.len() + 1)).copied().unwrap_or((0, 1))
    }

    /// Makes a random change, and returns its command.
    fn change(&mut self, random: &mut Random) -> String {
        let (id, consumer) = (self.any_id(random), random.below(2));
        match random.below(200) {
            0 => {
                let kept = self.entries.len() / 10 * 9;
                while self.entries.len() > kept {
                    self.entries.pop_first();
                }
                format!("XTRIM x MAXLEN {kept}")
            }
            1..20 => {
                self.entries.remove(&id);
                format!("XDEL x {}", text(id))
            }
            20..40 => {
                self.pending.remove(&id);
                format!("XACK x g {}", text(id))
            }
            // Claims insert pending entries in any order.
            40..110 => {
                match self.entries.contains_key(&id) {
                    true => self.pending.insert(id, consumer),
                    false => self.pending.remove(&id),
                };
                format!("XCLAIM x g {consumer} 0 {} FORCE JUSTID", text(id))
            }
            _ => {
                let (ms, sequence) = self.added.last().copied().unwrap_or((1, 0));
                let later = [(ms, sequence + 1), (ms + 1, 0), (ms + (1 << 40), u64::MAX / 2)];
                let id = later[random.below(3)];
                let length = if random.below(40) == 0 { 6_000 } else { 9 };
                let value = "v".repeat(1 + random.below(length));
                let fields = ["a 1 b", "a 1 b", "a 2 c", "a", "a 1 b 2 c"][random.below(5)];
                self.entries.insert(id, format!("{fields} {value}"));
                self.added.push(id);
                format!("XADD x {} {fields} {value}", text(id))
            }
        }
    }

    fn check(&self, node: &mut Node, first: Id, last: Id) {
        let entries = self.entries.range(first..=last);
        let mut entries =
            Vec::from_iter(entries.map(|(id, fields)| format!("{} {fields}", text(*id))));
        let (start, end) = (text(first), text(last));
        assert!(node.strings(&format!("XRANGE x {start} {end}")).join(" ") == entries.join(" "));
        entries.reverse();
        assert!(node.strings(&format!("XREVRANGE x {end} {start}")).join(" ") == entries.join(" "));
        assert_eq!(node.run("XLEN x"), format!(":{}", self.entries.len()));

        for (filter, owners) in [("", 0..2), (" 0", 0..1), (" 1", 1..2)] {
            let found = node.strings(&format!("XPENDING x g {start} {end} 9999{filter}"));
            let pending =
                self.pending.range(first..=last).filter(|(_, owner)| owners.contains(*owner));
            let expected = pending.map(|(id, owner)| format!("{} {owner}", text(*id)));
            assert!(found.chunks(4).map(|parts| parts[..2].join(" ")).eq(expected));
        }
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_stream_agrees_with_a_model_through_changes_and_their_undo() {
    for seed in 0..6 {
        let (mut node, mut random, mut model) = (Node::new(), Random(seed), Stream::default());
        node.run("XGROUP CREATE x g 0 MKSTREAM");
        node.keyspace.start_journal();
        for _ in 0..30 {
            let (mark, before) = (node.keyspace.mark(), model.clone());
            for _ in 0..150 {
                let reply = node.run(&model.change(&mut random));
                assert!(!reply.starts_with('-'), "{reply}");
            }
            if random.below(3) == 0 {
                node.keyspace.take_back(mark);
                model = before;
            }
            let (one, other) = (model.any_id(&mut random), model.any_id(&mut random));
            model.check(&mut node, one.min(other), one.max(other));
        }
        model.check(&mut node, (0, 0), (u64::MAX, u64::MAX));
    }
}

/// Nodes of different versions compare their digests. The number is from one without packed forms.
#[test]
fn the_digest_does_not_depend_on_the_forms_in_memory() {
    let mut node = Node::new();
    for line in
        include_str!("families.txt").lines().chain(["XREADGROUP GROUP g cy STREAMS e > => "])
    {
        node.run(line.split_once(" => ").unwrap().0);
    }
    node.run("SADD words a 1 b");
    assert_eq!(node.digest(), 4_122_595_879_411_709_098);
}
