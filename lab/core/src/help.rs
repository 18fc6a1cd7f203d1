//! The answer to the request `help`, and the suggestion for a misspelled command.

use crate::error::Error;
use crate::spec::Spec;

/// The commands of all systems: their forms, separated by commas, and their effect.
const COMMANDS: &[(&str, &str)] = &[
    ("open raft nodes=3", "start a new run"),
    ("systems", "list the systems"),
    ("help [COMMAND]", "explain one command, or all"),
    ("step [N], run 500ms", "process what is due"),
    ("run until CONDITION", "for example: run until any leader"),
    ("back [N], goto STEP", "move on the timeline"),
    ("next, previous", "go to a notable step, or to a sentence"),
    ("caption N, leave", "go to a scenario's sentence; stop following it"),
    ("clock 1.5s", "set the time forward; process nothing"),
    ("deliver n1->n2 [KIND]", "deliver messages now; * is any node"),
    ("drop n1->n2 [KIND]", "lose messages"),
    ("duplicate n1->n2 [KIND]", "copy messages"),
    ("delay n1->n2 200ms", "hold messages back"),
    ("settle", "deliver all messages; fire no timer"),
    ("wait 500ms", "let time pass, and settle"),
    ("fire n1 [TIMER]", "fire a timer now"),
    ("tick n1 [TIMER]", "fire a timer at its deadline"),
    ("finish t4", "finish a background task now"),
    ("crash n1, restart n1", "a crash keeps only the disk"),
    ("pause n1, resume n1", "freeze a node; let it go on"),
    ("hold n1, release n1", "stall a disk; let it go on"),
    ("sync n1", "sync a stalled disk once"),
    ("partition n1 n2 | n3", "split the network"),
    ("isolate n1", "close all links of a node"),
    ("chain n1 n2 n3, star n1", "keep only the links of this shape"),
    ("cut n1->n2", "lose messages one way"),
    ("reconnect n1->n2, heal", "repair one link, or all"),
    ("set w 2", "change a setting during the run"),
    ("expect CONDITION", "for example: expect n1 up"),
];

/// The commands of all systems and the actions of `spec`, or only the command named `topic`.
pub(crate) fn help(spec: Option<&Spec>, topic: Option<&str>) -> Result<String, Error> {
    let actions = spec.map_or(&[][..], |spec| spec.actions);
    let mut rows: Vec<(String, &str)> =
        COMMANDS.iter().map(|(forms, effect)| ((*forms).to_owned(), *effect)).collect();
    for action in actions {
        let words = [action.name].into_iter().chain(action.is_on_node.then_some("NODE"));
        rows.push((words.chain(action.examples()).collect::<Vec<_>>().join(" "), action.label));
    }

    if let Some(topic) = topic {
        rows.retain(|(forms, _)| names(forms).any(|name| name == topic));
        if rows.is_empty() {
            let advice = suggestion(topic, actions.iter().map(|action| action.name));
            return Err(format!("there is no help on {topic:?}{advice}").into());
        }
    }

    let table: Vec<String> =
        rows.iter().map(|(forms, effect)| format!("{forms:<24} {effect}")).collect();
    let table = table.join("\n");
    Ok(match topic {
        Some(_) => table,
        None => format!(
            "Separate commands with ; and name a node as n1, or as the picture does.\n\n{table}\n\n\
             The manual has the details, in docs/reference/lab-protocol.md."
        ),
    })
}

/// The end of an error about the unknown `word`: the most similar command or action, if any.
pub(crate) fn suggestion(word: &str, actions: impl Iterator<Item = &'static str>) -> String {
    let word = word.to_lowercase();
    // Two edits turn most short words into some command.
    let max_edits = if word.chars().count() > 5 { 2 } else { 1 };
    let known = COMMANDS.iter().flat_map(|(forms, _)| names(forms)).chain(actions);
    match known.map(|name| (strsim::osa_distance(&word, name), name)).min() {
        Some((edits, name)) if edits <= max_edits => format!("; did you mean `{name}`?"),
        _ => String::new(),
    }
}

/// The first word of each form.
fn names(forms: &str) -> impl Iterator<Item = &str> {
    forms.split(", ").filter_map(|form| form.split(' ').next())
}
