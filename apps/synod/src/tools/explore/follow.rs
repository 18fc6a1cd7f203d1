//! `synod explore --follow`: replays a history step by step.

use std::path::Path;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::input::read_text;
use synod_cli::output::tell;
use synod_cli::say;
use synod_explore::Followed;
use synod_models::{History, Model, leaders};

use super::{ExploreArgs, bad, cluster};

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
        Failure::usage(format!("{name}:{line}: there is no `{command}` now; there is: {possible}"))
    })?;
    followed.told.insert(0, ("start".to_owned(), cluster.beginning()));
    Ok(told(args, model, followed))
}

/// Prints the result of each command and of the whole history.
fn told(args: &ExploreArgs, model: &Model, Followed { told, end }: Followed) -> Exit {
    let exit = end.as_ref().map_or(Exit::Done, bad);
    let (end, leaders) = (end.map(|end| end.to_string()), leaders(&told));
    if args.json {
        let told = told.iter().map(|(command, came)| json!({ "command": command, "came": came }));
        tell(
            &json!({ "protocol": model.name, "told": told.collect::<Vec<_>>(), "leaders": leaders, "end": end }),
        );
        return exit;
    }
    for (command, came) in told {
        say!("{command}");
        came.iter().for_each(|line| say!("    {line}"));
    }
    let is_well = match leaders.len() {
        0 | 1 => "all is well".to_owned(),
        // A protocol that promises a single leader has an invariant for it.
        _ => format!(
            "{} lead at the same time; what is promised holds all the same",
            leaders.join(" and ")
        ),
    };
    say!("{}", end.unwrap_or(is_well));
    exit
}
