//! `synod explore --follow`: replays a history step by step.

use std::path::Path;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::input::read_text;
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_explore::Followed;
use synod_trials::models::{History, Model, leaders};

use super::{ExploreArgs, cluster, exit_of_end};

/// Replays a history, without a limit on its faults.
pub(super) fn run(args: &ExploreArgs, model: &Model, file: &Path) -> Result<Exit> {
    let name = file.display();
    let text = read_text(file)?;
    let history = History::read(model, args.size.of(model)?[0], &text).map_err(|mistake| {
        let line = mistake.line.map_or_else(String::new, |line| format!("{line}:"));
        Failure::usage(format!("{name}:{line} {}; nothing was run", mistake.what))
    })?;
    let cluster = cluster(args, model, history.size)?;
    let mut followed = cluster.follow(&history.commands).map_err(|impossible| {
        let at = impossible.command;
        let (line, command) = (history.lines[at], &history.commands[at]);
        let possible = impossible.possible.join("; ");
        Failure::usage(format!(
            "{name}:{line}: `{command}` is not possible here; possible commands: {possible}"
        ))
    })?;
    followed.steps.insert(0, ("start".to_owned(), cluster.beginning()));
    Ok(print_steps(args, model, followed))
}

/// Prints the result of each command and of the whole history.
fn print_steps(args: &ExploreArgs, model: &Model, followed: Followed) -> Exit {
    let Followed { steps, end } = followed;
    let exit = end.as_ref().map_or(Exit::Done, exit_of_end);
    let (end, leaders) = (end.map(|end| end.to_string()), leaders(&steps));
    if args.json {
        let steps = steps.iter().map(|(command, came)| json!({ "command": command, "came": came }));
        print_json(
            &json!({ "protocol": model.name, "told": steps.collect::<Vec<_>>(), "leaders": leaders, "end": end }),
        );
        return exit;
    }
    for (command, came) in steps {
        outln!("{command}");
        came.iter().for_each(|line| outln!("    {line}"));
    }
    let no_violation = match leaders.len() {
        0 | 1 => "all is well".to_owned(),
        // A protocol that promises a single leader has an invariant for it.
        _ => format!("{} lead at the same time; this protocol allows that", leaders.join(" and ")),
    };
    outln!("{}", end.unwrap_or(no_violation));
    exit
}
