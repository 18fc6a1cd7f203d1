//! Formats the results of lab test runs: as the table that students know from dstest, and as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_engines::EngineName;
use synod_harness::report::{Rows, as_json as run_as_json, spread};
use synod_sim::{Report, Spread, Summary};

use super::Scenario;

/// The results of runs on one log.
pub struct Batch {
    pub engine: EngineName,
    /// The results. Each mix name is the name of a scenario.
    pub summary: Summary,
}

/// A row for each scenario on each log.
pub fn rows(scenarios: &[&Scenario], batches: &[Batch]) -> Rows {
    let spread =
        |of: Spread, digits: usize| format!("{:.digits$} ± {:.digits$}", of.mean(), of.deviation());
    let mut rows = Vec::new();
    for scenario in scenarios {
        for Batch { engine, summary } in batches {
            let Some(tally) = summary.mixes.get(scenario.name) else { continue };
            rows.push(vec![
                scenario.part.to_owned(),
                scenario.name.to_owned(),
                engine.to_string(),
                tally.failures.to_string(),
                tally.runs.to_string(),
                spread(tally.virtual_seconds, 1),
                spread(tally.delivered, 0),
                spread(tally.wall_ms, 1),
            ]);
        }
    }
    let headings = &[
        "lab",
        "scenario",
        "engine",
        "failed",
        "of",
        "virtual seconds",
        "messages",
        "milliseconds",
    ];
    Rows { headings, rows }
}

/// The runs that failed, each with its log.
pub fn failures(batches: &[Batch]) -> impl Iterator<Item = (EngineName, &Report)> {
    batches.iter().flat_map(|Batch { engine, summary }| {
        summary.failures.iter().map(|report| (*engine, report))
    })
}

pub fn as_json(batches: &[Batch]) -> Value {
    let engines = batches.iter().map(|Batch { engine, summary }| {
        let scenarios = summary.mixes.iter().map(|(name, tally)| {
            let fields = json!({
                "runs": tally.runs,
                "failures": tally.failures,
                "virtual_seconds": spread(tally.virtual_seconds),
                "messages": spread(tally.delivered),
                "wall_ms": spread(tally.wall_ms),
            });
            (*name, fields)
        });
        let fields = json!({
            "verdict": summary.worst().name(),
            "scenarios": scenarios.collect::<BTreeMap<_, _>>(),
            "failures": summary.failures.iter().map(|report| {
                json!({ "scenario": report.mix, "run": run_as_json(report) })
            }).collect::<Vec<_>>(),
        });
        (engine.name(), fields)
    });
    json!(engines.collect::<BTreeMap<_, _>>())
}
