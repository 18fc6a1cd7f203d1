//! Runs commands from standard input, for writing scenarios without a browser.

use serde_json::Value;

use crate::lab::Lab;
use crate::spec::Spec;

/// Runs each line of standard input as a request, and prints the narration of its steps.
///
/// The line `json` prints the whole state, and `show` prints the nodes and the messages in flight.
pub fn shell(specs: &[Spec]) {
    let mut lab = Lab::new(specs.to_vec());
    let mut printed = (0, Value::Null);
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', '>']) {
            continue;
        }
        println!("$ {line}");
        match lab.execute(if ["json", "show"].contains(&line) { "state" } else { line }) {
            Err(error) => println!("error: {error}"),
            Ok(state) if line == "json" || line == "systems" => println!("{state}"),
            Ok(state) if state["help"].is_string() => println!("{}", text(&state["help"])),
            Ok(state) if line == "show" => show(&state),
            Ok(state) => {
                let step = state["step"].as_u64().unwrap_or(0);
                let is_new = |entry: &&Value| {
                    let at = entry["step"].as_u64().unwrap_or(0);
                    at > printed.0 && entry["notable"] == true || at == step && at != printed.0
                };
                for entry in items(&state["story"]).filter(is_new) {
                    println!("{:>6} {}", entry["step"].to_string(), text(&entry["text"]));
                }
                let scenario = &state["scenario"];
                if let Some(caption) =
                    scenario["caption"].as_u64().filter(|_| *scenario != printed.1)
                {
                    println!("> {}", text(&scenario["captions"][caption as usize - 1]["text"]));
                }
                printed = (step, scenario.clone());
            }
        }
    }
}

fn show(state: &Value) {
    println!("step {} at {} ms, hash {}", state["step"], state["time"], text(&state["hash"]));
    for node in items(&state["nodes"]) {
        let timers: Vec<&str> = items(&node["timers"]).map(|timer| text(&timer["name"])).collect();
        println!("  {}: {} {timers:?}", text(&node["name"]), text(&node["summary"]));
    }
    for message in items(&state["messages"]) {
        let (id, contents) = (text(&message["id"]), text(&message["text"]));
        println!("  {id} n{}->n{} {contents}", message["from"], message["to"]);
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
