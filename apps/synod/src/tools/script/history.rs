//! `synod sim script` for the explorer's history of a protocol that is no replicated log.

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::input::read_text;
use synod_cli::output::{print_json, write_raw};
use synod_lab::{ErrorKind, Lab};
use synod_trials::models::{History, Model};

use super::ScriptArgs;

/// Prints each command with its narration, up to the first violation.
pub(super) fn run(args: &ScriptArgs, model: &Model) -> Result<Exit> {
    let file = args.file.display();
    if args.check || args.rewrite {
        let what =
            format!("{file}: --check and --rewrite are for replicated logs; nothing was run");
        return Err(Failure::usage(what));
    }
    let history =
        History::read(model, model.sizes[0], &read_text(&args.file)?).map_err(|mistake| {
            let line = mistake.line.map_or_else(String::new, |line| format!("{line}:"));
            Failure::usage(format!("{file}:{line} {}; nothing was run", mistake.what))
        })?;
    let mut lab = Lab::new(vec![model.spec()]);
    let opened = lab.execute(&model.link(history.size, args.without.as_deref(), &[]));
    let mut state = opened.map_err(|error| Failure::usage(format!("{error}; nothing was run")))?;
    let mut played = narration(&state, None);
    let ended = history.commands.iter().zip(&history.lines).try_for_each(|(command, line)| {
        let before = state["step"].as_u64();
        state = lab.execute(command).map_err(|error| {
            let exit =
                if error.kind == ErrorKind::Expectation { Exit::Violation } else { Exit::Usage };
            Failure::new(exit, format!("{file}:{line}: {error}"))
        })?;
        played += &format!("{command}\n{}", narration(&state, before));
        match items(&state["invariants"]).find(|invariant| !invariant["broken"].is_null()) {
            None => Ok(()),
            Some(invariant) => {
                let (name, detail) =
                    (text(&invariant["name"]), text(&invariant["broken"]["detail"]));
                Err(Failure::new(
                    Exit::Violation,
                    format!("{file}:{line}: {name} is violated: {detail}"),
                ))
            }
        }
    });
    if args.json {
        print_json(&json!({ "engine": model.name, "played": played }));
    } else {
        write_raw(played.as_bytes());
    }
    ended.map(|()| Exit::Done)
}

/// The sentences of the steps after `step`, one indented line for each.
fn narration(state: &Value, step: Option<u64>) -> String {
    let new = items(&state["story"]).filter(|line| line["step"].as_u64() > step);
    new.map(|line| format!("    {}\n", text(&line["text"]))).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
