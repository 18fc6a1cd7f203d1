//! `RENAME`, `MOVE` and `SWAPDB` of large values, which the log names instead of carrying them.

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Now, Protocol, Reply};

use super::*;
use crate::Time;

/// A command that changes or moves one of few keys in one of few databases.
fn random_line(random: &mut Random) -> String {
    let [kind, first, second, key, other] = [24, 3, 3, 6, 6].map(|bound| random.bits() % bound);
    let many = String::from_iter((0..300).map(|item| format!(" {item} {item}")));
    let command = match kind {
        0 | 1 => format!("RPUSH {key}{many}"),
        2 | 3 => format!("ZADD {key}{many}"),
        4 => format!("SET {key} {other} EX 9999"),
        5 => format!("RENAME {key} {other}"),
        6..10 => format!("RENAMENX {key} {other}"),
        10..16 => format!("MOVE {key} {second}"),
        16..18 => format!("SWAPDB {first} {second}"),
        18..20 => format!("LPOP {key} {other}"),
        20..22 => format!("ZINCRBY {key} 1 {other}"),
        // The reply is too long, so the script is undone.
        _ => format!(
            "EVAL redis.pcall('move',{key},{second});redis.call('del',{other});\
             redis.call('swapdb',{first},{second});redis.call('set',{key},1);\
             return(string.rep('x',200000)) 0"
        ),
    };
    format!("SELECT {first}; {command}")
}

impl Pair {
    fn commit_into(&mut self, log: &mut Vec<Bytes>) -> bool {
        log.extend(self.pending.front().map(|(_, entry)| entry.clone()));
        self.commit()
    }

    /// The log refuses all proposals. The gateway repeats their requests at `elapsed_ms`.
    fn refuse(&mut self, elapsed_ms: u64) {
        for (ticket, _) in std::mem::take(&mut self.pending) {
            self.leader.proposed(ticket, Fate::Refused);
        }
        self.leader.set_time(Time { elapsed_ms, wall_ms: elapsed_ms });
        self.leader.tick();
        self.take_outputs();
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_snapshot_is_exact_while_large_keys_cross_databases_and_are_undone() {
    for seed in 0..60 {
        let (mut pair, mut random, mut log) = (Pair::new(seed), Random::new(seed), Vec::new());
        (0..60).for_each(|_| pair.run(&random_line(&mut random)));
        while pair.commit_into(&mut log) {}

        let is_at_leader = seed % 3 != 0;
        let id = if is_at_leader { &mut pair.leader } else { &mut pair.follower }.begin_snapshot();
        let mut chunks = Vec::new();
        while let Some(chunk) =
            if is_at_leader { &mut pair.leader } else { &mut pair.follower }.next_chunk(id, 1_000)
        {
            chunks.push(chunk);
            assert!(chunks.len() < 2_000, "renames do not keep the snapshot from ending");
            pair.run(&random_line(&mut random));
            match random.bits() % 12 {
                0 => pair.refuse(3_000 * chunks.len() as u64),
                1..4 => while pair.commit_into(&mut log) {},
                _ => {}
            }
        }
        while pair.commit_into(&mut log) {}

        let mut restored = server(3);
        restored.install(State::restore([3; 4], chunks.into_iter()).unwrap());
        (1..).zip(&log).for_each(|(index, entry)| restored.apply(index, entry).unwrap());
        let expected = digest(&mut pair.follower, pair.index).unwrap();
        assert_eq!(digest(&mut pair.leader, pair.index).unwrap(), expected, "seed {seed}");
        assert_eq!(digest(&mut restored, pair.index).unwrap(), expected, "seed {seed}");
    }
}

/// A pair with a list of `megabytes` in the key `big`.
fn with_list(megabytes: usize) -> Pair {
    let (mut pair, item) = (Pair::new(0), vec![0; 1 << 20]);
    for server in [&mut pair.leader, &mut pair.follower] {
        for _ in 0..megabytes {
            server.state.database(0).execute(
                Command::find(b"RPUSH").unwrap(),
                &[b"RPUSH", b"big", &item],
                Now::default(),
                &mut Reply::new(&mut Vec::new(), Protocol::Resp2),
                &mut Vec::new(),
            );
        }
    }
    pair
}

#[test]
fn moving_a_large_list_writes_little_to_the_log() {
    let mut pair = with_list(80);
    for (line, database, key) in [
        ("RENAME big a", 0, "a"),
        ("EVAL redis.call('rename','a','b');redis.call('set','c',1) 0", 0, "b"),
        ("MOVE b 1", 1, "b"),
        ("SWAPDB 1 2", 2, "b"),
    ] {
        let mut log = Vec::new();
        pair.run(line);
        while pair.commit_into(&mut log) {}
        assert!(log.concat().len() < 300, "{line}");
        assert!(
            pair.follower.state.database(database).key_bytes(key.as_bytes()) > 80 << 20,
            "{line}"
        );
        assert!(pair.follower.state.used_bytes() < 81 << 20, "{line}");
    }
}

#[test]
fn a_digest_survives_a_large_move_but_does_not_begin_before_it_is_committed() {
    let mut pair = with_list(1);
    pair.run("SELECT 1; SET other 1");
    while pair.commit() {}
    let expected = digest(&mut pair.follower, pair.index).unwrap();
    let id = pair.leader.begin_digest(pair.index).unwrap();
    pair.run("MOVE big 1");
    assert_eq!(finish(|| pair.leader.step_digest(id)).unwrap(), expected);

    assert_eq!(digest(&mut pair.leader, pair.index), None);
}
