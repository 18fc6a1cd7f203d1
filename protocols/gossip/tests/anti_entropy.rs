//! Direct mail, anti-entropy and death certificates: each by itself, then all under every fault.

use std::time::Duration;

use synod_engine::{Engine, NodeId, Sometimes, Token, Without};
use synod_gossip::Direction;
use synod_gossip::anti_entropy::{Compare, Config, Replica, Request, Sanity};
use synod_sim::{Mix, Plan, Sim, Transport};
use synod_trials::anti_entropy::TRIAL;

type Group = Sim<Replica, (), Sanity, ()>;

const ROUND: Duration = Duration::from_millis(200);
const COMPARES: [Compare; 3] = [Compare::Stamps, Compare::Checksum, Compare::Tree(10)];

fn group(size: u64, change: impl Fn(Config) -> Config) -> Group {
    let nodes = || (1..=size).map(NodeId);
    let engines = nodes().map(|node| (node, change(Config::new(node, nodes()))));
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let mut group = Sim::new(plan, engines, (), Sanity::default(), ());
    group.run_for(ROUND);
    group
}

fn write(group: &mut Group, node: u64, key: &str, value: Option<&str>) {
    let (key, value) = (key.to_owned().into(), value.map(|value| value.to_owned().into()));
    let time = group.now().as_millis() as u64;
    group.request(NodeId(node), Token(0), Request::Write { key, value, time });
}

/// The nodes that have a value for `key` after this time.
fn holders(group: &mut Group, after: Duration, key: &str) -> Vec<u64> {
    group.run_for(after);
    assert!(group.verdict().is_sound(), "{}", group.report());
    group
        .engines()
        .filter(|(_, replica)| replica.get(key.as_bytes()).is_some())
        .map(|(node, _)| node.0)
        .collect()
}

/// Only node 1 begins exchanges.
fn one_caller(config: Config) -> Config {
    if config.node == NodeId(1) { config } else { Config { peers: vec![], ..config } }
}

#[test]
fn mail_arrives_at_once_is_repeated_and_is_given_up() {
    // The only caller pulls, so nothing but mail carries its writes.
    let mut group = group(4, |config| Config { direction: Direction::Pull, ..one_caller(config) });
    group.isolate(&[3, 4].map(NodeId));
    write(&mut group, 1, "k", Some("v"));
    assert_eq!(holders(&mut group, ROUND / 20, "k"), [1, 2]);
    assert_eq!(group.engine(NodeId(1)).unwrap().view().mail, 2);
    group.heal();
    group.isolate(&[NodeId(4)]);
    assert_eq!(holders(&mut group, 3 * ROUND, "k"), [1, 2, 3]);
    group.heal();
    assert_eq!(holders(&mut group, 20 * ROUND, "k"), [1, 2, 3]);
}

#[test]
fn push_gives_pull_takes_and_push_pull_does_both() {
    for compare in COMPARES {
        for (direction, expected) in
            [(Direction::Push, [2, 1]), (Direction::Pull, [1, 2]), (Direction::PushPull, [2, 2])]
        {
            let mut group = group(2, |config| Config {
                direction,
                compare,
                mail_attempts: 0,
                ..one_caller(config)
            });
            write(&mut group, 1, "caller's", Some(""));
            write(&mut group, 2, "callee's", Some(""));
            let copies =
                ["caller's", "callee's"].map(|key| holders(&mut group, 2 * ROUND, key).len());
            assert_eq!(copies, expected, "{direction:?} by {compare:?}");
        }
    }
}

#[test]
fn checksums_make_agreement_cheap_and_a_tree_makes_small_differences_cheap() {
    let [stamps, checksum, tree] = COMPARES.map(|compare| {
        let mut group =
            group(2, |config| Config { compare, mail_attempts: 0, ..one_caller(config) });
        let mut add = |keys: std::ops::Range<usize>| {
            let before = group.invariants().sent_bytes();
            keys.clone().for_each(|key| write(&mut group, 1, &key.to_string(), Some("value")));
            group.run_for(ROUND);
            assert!(group.run_until(1000 * ROUND, |group| {
                group.engine(NodeId(2)).unwrap().view().values == keys.end
            }));
            group.invariants().sent_bytes() - before
        };
        add(0..10_000);
        let (ten, none) = (add(10_000..10_010), add(10_010..10_010));
        println!("{compare:?}: {none} bytes for an idle round, {ten} for ten new keys");
        (none, ten)
    });
    assert!(checksum.0 < 40 && tree.0 < 40 && stamps.0 > 4000);
    assert!(tree.1 < 3000 && checksum.1 > 30 * tree.1);
}

/// Node 5 is isolated during a deletion and until its certificate is no longer active.
fn deleted_behind_the_back_of_one() -> Group {
    let mut group = group(5, |config| Config {
        active_rounds: 20,
        dormant_rounds: 200,
        retention_sites: 1,
        ..config
    });
    write(&mut group, 1, "k", Some("old"));
    group.run_for(ROUND);
    group.isolate(&[NodeId(5)]);
    write(&mut group, 1, "k", None);
    assert_eq!(holders(&mut group, 25 * ROUND, "k"), [5]);
    let kept =
        group.engines().map(|(_, replica)| (replica.view().certificates, replica.view().dormant));
    assert_eq!(kept.collect::<Vec<_>>(), [(0, 1), (0, 0), (0, 0), (0, 0), (0, 0)]);
    group
}

#[test]
fn a_dormant_certificate_wakes_and_cancels_the_obsolete_copy_but_no_later_write() {
    let mut group = deleted_behind_the_back_of_one();
    group.heal();
    group.isolate(&[NodeId(4)]);
    write(&mut group, 4, "k", Some("new"));
    assert_eq!(holders(&mut group, 12 * ROUND, "k"), [4]);
    group.heal();
    assert_eq!(holders(&mut group, 12 * ROUND, "k"), [1, 2, 3, 4, 5]);
}

#[test]
fn a_copy_that_outlasts_the_dormant_certificate_comes_back() {
    let mut group = deleted_behind_the_back_of_one();
    group.run_for(200 * ROUND);
    group.heal();
    assert_eq!(holders(&mut group, 12 * ROUND, "k"), [1, 2, 3, 4, 5]);
}

#[test]
fn oversized_or_excess_entries_are_refused_and_a_full_table_can_still_change() {
    let mut group = group(2, |config| Config { max_entries: 1, ..config });
    for (key, size_bytes, copies) in [("a", 900, 0), ("b", 899, 2), ("c", 1, 0)] {
        write(&mut group, 1, key, Some(&"x".repeat(size_bytes)));
        assert_eq!(holders(&mut group, ROUND, key).len(), copies, "{key}");
    }
    write(&mut group, 2, "b", None);
    assert_eq!(holders(&mut group, ROUND, "b").len(), 0);
}

#[test]
fn invariants_hold_and_tables_converge_under_faults() {
    let mut sometimes = Sometimes::default();
    for seed in synod_skip::seeds(100) {
        let report = TRIAL.run(TRIAL.plan(seed)).report;
        assert!(report.verdict.is_sound(), "{report}");
        sometimes.merge(&report.sometimes);
    }
    if synod_skip::has_all_seeds() {
        for point in TRIAL.points {
            assert!(sometimes.count(point) > 0, "never: {point}");
        }
    }
}

#[test]
fn each_disabled_rule_is_detected() {
    for rule in TRIAL.rules {
        let rules = Without::named(TRIAL.rules, &[rule]).unwrap();
        let fails = |seed| !TRIAL.run_without(rules, TRIAL.plan(seed)).report.verdict.is_sound();
        assert!((0..100).any(fails), "{rule} is not missed");
    }
}
