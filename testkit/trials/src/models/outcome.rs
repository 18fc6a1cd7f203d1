//! Formats the result of an exploration as text or JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};
use synod_explore::{Budget, End, Findings, Trail};

use super::{Model, Size};

/// The result of exploring one model at one size.
#[derive(Clone, Copy, Debug)]
pub struct Outcome<'a> {
    /// The protocol.
    pub model: &'a Model,
    pub size: Size,
    pub found: &'a Findings,
    pub seconds: f64,
}

impl Outcome<'_> {
    /// The table header. Rows are printed one by one, because a size may take minutes.
    pub fn heading() -> String {
        let names =
            ["protocol", "nodes", "states", "steps", "depth", "s", "found", "what may happen"];
        line(names.map(str::to_owned))
    }

    pub fn as_json(&self) -> Value {
        let Self { model, size, found, seconds } = self;
        let Budget { timeouts, crashes, losses, duplicates, stalls } = size.budget;
        let trail = found.broken.as_ref().map(|trail| {
            let end = trail.end.to_string();
            json!({ "commands": trail.commands, "end": end })
        });
        json!({
            "protocol": model.name,
            "nodes": size.nodes,
            "requests": size.requests,
            "network": size.network.to_string(),
            "settled": size.is_settled,
            "budget": { "timeouts": timeouts, "crashes": crashes, "losses": losses, "duplicates": duplicates, "stalls": stalls },
            "states": found.states,
            "steps": found.steps,
            "depth": found.depth,
            "followed": found.followed,
            "complete": found.is_complete,
            "reached": found.reached.iter().collect::<BTreeMap<_, _>>(),
            "broken": trail,
            "seconds": seconds,
        })
    }
}

/// Formats the result as one table row.
impl fmt::Display for Outcome<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { model, size, found, seconds } = self;
        let end = match &found.broken {
            Some(Trail { end: End::Stuck, .. }) => "stuck",
            Some(_) => "broken",
            None if found.is_complete => "complete, sound",
            None => "given up",
        };
        f.write_str(&line([
            model.name.to_owned(),
            size.nodes.to_string(),
            found.states.to_string(),
            found.steps.to_string(),
            found.depth.to_string(),
            format!("{seconds:.1}"),
            end.to_owned(),
            size.to_string(),
        ]))
    }
}

fn line([protocol, nodes, states, steps, depth, seconds, found, happens]: [String; 8]) -> String {
    format!(
        "{protocol:11}  {nodes:5}  {states:>9}  {steps:>9}  {depth:>5}  {seconds:>5}  {found:15}  {happens}"
    )
}
