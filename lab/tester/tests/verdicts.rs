//! Each workload's check, with wrong programs that must fail for the right reason.

use synod_lab_tester::Verdict::{self, GoalMissed, Passed, Stalled, Undecided, Violation};

use crate::lab::Lab;

/// Runs each test with a class of `variants.py`, and expects a verdict and a part of the report.
fn expect(cases: &[(&str, &str, Verdict, &str)]) {
    let Some(lab) = Lab::new() else { return };
    for (test, class, verdict, part) in cases {
        let line = format!(
            "test {test} --node-count 3 --time-limit 1 --rate 40 --seeds 5 --bin python3 -- @variants.py {class}"
        );
        lab.expect(&line, *verdict, &[part]);
    }
}

#[test]
#[ignore = "ci: needs Python"]
fn wrong_echoes_ids_and_sums_are_found() {
    expect(&[
        ("echo", "WrongEcho", Violation, "wrong echo"),
        ("unique-ids", "PlainCounter", Violation, "requests: 0, faults: 0"),
        ("g-counter --recovery 0.2", "SendsDeltas", Passed, "right sum"),
        ("pn-counter --recovery 0.2 --nemesis duplicate", "SendsDeltas", Violation, "wrong sum"),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn every_fault_of_links_loses_a_value_that_is_sent_once() {
    expect(&[
        ("g-set --nemesis delay,duplicate,pause", "SendsOnce", Passed, "spread"),
        ("g-set --nemesis partition", "SendsOnce", Violation, "lost value"),
        ("g-set --nemesis one-way", "SendsOnce", Violation, "requests: 1, faults: 1"),
        ("g-set --nemesis loss", "SendsOnce", Violation, "lost value"),
        ("g-set", "InventsValues", Violation, "unexpected value"),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn goals_are_checked() {
    expect(&[
        ("g-set --max-messages-per-op 0.1", "SendsOnce", GoalMissed, "too many messages"),
        (
            "unique-ids --nemesis kill --availability total",
            "LabRandom",
            GoalMissed,
            "not available",
        ),
        ("lin-kv", "Refuses", Stalled, "no node served"),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn logs_that_overwrite_skip_or_lose_messages_are_found() {
    expect(&[
        ("kafka", "LogWithoutCas", Violation, "two messages at one offset"),
        ("kafka", "SkippingLog", Violation, "skipped message"),
        ("kafka", "ShortLog", Violation, "lost message"),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn transactions_are_held_to_the_chosen_model() {
    expect(&[
        ("txn-list-append", "SharedDatabase", Passed, "strict-serializable"),
        ("txn-rw-register", "SharedDatabase", Passed, "strict-serializable"),
        (
            "txn-rw-register --consistency-models read-committed",
            "LocalDatabase",
            Passed,
            "read-committed",
        ),
        ("txn-rw-register", "LocalDatabase", Violation, "are not strict-serializable"),
        (
            "txn-list-append --consistency-models read-committed",
            "LocalDatabase",
            Violation,
            "two orders",
        ),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn negative_answers_are_checked() {
    expect(&[
        ("lin-kv", "CasNeverMatches", Violation, "not linearizable"),
        ("lin-kv", "CasFindsNoKey", Violation, "not linearizable"),
        ("lin-kv", "RefusedCasWrites", Violation, "(refused, but its value was seen)"),
        (
            "txn-rw-register --consistency-models read-committed",
            "ForgetfulDatabase",
            Undecided,
            "a transaction reads what another one wrote",
        ),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn an_election_needs_one_leader_and_a_successor() {
    expect(&[
        ("election", "EveryoneLeads", Violation, "two leaders in one term"),
        ("election", "FixedLeader", Stalled, "after the leader n0 was killed"),
    ]);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_retry_that_takes_effect_twice_is_found() {
    let Some(lab) = Lab::new() else { return };
    let test = "test retry-kv --node-count 3 --time-limit 1 --nemesis partition,kill --bin python3";
    let report = lab.expect(&format!("{test} -- @mistakes.py no-duplicate-table"), Violation, &[]);
    assert!(report.contains("not linearizable") && report.contains("append"), "{report}");
}

#[test]
#[ignore = "ci: needs Python"]
fn final_reads_work_with_fewer_clients_than_nodes() {
    expect(&[("retry-kv --concurrency 1", "EmptyText", Violation, "not linearizable")]);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_final_read_may_take_longer_than_the_timeout() {
    expect(&[("lin-kv", "SlowRegisters", Passed, "without an answer")]);
}
