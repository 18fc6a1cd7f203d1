//! `synod sim script`: runs a scenario from a file. `testkit/script` documents the syntax.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, write_raw};
use synod_engine::Without;
use synod_engines::{EngineName, with_engine};
use synod_script::{Played, ScriptError};
use synod_trials::models::Model;

mod history;

#[derive(Args, Debug)]
pub(crate) struct ScriptArgs {
    /// The scenario file, or a history that the explorer wrote with `--script`
    file: PathBuf,
    /// The replicated log to run the scenario on [default: the one that the file names, else raft]
    #[arg(long, value_enum)]
    engine: Option<EngineName>,
    /// Narrate all events in sentences, even where the file does not ask for it
    #[arg(long)]
    narrate: bool,
    /// Disable this safety rule, to see what it prevents; `--without help` lists them
    #[arg(long, value_name = "RULE")]
    without: Option<String>,
    /// Compare the output with the file's expected output; on a mismatch, print it and exit with 1
    #[arg(long, conflicts_with_all = ["narrate", "rewrite"])]
    check: bool,
    /// Replace the file's expected output with the actual output
    #[arg(long, conflicts_with = "narrate")]
    rewrite: bool,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &ScriptArgs) -> Result<Exit> {
    let named = synod_script::engine(&args.file).map_err(failure)?;
    let is_no_log = |name: &&str| args.engine.is_none() && EngineName::named(name).is_none();
    if let Some(model) = named.as_deref().filter(is_no_log).and_then(Model::named) {
        return history::run(args, &model).map_err(|failure| failure.in_json(args.json));
    }
    let engine = engine(args, named)?;
    let rules = rules(engine, args.without.as_deref())?;
    let file = &args.file;
    let ended = with_engine!(engine, without Log => {
        if args.check {
            synod_script::compare::<Log>(file, rules)
        } else if args.rewrite {
            synod_script::rewrite::<Log>(file, rules)
        } else {
            let play = match args.without {
                Some(_) => synod_script::play_on::<Log>,
                None => synod_script::play::<Log>,
            };
            play(file, rules, args.narrate).and_then(|Played { text, ended }| {
                if args.json {
                    print_json(&json!({ "engine": engine.name(), "played": text }));
                } else {
                    write_raw(text.as_bytes());
                }
                ended
            })
        }
    });
    ended.map(|()| Exit::Done).map_err(|error| failure(error).in_json(args.json))
}

/// The engine from `--engine`, else the one that the file names, else the default.
fn engine(args: &ScriptArgs, named: Option<String>) -> Result<EngineName> {
    match (args.engine, named) {
        (Some(engine), _) => Ok(engine),
        (None, None) => Ok(EngineName::default()),
        (None, Some(name)) => EngineName::named(&name).ok_or_else(|| {
            let file = args.file.display();
            Failure::usage(format!("{file}: there is no engine {name:?}; nothing was run"))
        }),
    }
}

fn rules(engine: EngineName, missing: Option<&str>) -> Result<Without> {
    let missing: Vec<&str> = missing.into_iter().collect();
    Without::named(engine.rules(), &missing).map_err(|error| {
        let names = engine.rules().join(", ");
        Failure::usage(format!("{error}; {engine} has the rules {names}; nothing was run"))
    })
}

fn failure(error: ScriptError) -> Failure {
    let exit = match error {
        ScriptError::File { .. } | ScriptError::Command { .. } => Exit::Usage,
        ScriptError::Differs { .. } => Exit::No,
        ScriptError::Broken { .. } => Exit::Violation,
    };
    Failure::new(exit, error)
}
