//! Measures a step forward and a step back after 10,000 steps, in every system.
//!
//! `cargo run --release -p synod-lab-systems --example speed` exits with 1 if one takes 50 ms.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::Value;
use synod_lab::Lab;

const STEPS: u64 = 10_000;
const LIMIT: Duration = Duration::from_millis(50);
const SAMPLES: usize = 9;

fn main() -> ExitCode {
    let mut lab = Lab::new(synod_lab_systems::all());
    let mut is_fast = true;
    println!("{:14} {:>6} {:>22} {:>22}", "system", "steps", "back: median (max)", "forward");
    for system in lab.answer("systems")["systems"].as_array().into_iter().flatten() {
        let steps = fill(&mut lab, system);
        let samples: Vec<_> =
            (0..SAMPLES).map(|_| ["back", "step"].map(|at| time(&mut lab, at))).collect();
        let [back, forward] = [0, 1].map(|which| {
            let mut times: Vec<Duration> = samples.iter().map(|sample| sample[which]).collect();
            times.sort_unstable();
            is_fast &= times[SAMPLES / 2] < LIMIT;
            format!("{:.1?} ({:.1?})", times[SAMPLES / 2], times[SAMPLES - 1])
        });
        println!("{:14} {steps:>6} {back:>22} {forward:>22}", text(&system["name"]));
        is_fast &= steps >= STEPS;
    }
    if is_fast { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a system for `STEPS` steps, and returns how many it took. Every 100 steps, each node in
/// turn gets the system's first action. A system that has nothing to do has a node restarted.
fn fill(lab: &mut Lab, system: &Value) -> u64 {
    let mut state = lab.answer(&format!("open {}", text(&system["name"])));
    let action = &system["actions"][0];
    let examples = action["arguments"].as_array().into_iter().flatten();
    let examples: Vec<&str> = examples.map(|argument| text(&argument["example"])).collect();
    let nodes = state["nodes"].as_array().cloned().unwrap_or_default();
    for node in nodes.iter().cycle().take(STEPS as usize).map(|node| text(&node["name"])) {
        let target = if action["on_node"] == true { node } else { "" };
        // A refused action changes nothing.
        lab.answer(&format!("{} {target} {}", text(&action["name"]), examples.join(" ")));
        if state["next_due"].is_null() {
            lab.answer(&format!("crash {node}; restart {node}"));
        }
        state = lab.answer("step 100");
        if state["step"].as_u64() >= Some(STEPS) {
            break;
        }
    }
    state["step"].as_u64().unwrap_or(0)
}

/// The time of a request, including the formatting of its answer.
fn time(lab: &mut Lab, request: &str) -> Duration {
    let start = Instant::now();
    let state = lab.execute(request).expect("the run has steps");
    std::hint::black_box(state.to_string());
    start.elapsed()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
