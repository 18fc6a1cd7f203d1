//! Tests of transactions: comparisons, branches, revisions and rejections.

use crate::client;
use crate::client::{Log, bytes, put, stored};
use synod_codec::encode;
use synod_engine::Random;
use synod_kv_core::limits::{
    MAX_CHANGE_BYTES, MAX_COMPARED_KEYS, MAX_KEPT_BYTES, MAX_TXN_ACTIONS, MAX_TXN_ANSWER_BYTES,
    MAX_UNANSWERED, MAX_VALUE_BYTES, MIN_LEASE_MS,
};
use synod_kv_core::message::{
    Action, Command, Compare, Done, Entry, Op, Rejected, Relation, Response, SessionId, Span,
    Target, Txn, TxnDone, Written,
};
use synod_kv_core::{encode_command, mvcc, wire};

/// A store in which `a` was set twice and `b` once, and its session.
fn some_keys() -> (Log, SessionId) {
    let mut log = Log::default();
    let session = log.open(MIN_LEASE_MS);
    for (number, op) in (1..).zip([put("a", "1"), put("b", "1"), put("a", "2")]) {
        log.write(session, number, op);
    }
    (log, session)
}

fn one(key: &str) -> Span {
    Span::One(bytes(key))
}

fn compare(keys: Span, relation: Relation, target: Target) -> Compare {
    Compare { keys, relation, target }
}

fn set(key: &str, value: &str) -> Action {
    Action::Put { key: bytes(key), value: bytes(value), prev: false }
}

fn get(key: &str) -> Action {
    Action::Get { keys: one(key), limit: 10 }
}

fn delete(keys: Span, prev: bool) -> Action {
    Action::Delete { keys, prev }
}

/// A transaction without comparisons.
fn always(success: Vec<Action>) -> Txn {
    Txn { compares: vec![], success, failure: vec![] }
}

fn transact(log: &mut Log, session: SessionId, number: u64, txn: Txn) -> Result<TxnDone, Rejected> {
    match log.write(session, number, Op::Txn(txn)) {
        Response::Written(Written::Txn(done)) => Ok((*done).clone()),
        Response::Rejected(rejected) => Err(rejected),
        other => panic!("a transaction was answered {other:?}"),
    }
}

fn holds(compare: Compare) -> bool {
    let (mut log, session) = some_keys();
    let txn = Txn { compares: vec![compare], success: vec![], failure: vec![] };
    let done = transact(&mut log, session, 4, txn).expect("nothing to refuse");
    assert_eq!((done.revision, log.store.revision()), (3, 3), "nothing was changed");
    done.succeeded
}

#[test]
fn each_relation_compares_value_version_and_both_revisions() {
    let targets = |less: bool| {
        // Of `a`: value 2, version 2, created at 1, modified at 3.
        let by = u64::from(less);
        [
            Target::Value(bytes(if less { "3" } else { "2" })),
            Target::Version(2 + by),
            Target::Created(1 + by),
            Target::Modified(3 + by),
        ]
    };
    for same in targets(false) {
        for (relation, expected) in [
            (Relation::Equal, true),
            (Relation::NotEqual, false),
            (Relation::Less, false),
            (Relation::Greater, false),
        ] {
            assert_eq!(holds(compare(one("a"), relation, same.clone())), expected, "{same:?}");
        }
    }
    for greater in targets(true) {
        for (relation, expected) in [
            (Relation::Equal, false),
            (Relation::NotEqual, true),
            (Relation::Less, true),
            (Relation::Greater, false),
        ] {
            assert_eq!(holds(compare(one("a"), relation, greater.clone())), expected);
        }
    }
}

#[test]
fn an_absent_key_has_version_and_revisions_0_and_no_value() {
    use Relation::{Equal, Greater, Less, NotEqual};
    for target in [Target::Version(0), Target::Created(0), Target::Modified(0)] {
        assert!(holds(compare(one("x"), Equal, target.clone())));
        assert!(!holds(compare(one("x"), Greater, target)));
    }
    for relation in [Equal, NotEqual, Less, Greater] {
        assert!(!holds(compare(one("x"), relation, Target::Value(bytes("")))));
    }
}

#[test]
fn a_range_is_compared_key_by_key() {
    let all = |relation, target| holds(compare(Span::all(), relation, target));
    assert!(all(Relation::Greater, Target::Version(0)));
    assert!(!all(Relation::Equal, Target::Version(2)), "b has version 1");
    let none = Span::prefix("x");
    assert!(holds(compare(none, Relation::Equal, Target::Version(0))), "as an absent key");
}

/// Reference implementation that evaluates a comparison key by key.
fn holds_of_each(log: &Log, compare: &Compare) -> bool {
    let entries: Vec<_> = (0..10).map(|key| key.to_string()).collect();
    let found = entries.iter().filter(|key| compare.keys.contains(key.as_bytes()));
    let found: Vec<_> = found.filter_map(|key| log.entry(key)).collect();
    let holds = |entry: &Entry| {
        let ordering = match &compare.target {
            Target::Value(value) => entry.value.cmp(value),
            Target::Version(version) => entry.version.cmp(version),
            Target::Created(revision) => entry.create_revision.cmp(revision),
            Target::Modified(revision) => entry.mod_revision.cmp(revision),
        };
        match compare.relation {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::Less => ordering.is_lt(),
            Relation::Greater => ordering.is_gt(),
        }
    };
    match found.is_empty() {
        true => !matches!(compare.target, Target::Value(_)) && holds(&Entry::default()),
        false => found.iter().all(holds),
    }
}

#[test]
fn a_comparison_of_a_range_is_as_true_as_those_of_its_keys_however_it_is_found_out() {
    let (mut log, mut random) = (Log::default(), Random::new(7));
    let session = log.open(MIN_LEASE_MS);
    let mut held = 0;
    for number in 1..=6_000 {
        let key = random.below(10).to_string();
        // Large values, so that the history forgets; and times in which few keys are changed.
        let value = ["x", "y", "z".repeat(200_000).as_str()][random.below(3) as usize].to_owned();
        let op = match random.below(4) {
            0 => client::delete(&key),
            1 if number % 1_000 < 500 => put(&key, &value),
            _ => put("0", &value),
        };
        log.write_above(session, number, number, op);
        let revision = log.store.revision();
        let near = revision.saturating_sub(random.below(8)) + random.below(3);
        let target = match random.below(6) {
            0 => Target::Value(bytes("y")),
            1 => Target::Version(random.below(4)),
            2 => Target::Created(near),
            3 => Target::Modified(near),
            4 => Target::Modified(random.below(revision + 2)),
            _ => Target::Created(random.below(revision + 2)),
        };
        let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
        let keys = match random.below(3) {
            0 => Span::all(),
            1 => Span::Range { start: bytes("3"), end: Some(bytes("7")) },
            _ => Span::Range { start: bytes("1"), end: None },
        };
        let compare = compare(keys, relations[random.below(4) as usize], target);
        let expected = holds_of_each(&log, &compare);
        let txn = Txn { compares: vec![compare.clone()], success: vec![], failure: vec![] };
        let mut asked = log.clone();
        let done = transact(&mut asked, session, number + 1, txn).unwrap();
        assert_eq!(done.succeeded, expected, "{compare:?} at {revision}");
        held += u64::from(expected);
    }
    assert!((1_000..5_000).contains(&held) && log.store.compacted() > 0, "{held} held");
}

#[test]
fn the_cost_of_a_transaction_is_known_in_advance() {
    let mut log = Log::default();
    let session = log.open(MIN_LEASE_MS);
    for number in 1..=MAX_COMPARED_KEYS as u64 + 2 {
        log.write_above(session, number, number, put(&format!("k{number:06}"), "v"));
    }
    let newest = log.store.revision();
    let all = |relation, target| vec![compare(Span::all(), relation, target)];
    let work = |compares, success| {
        let op = Op::Txn(Txn { compares, success, failure: vec![] });
        let command = Command::Write { session, number: 1, answered_below: 1, op };
        log.store.work(&encode_command(&command), MAX_COMPARED_KEYS)
    };
    // Each key must be examined.
    assert_eq!(work(all(Relation::Equal, Target::Value(bytes("v"))), vec![]), None);
    assert_eq!(work(all(Relation::NotEqual, Target::Created(newest)), vec![]), None);
    // True of all keys that there are; false of the first; unchanged since a moment ago.
    assert_eq!(work(all(Relation::Greater, Target::Version(0)), vec![]), Some(0));
    assert_eq!(work(all(Relation::Less, Target::Version(1)), vec![]), Some(0));
    assert_eq!(work(all(Relation::Less, Target::Modified(newest - 9)), vec![]), Some(1));
    assert_eq!(work(all(Relation::Less, Target::Created(newest + 1)), vec![]), Some(0));
    let some = compare(Span::prefix("k00"), Relation::Equal, Target::Version(1));
    assert_eq!(work(vec![some.clone()], vec![]), Some(9_999));
    assert_eq!(work(vec![some; 11], vec![]), None, "together they are too many");
    // A deleted key counts ten times.
    assert_eq!(work(vec![], vec![delete(Span::prefix("k00"), false)]), Some(99_990));
    assert_eq!(work(vec![], vec![delete(Span::prefix("k0000"), false)]), Some(990));

    // A transaction of `mvcc` examines each key, even for a comparison that is true of all.
    let target = mvcc::Target::Version(0);
    let compares = vec![mvcc::Compare { keys: Span::all(), relation: Relation::Greater, target }];
    let write = mvcc::Write::Txn(mvcc::Txn { compares, ..mvcc::Txn::default() });
    assert_eq!(log.store.work(&wire::encode_write(&write), MAX_COMPARED_KEYS), None);
}

#[test]
fn all_changes_of_a_transaction_have_one_revision_and_see_each_other() {
    let (mut log, session) = some_keys();
    let txn = always(vec![
        set("c", "1"),
        get("c"),
        delete(Span::prefix("a"), true),
        get("a"),
        Action::Put { key: bytes("b"), value: bytes("2"), prev: true },
    ]);
    let done = transact(&mut log, session, 4, txn).unwrap();
    assert_eq!((done.revision, done.succeeded, log.store.revision()), (4, true, 4));
    let [Done::Put { prev: None }, Done::Get { entries: c, .. }, gone, empty, before] =
        &done.results[..]
    else {
        panic!("{done:?}")
    };
    assert_eq!((&c[0].1.value[..], c[0].1.mod_revision), (&b"1"[..], 4));
    let Done::Delete { deleted: 1, prev } = gone else { panic!("{gone:?}") };
    assert_eq!((&prev[0].0[..], prev[0].1.version), (&b"a"[..], 2));
    assert_eq!(*empty, Done::Get { entries: vec![], more: false });
    let Done::Put { prev: Some(before) } = before else { panic!("{before:?}") };
    assert_eq!((before.mod_revision, log.entry("b").unwrap().version), (2, 2));
    let events: Vec<_> = log.store.events_after(3).collect();
    assert_eq!(events.len(), 3);
    assert!(events.iter().all(|event| event.revision() == 4));
}

#[test]
fn the_other_branch_is_done_if_a_comparison_fails() {
    let (mut log, session) = some_keys();
    let txn = Txn {
        compares: vec![compare(one("x"), Relation::NotEqual, Target::Version(0))],
        success: vec![set("a", "success")],
        failure: vec![set("a", "failure")],
    };
    let done = transact(&mut log, session, 4, txn).unwrap();
    assert!(!done.succeeded);
    assert_eq!(log.value("a").as_deref(), Some("failure"));
}

#[test]
fn a_transaction_that_only_reads_has_no_revision_of_its_own() {
    let (mut log, session) = some_keys();
    let txn = always(vec![get("a"), delete(one("x"), true)]);
    let done = transact(&mut log, session, 4, txn).unwrap();
    assert_eq!((done.revision, log.store.revision()), (3, 3));
}

#[test]
fn a_repeated_transaction_is_answered_as_the_first_time() {
    let (mut log, session) = some_keys();
    let txn = || always(vec![Action::Put { key: bytes("a"), value: bytes("x"), prev: true }]);
    let first = transact(&mut log, session, 4, txn());
    log.write(session, 5, put("a", "later"));
    assert_eq!(transact(&mut log, session, 4, txn()), first);
    assert_eq!(log.value("a").as_deref(), Some("later"));
}

#[test]
fn an_invalid_transaction_is_refused_by_name_and_changes_nothing() {
    let many = |count| always((0..count).map(|key| set(&key.to_string(), "")).collect());
    let value = "v".repeat(MAX_VALUE_BYTES + 1);
    let cases = [
        (always(vec![set("k", "1"), set("k", "2")]), Rejected::SetTwice),
        (always(vec![set("k", "1"), delete(Span::prefix("k"), false)]), Rejected::SetTwice),
        (always(vec![delete(one("k"), false), set("k", "1")]), Rejected::SetTwice),
        (many(MAX_TXN_ACTIONS + 1), Rejected::TxnSize { max_actions: MAX_TXN_ACTIONS as u64 }),
        (always(vec![set("", "")]), Rejected::KeySize { max_bytes: 4096 }),
        (always(vec![set("k", &value)]), Rejected::ValueSize { max_bytes: 1 << 20 }),
        (always(vec![get("")]), Rejected::KeySize { max_bytes: 4096 }),
    ];
    for (txn, expected) in cases {
        let (mut log, session) = some_keys();
        let before = log.store.clone();
        let refused = transact(&mut log, session, 4, txn.clone());
        assert_eq!(refused, Err(expected));
        // Also in the branch that is not done: which one that is may depend on the keys.
        let compares = vec![compare(one("x"), Relation::Equal, Target::Version(0))];
        let other = Txn { compares, success: vec![], failure: txn.success };
        assert_eq!(transact(&mut log, session, 4, other), Err(expected));
        assert_eq!(log.store.revision(), before.revision());
        assert_eq!(log.value("k"), None);
    }
    let (mut log, session) = some_keys();
    assert!(transact(&mut log, session, 4, many(MAX_TXN_ACTIONS)).is_ok());
}

#[test]
fn a_transaction_that_exceeds_a_bound_half_way_is_taken_back_whole() {
    let (mut log, session) = some_keys();
    let large = "x".repeat(MAX_VALUE_BYTES);
    for number in 0..5 {
        assert_eq!(
            log.write(session, 4 + number, put(&format!("l{number}"), &large)),
            stored(4 + number)
        );
    }
    let before = log.store.clone();
    let change = Rejected::ChangeSize { max_bytes: MAX_CHANGE_BYTES as u64 };
    let too_much =
        always(vec![set("a", "changed"), set("new", ""), delete(Span::prefix("l"), false)]);
    assert_eq!(transact(&mut log, session, 9, too_much), Err(change));
    let answer = Rejected::AnswerSize { max_bytes: MAX_TXN_ANSWER_BYTES as u64 };
    let gets = ["l0", "l1", "l2"].map(get);
    let too_long = always([vec![delete(one("a"), false), set("b", "2")], gets.to_vec()].concat());
    assert_eq!(transact(&mut log, session, 10, too_long), Err(answer));
    assert_eq!(log.entry("a").unwrap().version, 2);
    assert_eq!((log.value("new"), log.value("b").as_deref()), (None, Some("1")));
    assert_eq!(log.store.revision(), before.revision());
    let events = |log: &Log| log.store.events_after(0).cloned().collect::<Vec<_>>();
    assert_eq!(events(&log), events(&Log { store: before, index: 0 }));
    // In pieces it can be done.
    for (number, key) in (11..).zip(["l0", "l1", "l2", "l3", "l4"]) {
        transact(&mut log, session, number, always(vec![delete(one(key), false)])).unwrap();
    }
    assert_eq!(log.store.keys(), 2);
}

#[test]
fn large_answers_fill_the_window_of_a_session_and_the_lowest_command_opens_it_again() {
    let (mut log, session) = some_keys();
    log.write(session, 4, put("l", &"x".repeat(MAX_VALUE_BYTES)));
    let full = Err(Rejected::WindowFull { max_unanswered: MAX_UNANSWERED });
    let read = || always(vec![get("l")]);
    let fitting = (6..).take_while(|number| transact(&mut log, session, *number, read()) != full);
    assert_eq!(fitting.count(), MAX_KEPT_BYTES / MAX_VALUE_BYTES);
    assert_eq!(log.write_above(session, 5, 5, put("a", "lowest")), stored(5));
    let mut command = Vec::new();
    let (number, answered_below) = (10, 10);
    let op = Op::Txn(read());
    encode(&Command::Write { session, number, answered_below, op }, &mut command);
    assert!(matches!(log.apply_bytes(&command), Response::Written(Written::Txn(_))));
}
