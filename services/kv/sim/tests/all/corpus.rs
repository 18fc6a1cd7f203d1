//! Replays the shrunk failures in `corpus/`. Each file is a log of random decisions, with the
//! verdict that it produced.
//!
//! A log with a disabled rule records an injected bug: it must still produce its verdict, and break nothing
//! once the rule is restored. A log with all rules enabled records a fixed bug: it must break
//! nothing.
//!
//! A log goes stale when the sequence of draws changes, because it then describes another run. A
//! stale injected bug is searched for again among full runs, and the test fails only if the bug is not
//! found at all. To find, shrink and rewrite it: `SYNOD_REWRITE=1 cargo test -p synod-kv-sim
//! corpus -- --include-ignored`. The log of a fixed bug goes stale silently, so such a bug also gets
//! its own scenario test.
//!
//! To add one: `synod sim run PROTOCOL --seed S --without RULE --shrink --record FILE`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_harness::sim::{Budget, Injected, Runs, shrink};
use synod_kv_sim::SUBJECTS;
use synod_sim::{Chance, Decisions, Kind, Plan, Run};

fn logs() -> Vec<(PathBuf, Decisions)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus");
    let mut files: Vec<_> = dir.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let log = |file: PathBuf| {
        let text = std::fs::read_to_string(&file).unwrap();
        let log = text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        (file, log)
    };
    files.into_iter().map(log).collect()
}

fn replay(runs: &Runs, seed: u64, log: &Decisions) -> Run {
    let plan = Plan { give_up_after: 10_000_000, ..runs.plan(seed).replaying(log.clone()) };
    runs.make(plan)
}

/// The first whole run under the same faults that ends like this log.
fn search_again(runs: &Runs, ended: &str) -> Option<Decisions> {
    let runs = Runs { max_events: Plan::default().max_events, ..runs.clone() };
    let seed = (0..1_000).find(|seed| runs.run(*seed).verdict.name() == ended)?;
    let plan = Plan { chance: Chance::Recorded, ..runs.plan(seed) };
    runs.make(plan).decisions
}

fn rewrite(file: &Path, log: &Decisions) {
    let budget = Budget { runs: 5_000, time: Duration::from_secs(120) };
    let small = shrink(log, SUBJECTS, budget).expect("it is deterministic");
    std::fs::write(file, small.run.decisions.unwrap().to_string()).unwrap();
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn every_recorded_run_keeps_its_verdict() {
    let rewrites = std::env::var("SYNOD_REWRITE").is_ok_and(|value| value == "1");
    for (file, log) in logs() {
        let name = file.file_name().unwrap().display();
        let (runs, seed) =
            Runs::from_words(&log.config, SUBJECTS).expect("the words of this version");
        let whole = Runs { injected: Injected::Nothing, ..runs.clone() };
        let report = replay(&whole, seed, &log).report;
        // With all draws at their calmest a client asks one node for ever, for one: it may wait in vain.
        let is_well = matches!(report.verdict.kind(), Kind::Ok | Kind::Liveness);
        assert!(is_well && report.verdict.name() != log.ended, "{name}: {report}");
        if runs.injected == Injected::Nothing {
            continue;
        }
        let now = replay(&runs, seed, &log).report.verdict.name();
        if now == log.ended && !rewrites {
            continue;
        }
        let found = search_again(&runs, &log.ended);
        let found = found.unwrap_or_else(|| panic!("{name}: 1,000 runs, and no {}", log.ended));
        if rewrites {
            rewrite(&file, &found);
        } else {
            eprintln!("{name} has rotted: {now} now, {} then; write it anew", log.ended);
        }
    }
}

/// Guards against a corpus that appears to test more than it does.
#[test]
fn the_corpus_has_small_runs_for_the_injected_bugs_of_every_engine() {
    let logs = logs();
    for engine in ["raft", "paxos", "zab"] {
        let bugs = logs.iter().filter(|(_, log)| {
            let (runs, _) = Runs::from_words(&log.config, SUBJECTS).unwrap();
            runs.of.name() == engine && runs.injected != Injected::Nothing
        });
        assert!(bugs.count() > 0, "{engine}");
    }
    for (file, log) in logs {
        assert!(log.weight() < 500, "{}: {} draws", file.display(), log.weight());
    }
}
