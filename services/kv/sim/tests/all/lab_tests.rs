//! The lab tests of MIT's course: every scenario on every log, with a few seeds. `synod sim mit` runs more.

use synod_engines::EngineName;
use synod_harness::sim::Injected;
use synod_kv_sim::lab_tests::{SCENARIOS, Setting};
use synod_kv_sim::subject;

fn passes(engine: EngineName) {
    for scenario in SCENARIOS {
        let seeds = if scenario.part.starts_with('2') { 3 } else { 1 };
        for seed in 0..seeds {
            let setting = Setting { engine, injected: Injected::Nothing, seed, trace: false };
            let (report, _) = scenario.run(setting);
            assert!(report.verdict.is_sound(), "{} on {engine}: {report}", scenario.name);
        }
    }
}

#[test]
#[ignore = "long: computes for ten seconds or more"]
fn raft_passes_every_scenario() {
    passes(EngineName::Raft);
}

#[test]
#[ignore = "long: computes for ten seconds or more"]
fn multi_paxos_passes_every_scenario() {
    passes(EngineName::Paxos);
}

#[test]
#[ignore = "ci: computes for ten seconds or more"]
fn zab_passes_every_scenario() {
    passes(EngineName::Zab);
}

/// Guards against scenarios that pass because they detect nothing.
#[test]
fn scenarios_find_what_a_rule_prevents() {
    let injected = |rule| Injected::named(subject(EngineName::Raft), rule).expect("a rule");
    for (name, rule) in [("Rejoin", "consistency_check"), ("UnreliableChurn", "vote_is_durable")] {
        let scenario = synod_kv_sim::lab_tests::Scenario::named(name).expect("a scenario");
        let setting = |seed| Setting {
            engine: EngineName::Raft,
            injected: injected(rule),
            seed,
            trace: false,
        };
        let is_found = |seed: &u64| !scenario.run(setting(*seed)).0.verdict.is_sound();
        assert!((0..20).any(|seed| is_found(&seed)), "{name} does not miss {rule}");
    }
}
