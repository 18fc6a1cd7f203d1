//! Seeded runs, and injected bugs.

use synod_check::Operation;
use synod_engine::Without;
use synod_sim::{Plan, Report, Swarm, Verdict};

use super::history::{Answer, Call, Step, check_locks, drop_spare_calls};
use super::messages::MESSAGE_ARRIVES;
use super::observer::{CLOCK_IS_KEPT, GATEWAY_IS_ALIVE, POP_IS_RECENT};
use super::trial::{EXPIRY_IS_FINAL, LINEARIZABLE};
use super::{MIXES, POINTS, RULES, TRANSPORTS, run};

fn report(seed: u64, disabled: &[&str]) -> Report {
    let mix = MIXES[seed as usize % MIXES.len()].clone();
    let transport = TRANSPORTS[seed as usize / MIXES.len() % TRANSPORTS.len()];
    let plan = Plan { seed, mix, transport, ..Plan::default() };
    run(plan, Without::named(RULES, disabled).unwrap()).report
}

#[test]
fn runs_are_sound_and_reach_every_point() {
    let summary = Swarm::new(0..32).run(|seed| report(seed, &[]));
    assert!(summary.failures.is_empty(), "{summary}");
    assert_eq!(summary.missed(POINTS), [""; 0]);
}

#[test]
fn no_more_pops_of_unknown_outcome_are_checked_than_there_are_jobs() {
    let unknown = |client, step| Operation::unknown(client, client, Call { queue: 0, step });
    let mut history = vec![unknown(0, Step::Push(1_000))];
    history.extend((1..40).map(|client| unknown(client, Step::Pop)));
    drop_spare_calls(&mut history);
    let steps = Vec::from_iter(history.iter().map(|call| (call.invoked, call.input.step)));
    assert_eq!(steps, [(0, Step::Push(1_000)), (1, Step::Pop)]);
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    assert_eq!(report(1, &[]), report(1, &[]));
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn each_injected_bug_is_found() {
    for rule in RULES {
        let invariant = match *rule {
            "pop_waits_for_gateway" => GATEWAY_IS_ALIVE,
            "cut_off_gateway_ends_pops" => POP_IS_RECENT,
            "delayed_time_is_ignored" => CLOCK_IS_KEPT,
            "only_leader_expires" => EXPIRY_IS_FINAL,
            "unlisted_node_gets_messages" => MESSAGE_ARRIVES,
            _ => LINEARIZABLE,
        };
        let is_found = |seed| matches!(report(seed, &[rule]).verdict, Verdict::Violated(violation) if violation.invariant == invariant);
        assert!((0..200).any(is_found), "{rule}");
    }
}

#[test]
fn a_lock_that_is_granted_twice_within_its_lifetime_is_found() {
    let grant = |second: u64| {
        let at = second * 1_000_000_000;
        Operation::returned(
            second,
            at..=at + 1,
            Call { queue: 0, step: Step::Lock },
            Answer::of(b"+OK\r\n"),
        )
    };
    assert_eq!(check_locks(&[grant(1), grant(4)]), Ok(()));
    assert!(check_locks(&[grant(1), grant(3)]).is_err());
}
