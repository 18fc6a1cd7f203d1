//! Jobs under every fault: workers and coordinators crash, stall, are cut off and return. In the end each record of
//! the input is in the output once.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "who runs the test may want more runs")]

mod factory;

use factory::{run, run_without};
use synod_engine::Without;
use synod_jobs::rules::RULES;
use synod_sim::{Kind, Swarm};

#[test]
fn no_output_is_missing_or_doubled_whatever_dies() {
    let seeds = std::env::var("SYNOD_SEEDS").map_or(2_000, |seeds| seeds.parse().unwrap());
    let summary = Swarm::new(0..seeds).run(run);
    assert_eq!(summary.worst(), Kind::Ok, "{summary}");
    let points = [
        "another coordinator went on",
        "a map was lost",
        "a task failed",
        "a job was done",
        "a copy was not needed",
        "crash between write and sync",
        "partition",
    ];
    assert_eq!(summary.missed(&points), [""; 0], "{summary}");
}

#[test]
fn each_rule_that_is_taken_out_is_missed() {
    for rule in RULES {
        let without = Without::named(RULES, &[rule]).unwrap();
        let swarm = Swarm { max_failures: 1, ..Swarm::new(0..20_000) };
        let summary = swarm.run(|seed| run_without(seed, without));
        assert!(!summary.failures.is_empty(), "{rule} is not missed in {} runs", summary.runs);
    }
}

#[test]
fn a_run_can_be_made_again() {
    for seed in 0..20 {
        assert_eq!(run(seed), run(seed));
    }
}
