//! A leader that runs ahead of its log, a follower and a restored copy have the same digest.

mod crossings;

use synod_engine::{NodeId, Random};
use synod_redis_scripts::{Limits, Scripts};

use super::*;
use crate::tests::request;
use crate::{Config, Fate, Output, State, Ticket, Work};

const COMMANDS: [&str; 22] = [
    "SET s:K V",
    "SET s:K V EX 100",
    "SET {one}K V",
    "DEL s:K {one}K",
    "APPEND s:K V",
    "PEXPIRE h:K 5000",
    "HSET h:K V V",
    "HDEL h:K V",
    "RPUSH l:K V V",
    "LPUSH l:K V",
    "LPOP l:K",
    "LINSERT l:K BEFORE V V",
    "SADD m:K V",
    "SPOP m:K",
    "ZADD z:K V V",
    "XADD x:K * f V",
    "XGROUP CREATE x:K g 0",
    "XREADGROUP GROUP g V STREAMS x:K >",
    "RENAME s:K {one}K",
    "MOVE s:K 1",
    "SELECT 7; GET s:K",
    "SELECT 1; FLUSHDB",
];

struct Pair {
    leader: Server,
    follower: Server,
    scripts: Scripts,
    /// The entries that are proposed and not committed.
    pending: VecDeque<(Ticket, Bytes)>,
    index: u64,
    random: Random,
}

fn server(node: u64) -> Server {
    let mut config = Config::new(NodeId(node), node);
    config.hash_seed = [node; 4];
    config.piece_bytes = 300;
    Server::new(config)
}

/// The bytes of a digest, unless it is abandoned.
fn finish(mut step: impl FnMut() -> DigestStep) -> Option<Vec<u8>> {
    let mut all = Vec::new();
    loop {
        match step() {
            DigestStep::Bytes(bytes) => all.extend(bytes),
            DigestStep::Done => return Some(all),
            DigestStep::Abandoned => return None,
        }
    }
}

fn digest(server: &mut Server, index: u64) -> Option<Vec<u8>> {
    let id = server.begin_digest(index)?;
    finish(|| server.step_digest(id))
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut leader = server(1);
        leader.set_leader(Some(NodeId(1)));
        let scripts = Scripts::new(leader.state().scripts().clone(), Limits::default());
        let (follower, pending, random) = (server(2), VecDeque::new(), Random::new(seed));
        Self { leader, follower, scripts, pending, index: 0, random }
    }

    fn run(&mut self, lines: &str) {
        // The front end keeps the database of a connection.
        let selected = lines.strip_prefix("SELECT ").and_then(|rest| rest.split_once("; "));
        let (database, lines) = selected.unwrap_or(("0", lines));
        let mut request = request(Work::Pipeline, lines, 50_000);
        request.database = database.parse().unwrap();
        self.leader.submit(request);
        self.take_outputs();
    }

    fn run_random(&mut self, count: usize) {
        for _ in 0..count {
            let [command, key, value] =
                [COMMANDS.len() as u64, 300, 50].map(|bound| self.random.bits() % bound);
            let command = COMMANDS[command as usize].replace(":K", &format!(":{key}"));
            let command = command.replace("}K", &format!("}}{key}"));
            self.run(&command.replace(" V", &format!(" {value}")));
            if self.random.bits().is_multiple_of(3) {
                self.commit();
            }
        }
    }

    fn take_outputs(&mut self) {
        let mut outputs = Vec::new();
        self.leader.take_outputs(&mut self.scripts, &mut outputs);
        self.leader.flush();
        self.leader.take_outputs(&mut self.scripts, &mut outputs);
        for output in outputs {
            match output {
                Output::Propose(ticket, entry) => self.pending.push_back((ticket, entry)),
                Output::Confirm(ticket) => {
                    self.leader.confirmed(ticket, true);
                    self.take_outputs();
                }
                _ => {}
            }
        }
    }

    /// Commits one entry. Returns false if there is none.
    fn commit(&mut self) -> bool {
        let Some((ticket, entry)) = self.pending.pop_front() else { return false };
        self.index += 1;
        self.follower.apply(self.index, &entry).unwrap();
        self.leader.apply(self.index, &entry).unwrap();
        self.leader.proposed(ticket, Fate::Applied);
        self.take_outputs();
        true
    }

    fn restored(&mut self) -> Server {
        let id = self.leader.begin_snapshot();
        let chunks = std::iter::from_fn(|| self.leader.next_chunk(id, usize::MAX));
        let mut restored = server(3);
        restored.install(State::restore([3; 4], chunks).unwrap());
        self.leader.end_snapshot(id);
        restored
    }
}

#[test]
fn a_digest_is_that_of_the_committed_state_at_its_start_whatever_runs_meanwhile() {
    for seed in 0..5 {
        let mut pair = Pair::new(seed);
        let mut seen = std::collections::BTreeSet::new();
        for round in 0..6 {
            pair.run_random(500);
            pair.run("SET uncommitted 1; DEL s:1 h:1 l:1; RPUSH l:2 x");
            let index = pair.index;
            let expected = digest(&mut pair.follower, index).unwrap();
            assert_eq!(digest(&mut pair.restored(), index).unwrap(), expected, "seed {seed}");

            let id = pair.leader.begin_digest(index).unwrap();
            let busy = finish(|| {
                pair.run_random(60);
                // The table of one slot shrinks below the scan.
                let keys = (round..300).step_by(2).map(|key| format!(" {{one}}{key}"));
                pair.run(&format!("DEL{}", String::from_iter(keys)));
                pair.leader.step_digest(id)
            });
            assert_eq!(busy.unwrap(), expected, "seed {seed}");
            assert!(seen.insert(expected));
        }
    }
}

#[test]
fn every_part_of_a_key_counts() {
    let digest_after = |lines: &str| {
        let mut pair = Pair::new(0);
        pair.run(lines);
        while pair.commit() {}
        // Each leader has its own ids for batches.
        pair.follower.state.last = Default::default();
        digest(&mut pair.follower, pair.index).unwrap()
    };
    let states = [
        "GET a",
        "SET a 1",
        "SET a 2",
        "SET b 1",
        "SET a 1 EX 9",
        "SELECT 1; SET a 1",
        "RPUSH a 1",
        "RPUSH a 1 2",
        "RPUSH a 2 1",
        "SADD a 1",
        "HSET a 1 2",
        "HSET a 2 1",
        "ZADD a 1 1",
        "ZADD a 2 1",
        "XADD a 1 f 1",
        "XADD a 1 f 2",
    ];
    let mut seen = std::collections::BTreeMap::new();
    for lines in states {
        assert_eq!(seen.insert(digest_after(lines), lines), None, "{lines}");
    }
}

#[test]
fn a_state_that_is_ahead_of_the_index_or_is_replaced_has_no_digest() {
    let mut pair = Pair::new(0);
    pair.run_random(100);
    assert_eq!(digest(&mut pair.restored(), pair.index - 1), None);

    let id = pair.follower.begin_digest(pair.index).unwrap();
    pair.follower.install(State::new([2; 4]));
    assert_eq!(finish(|| pair.follower.step_digest(id)), None);
}

#[test]
fn flushing_many_keys_abandons_the_digest_instead_of_waiting_for_it() {
    let mut pair = Pair::new(0);
    pair.run(&format!("MSET{}", String::from_iter((0..21_000).map(|key| format!(" {key} 1")))));
    while pair.commit() {}
    let id = pair.leader.begin_digest(pair.index).unwrap();
    pair.run("FLUSHALL");
    assert_eq!(finish(|| pair.leader.step_digest(id)), None);
}
