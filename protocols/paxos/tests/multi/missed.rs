//! Disabling any rule causes a violation: in the simulator, or in a scenario where that would take
//! too long.

use synod_engine::Without;
use synod_paxos::multi::RULES;
use synod_sim::{Mix, Report, Transport};

use crate::multi::simulation::{churn, run};
use crate::multi::{leases, membership};

/// The kind of run that exposes a disabled rule.
#[derive(Clone, Copy)]
enum RunKind {
    Lossy,
    Crashy,
    Drifting,
    LossyChurn,
    CrashyChurn,
    /// A scripted test, which disables the rule itself and asserts the harm.
    Scenario(fn()),
}

use RunKind::{Crashy, CrashyChurn, Drifting, Lossy, LossyChurn, Scenario};

/// Each rule, in order, with the kind of run and the seed that expose its absence.
const MISSED: [(&str, RunKind, u64); 25] = [
    ("ballot_is_unique_across_restarts", CrashyChurn, 7),
    ("promise_is_durable", Crashy, 0),
    ("accept_is_durable", Crashy, 0),
    ("promises_are_kept", Lossy, 0),
    ("majority_promises", Lossy, 0),
    ("own_ballot_only", Lossy, 1),
    ("highest_accepted_is_adopted", Crashy, 0),
    ("gaps_are_noops", Lossy, 26),
    ("majority_accepts", Crashy, 0),
    ("chosen_in_own_ballot_only", Lossy, 0),
    (
        "change_follows_chosen",
        Scenario(membership::a_change_after_an_unchosen_value_has_no_effect),
        0,
    ),
    ("window_closes_for_change", LossyChurn, 1),
    (
        "new_majority_holds_prefix",
        Scenario(membership::a_leader_removes_itself_and_the_other_goes_on_alone),
        0,
    ),
    (
        "values_behind_change_are_asked_for_again",
        Scenario(membership::a_value_chosen_after_a_change_by_the_new_members_is_not_lost),
        0,
    ),
    ("one_change_at_a_time", CrashyChurn, 0),
    ("both_majorities", CrashyChurn, 27),
    ("read_is_confirmed", Lossy, 0),
    ("read_after_adopted_is_chosen", Drifting, 1),
    ("read_answer_is_fresh", Lossy, 0),
    ("lease_is_kept", Scenario(leases::a_broken_link_does_not_end_a_promise), 0),
    ("lease_outlives_restart", Scenario(leases::a_restart_does_not_end_a_promise), 0),
    ("lease_counts_from_send", Scenario(leases::a_lease_counts_from_when_its_round_was_sent), 0),
    (
        "lease_allows_for_drift",
        Scenario(
            leases::a_follower_with_a_fast_clock_is_free_while_a_lease_that_ignores_drift_lasts,
        ),
        0,
    ),
    ("handover_ends_lease", Scenario(leases::a_leader_that_hands_over_holds_no_lease), 0),
    ("forwarded_once", Lossy, 0),
];

fn trial(kind: RunKind, seed: u64, rules: Without) -> Option<Report> {
    let (sessions, datagrams) = (Transport::Sessions, Transport::Datagrams);
    match kind {
        Lossy => Some(run(seed, Mix::LOSSY, datagrams, rules)),
        Crashy => Some(run(seed, Mix::CRASHY, sessions, rules)),
        Drifting => Some(run(seed, Mix::DRIFTING, sessions, rules)),
        LossyChurn => Some(churn(seed, Mix::LOSSY, datagrams, rules)),
        CrashyChurn => Some(churn(seed, Mix::CRASHY, sessions, rules)),
        Scenario(test) => {
            test();
            None
        }
    }
}

/// The simulator's random draws may change, so other seeds are tried as well.
#[test]
#[ignore = "ci: computes for several seconds"]
fn each_disabled_rule_is_detected() {
    assert_eq!(MISSED.map(|(rule, ..)| rule), *RULES, "all rules, in their order");
    for (rule, kind, known) in MISSED {
        let rules = Without::named(RULES, &[rule]).expect("a rule");
        let mut seeds = [known].into_iter().chain(0..200);
        let missed = seeds
            .find(|seed| trial(kind, *seed, rules).is_none_or(|report| !report.verdict.is_sound()));
        assert!(missed.is_some(), "{rule} is not missed");
    }
}
