//! Scenarios of one primary and one replica. Each rule has one that fails without the rule.

use alloc::vec;
use alloc::vec::Vec;

use synod_engine::{NodeId, Without};

use super::{History, Position, Primary, RULES, Refused, Replica, Settings, Start};

const REPLICA: NodeId = NodeId(2);
const SETTINGS: Settings =
    Settings { backlog_bytes: 1 << 20, join_lag_bytes: 100, replica_timeout_ms: 1000 };

struct Pair {
    primary: Primary,
    replica: Replica,
    now_ms: u64,
}

fn history(epoch: u64) -> History {
    History { epoch, nonce: 7 }
}

fn promote(replica: Replica, history: History) -> Primary {
    let mut primary = replica.promote(history, SETTINGS, 0);
    primary.set_replicas(&[REPLICA]);
    primary.set_safe(true);
    primary
}

impl Pair {
    /// A safe pair with 5 bytes of effects, whose replica is recorded as in sync.
    fn new(rules: Without) -> Self {
        let primary = promote(Replica::with_rules(rules), history(1));
        let mut pair = Self { primary, replica: Replica::with_rules(rules), now_ms: 0 };
        pair.primary.commit(b"first");
        assert!(pair.connect().is_full);
        pair.deliver();
        pair.record();
        assert_eq!(pair.primary.wanted().replicas, [REPLICA]);
        pair
    }

    fn sound() -> Self {
        Self::new(Without::default())
    }

    fn connect(&mut self) -> Start {
        let start = self.primary.attach(REPLICA, self.replica.position(), self.now_ms).unwrap();
        self.replica.start(start.position.history.epoch, &start).unwrap();
        if start.is_full {
            self.primary.finish_copy(REPLICA);
            self.replica.finish_copy();
        }
        start
    }

    /// Sends all batches, and returns their effects.
    fn deliver(&mut self) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        self.replica.batch(&self.primary.heartbeat(REPLICA).unwrap()).unwrap();
        while let Some(batch) = self.primary.next_batch(REPLICA) {
            self.replica.batch(&batch).unwrap();
            batches.push(batch.effects);
        }
        self.acknowledge();
        batches
    }

    fn acknowledge(&mut self) {
        self.primary.acknowledge(REPLICA, self.replica.ack(), self.now_ms);
    }

    fn record(&mut self) {
        self.primary.recorded(self.primary.wanted().version);
    }

    fn pass_timeout(&mut self) {
        for _ in 0..SETTINGS.replica_timeout_ms / 100 {
            self.now_ms += 100;
            self.primary.tick(self.now_ms);
        }
    }

    /// Promotes the replica, and makes the primary its replica.
    fn swap(self, epoch: u64) -> Self {
        let primary = promote(self.replica, history(epoch));
        Self { primary, replica: self.primary.demote(), now_ms: 0 }
    }
}

/// Whether the scenario for `rule` has the safe outcome.
fn is_kept(rule: &str, rules: Without) -> bool {
    let mut pair = Pair::new(rules);
    let ticket = pair.primary.commit(b"write");
    match rule {
        "replies_wait_for_the_replica" => ticket == Some(10) && pair.primary.released() == 5,
        "reads_wait_for_the_replica" => pair.primary.commit(b"") == Some(10),
        "removal_is_recorded_first" => {
            pair.pass_timeout();
            let is_held = pair.primary.released() == 5;
            pair.record();
            is_held && pair.primary.released() == 10
        }
        "replica_joins_without_a_gap" => {
            pair.pass_timeout();
            pair.record();
            pair.acknowledge();
            let is_outside = pair.primary.wanted().replicas.is_empty();
            let is_held = pair.primary.commit(b"later").is_some();
            pair.deliver();
            is_outside && is_held && pair.primary.wanted().replicas == [REPLICA]
        }
        "histories_must_agree" => {
            let mut pair = pair.swap(2);
            pair.primary.commit(b"other");
            pair.connect().is_full
        }
        "replica_checks_its_primary" => {
            let mut restarted = promote(Replica::with_rules(rules), History { epoch: 1, nonce: 8 });
            let start = restarted.attach(REPLICA, pair.replica.position(), 0).unwrap();
            pair.replica.start(1, &start) == Err(Refused::Restarted)
                && pair.replica.start(2, &start) == Err(Refused::OtherEpoch)
                && pair.replica.position().is_some()
        }
        "progress_falls_when_emptied" => {
            let start = pair.primary.attach(REPLICA, None, 0).unwrap();
            pair.replica.start(1, &start).unwrap();
            pair.replica.position().is_none()
        }
        _ => panic!("no scenario for {rule}"),
    }
}

#[test]
fn each_rule_is_needed() {
    for rule in RULES {
        assert!(is_kept(rule, Without::default()), "{rule}");
        assert!(!is_kept(rule, Without::named(RULES, &[rule]).unwrap()), "without {rule}");
    }
}

#[test]
fn a_confirmation_releases_replies_and_frees_the_backlog() {
    let mut pair = Pair::sound();
    assert_eq!(pair.primary.commit(b""), None);
    assert_eq!(pair.primary.commit(b"write"), Some(10));
    assert_eq!(pair.primary.count_confirmed(10), 0);
    pair.deliver();
    assert_eq!((pair.primary.released(), pair.primary.backlog_bytes()), (10, 0));
    assert_eq!(pair.primary.count_confirmed(10), 1);
}

#[test]
fn outside_safe_mode_only_replies_that_ask_for_it_wait() {
    let mut pair = Pair::sound();
    pair.primary.set_safe(false);
    assert_eq!(pair.primary.commit(b"write"), None);
    assert_eq!(pair.primary.unreleased(), Some(10));
    pair.deliver();
    assert_eq!(pair.primary.unreleased(), None);
}

#[test]
fn batches_end_between_commits() {
    let mut pair = Pair::sound();
    for size in [30_000, 30_000, 30_000, 200_000, 1] {
        pair.primary.commit(&vec![0; size]);
    }
    let sizes: Vec<usize> = pair.deliver().iter().map(Vec::len).collect();
    assert_eq!(sizes, [60_000, 30_000, 200_000, 1]);
}

#[test]
fn a_broken_link_resumes_with_the_batch_that_was_lost() {
    let mut pair = Pair::sound();
    pair.primary.commit(b"lost");
    pair.primary.next_batch(REPLICA).unwrap();
    pair.primary.commit(b"next");
    let after_gap = pair.primary.next_batch(REPLICA).unwrap();
    assert_eq!(pair.replica.batch(&after_gap), Err(Refused::Gap));
    pair.primary.detach(REPLICA);
    assert!(!pair.connect().is_full);
    assert_eq!(pair.deliver(), [b"lostnext"]);
    assert_eq!(pair.primary.wanted().version, 1, "the replica stayed in sync");
}

#[test]
fn the_old_primary_resumes_after_a_handover() {
    let mut pair = Pair::sound();
    pair.primary.observe_map(9);
    pair.primary.commit(b"write");
    assert!(!pair.primary.has_everything(REPLICA));
    pair.deliver();
    assert!(pair.primary.has_everything(REPLICA));
    let mut pair = pair.swap(2);
    assert_eq!(pair.primary.map_version(), 9);
    pair.primary.commit(b"after");
    assert!(!pair.connect().is_full);
    assert_eq!(pair.deliver(), [b"after"]);
    assert_eq!(pair.replica.position(), Some(Position { history: history(2), offset: 15 }));
}

#[test]
fn a_replica_that_is_behind_resumes_when_its_primary_is_elected_again() {
    let mut pair = Pair::sound();
    pair.primary.commit(b"unsent");
    pair.primary = promote(pair.primary.demote(), history(2));
    assert!(!pair.connect().is_full);
    assert_eq!(pair.deliver(), [b"unsent"]);
}

#[test]
fn a_stalled_replica_costs_bounded_memory_and_then_needs_a_full_copy() {
    let mut pair = Pair::sound();
    pair.primary.set_safe(false);
    pair.primary.commit(&vec![0; 600_000]);
    assert!(pair.primary.is_backlogged());
    pair.pass_timeout();
    for _ in 0..1000 {
        assert!(!pair.primary.is_backlogged());
        pair.primary.commit(&[0; 10_000]);
        assert!(pair.primary.backlog_bytes() <= SETTINGS.backlog_bytes + 10_000);
    }
    assert_eq!(pair.primary.backlog_bytes(), 0);
    assert!(!pair.primary.is_attached(REPLICA) && pair.connect().is_full);
}

#[test]
fn an_unfinished_copy_confirms_nothing() {
    let mut pair = Pair::sound();
    let start = pair.primary.attach(REPLICA, None, 0).unwrap();
    pair.replica.start(1, &start).unwrap();
    assert_eq!(pair.primary.commit(b"write"), Some(10));
    pair.deliver();
    assert_eq!((pair.primary.released(), pair.primary.count_confirmed(0)), (5, 0));
    assert!(pair.primary.wanted().replicas.is_empty() && !pair.primary.is_replicated(10, 0));
}

#[test]
fn replies_wait_for_a_retired_replica_until_that_is_recorded() {
    let mut pair = Pair::sound();
    pair.primary.set_replicas(&[]);
    assert_eq!(pair.primary.commit(b"write"), Some(10));
    assert_eq!(pair.primary.attach(REPLICA, None, 0), None);
    pair.record();
    assert_eq!(pair.primary.released(), 10);
}

#[test]
fn a_version_of_the_map_is_replicated_like_a_write() {
    let mut pair = Pair::sound();
    pair.primary.observe_map(3);
    assert!(!pair.primary.is_replicated(5, 3));
    pair.deliver();
    assert!(pair.primary.is_replicated(5, 3));
}

#[test]
fn a_paused_primary_keeps_its_replica() {
    let mut pair = Pair::sound();
    pair.primary.tick(60_000);
    assert_eq!(pair.primary.wanted().replicas, [REPLICA]);
}

#[test]
fn a_replica_that_has_closed_its_link_is_lost_before_the_timeout() {
    let mut pair = Pair::sound();
    pair.primary.detach(REPLICA);
    pair.primary.tick(200);
    assert_eq!(pair.primary.wanted().replicas, [REPLICA]);
    pair.primary.tick(400);
    assert_eq!(pair.primary.wanted().replicas, []);
}
