//! The test that every system in the lab must pass.

use serde_json::Value;
use synod_engine::Random;
use synod_error::{ErrorMessage, bail, message};

use crate::grade::missing;
use crate::lab::Lab;
use crate::scenario::Scenario;
use crate::session::Session;
use crate::spec::Spec;

/// The number of random commands in the test of free play.
const RANDOM_COMMANDS: usize = 60;

/// Plays each scenario of a system with and without its rule, and each exercise with its answer.
/// Then gives the system random commands.
///
/// # Panics
/// If a scenario fails or breaks other invariants than it says, if a rule's switch turns nothing
/// red, if going back or opening a link gives another state, or if the system panics.
pub fn verify(spec: &Spec) {
    let mut lab = Lab::new(vec![*spec]);
    for scenario in spec.parsed_scenarios() {
        let name = &scenario.name;
        assert!(scenario.rule.is_none() || scenario.breaks.is_some(), "{name} turns nothing red");
        let is_listed = |breaks| spec.checks().any(|listed| listed == breaks);
        assert!(
            scenario.breaks.as_deref().is_none_or(is_listed),
            "{name} breaks an unlisted check"
        );
        let has_answer = scenario.exercise.as_ref().is_none_or(|it| !it.answer.is_empty());
        assert!(has_answer, "the exercise {name} has no answer");

        let ends = check_outcomes(&mut lab, spec.name, &scenario);
        for end in ends.unwrap_or_else(|error| panic!("{}: {error}", spec.name)) {
            check_reproducible(&mut lab, &end);
        }
    }
    check_free_play(&mut lab, spec);
}

fn execute(lab: &mut Lab, request: &str) -> Value {
    lab.execute(request).unwrap_or_else(|error| panic!("{request}: {error}"))
}

/// Checks that a scenario or an exercise ends as its header says. Returns the state at each end.
pub(crate) fn check_outcomes(
    lab: &mut Lab,
    system: &str,
    scenario: &Scenario,
) -> Result<Vec<Value>, ErrorMessage> {
    let open = format!("open {system} {}={}", scenario.kind(), scenario.name);
    let breaks = scenario.breaks.as_deref();
    match (&scenario.exercise, &scenario.rule) {
        (Some(exercise), _) => Ok(vec![check_answer(lab, &open, &exercise.answer)?]),
        (None, None) => Ok(vec![check_scenario(lab, &open, breaks)?]),
        (None, Some(rule)) => Ok(vec![
            check_scenario(lab, &open, None)?,
            check_scenario(lab, &format!("{open} without={rule}"), breaks)?,
        ]),
    }
}

fn check_answer(lab: &mut Lab, open: &str, answer: &[String]) -> Result<Value, ErrorMessage> {
    let start = lab.execute(open).map_err(|error| error.message)?;
    if start["exercise"]["solved"] == true {
        bail!("`{open}` is solved before the student does anything");
    }
    if answer.is_empty() {
        return Ok(start);
    }

    let end = lab.execute(&answer.join("\n"));
    let end = end.map_err(|error| format!("the answer to `{open}` fails: {error}"))?;
    match missing(&end) {
        None => Ok(end),
        Some(missing) => Err(message!("the answer to `{open}` does not solve it: {missing}")),
    }
}

fn check_scenario(lab: &mut Lab, open: &str, breaks: Option<&str>) -> Result<Value, ErrorMessage> {
    let mut state = lab.execute(open).map_err(|error| error.message)?;
    let captions = state["scenario"]["captions"].as_array().map_or(0, Vec::len);
    for caption in 2..=captions {
        state = lab.execute("next").map_err(|error| error.message)?;
        assert_eq!(state["scenario"]["caption"], caption, "{open}");
    }
    assert_eq!(state["step"], state["steps"], "{open}: the last caption is at the last step");

    let failed = lab.session.as_ref().map(Session::failed).unwrap_or_default();
    match breaks {
        None if failed.is_empty() => Ok(state),
        Some(name) if failed.contains(&name) => Ok(state),
        None => Err(message!("`{open}` must break nothing, and breaks {failed:?}")),
        Some(name) => Err(message!("`{open}` must break {name}, and breaks {failed:?}")),
    }
}

/// Checks that the link, and going back and forward, reproduce `state`.
fn check_reproducible(lab: &mut Lab, state: &Value) {
    let link = state["link"].as_str().unwrap_or_default();
    let (step, time) = (&state["step"], &state["time"]);
    for request in [link, &format!("back 3; goto {step}; clock {time}ms")] {
        let again = execute(lab, request);
        for field in [
            "step",
            "hash",
            "messages",
            "tasks",
            "blocked",
            "invariants",
            "goals",
            "exercise",
            "overview",
        ] {
            assert_eq!(again[field], state[field], "{field} after {request}, in {link}");
        }
        let views = |state: &Value| {
            let nodes = state["nodes"].as_array().into_iter().flatten();
            nodes.map(|node| node["view"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(views(&again), views(state), "the views after {request}, in {link}");
    }
}

fn check_free_play(lab: &mut Lab, spec: &Spec) {
    let mut random = Random::new(1);
    let mut state = execute(lab, &format!("open {}", spec.name));
    for _ in 0..RANDOM_COMMANDS {
        let command = random_command(&mut random, spec, &state);
        match lab.execute(&command) {
            Ok(next) => state = next,
            Err(error) => {
                assert!(
                    !error.message.contains("panicked"),
                    "{}; {command}: {error}",
                    state["link"]
                );
                assert_eq!(execute(lab, "state")["link"], state["link"], "{command} was refused");
            }
        }
        assert!(state["halted"].is_null(), "{}: {}", state["link"], state["halted"]);
        assert_ne!(state["narration"], "", "{}", state["link"]);
    }
    check_reproducible(lab, &state);
}

fn random_command(random: &mut Random, spec: &Spec, state: &Value) -> String {
    let mut pick = |list: &str, field: &str| {
        let count = state[list].as_array().map_or(0, Vec::len).max(1);
        state[list][random.below(count as u64) as usize][field].as_str().unwrap_or("m0").to_owned()
    };
    let (node, other, message) =
        (pick("nodes", "name"), pick("nodes", "name"), pick("messages", "id"));
    match random.below(20) {
        0 => format!("crash {node}"),
        1 | 2 => format!("restart {node}"),
        3 => format!("drop {message}"),
        4 => format!("duplicate {message}"),
        5 => format!("delay {message} 100ms"),
        6 => format!("deliver {message}"),
        7 => format!("isolate {node}"),
        8 => format!("cut {node}->{other}"),
        9 => "heal".into(),
        10 => "back 2".into(),
        11..15 if !spec.actions.is_empty() => {
            let action = spec.actions[random.below(spec.actions.len() as u64) as usize];
            let words = [action.name].into_iter().chain(action.is_on_node.then_some(&node[..]));
            words
                .map(str::to_owned)
                .chain(action.examples().map(str::to_owned))
                .collect::<Vec<_>>()
                .join(" ")
        }
        15 => "run 20ms".into(),
        _ => "step 20".into(),
    }
}
