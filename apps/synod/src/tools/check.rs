//! `synod check`: checks a recorded history of any system.

use std::fmt::Display;
use std::fs::File;
use std::io::{Read, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use synod_check::recorded::{self, Consistency, Judgement, Kind, Recording, Size, Written};
use synod_check::{DEFAULT_MAX_STEPS, Progress, Verdict};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_kit::command::named;

use super::kits::MODELS;

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    /// The history: a file (plain or gzip), a Jepsen result directory, or - for standard input
    history: PathBuf,
    /// The model of the recorded system [default: detected from the history]
    #[arg(long, value_parser = models())]
    model: Option<&'static str>,
    /// The consistency to check [default: linearizable; of messages: reliable]
    #[arg(long, value_parser = named(&Consistency::ALL))]
    consistency: Option<Consistency>,
    /// The file format [default: detected]
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Give up on a key after this number of search steps, and report it as undecided
    #[arg(long, default_value_t = DEFAULT_MAX_STEPS, value_parser = clap::value_parser!(u64).range(1..))]
    max_steps: u64,
    /// Write a diagram of the violation to this SVG file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

/// All models, those of services too, by their names.
fn models() -> impl TypedValueParser<Value = &'static str> {
    let known = Kind::ALL.iter().map(|(_, name, about)| (*name, *name, *about));
    let services = MODELS.iter().map(|model| (model.name(), model.name(), model.about()));
    named(&known.chain(services).collect::<Vec<_>>())
}

/// The file format of a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Format {
    /// Whole operations in JSON, as synod records them
    Synod,
    /// Invocations and completions, as Jepsen and others record them: EDN, JSON or log lines
    Jepsen,
}

pub(crate) fn run(args: &CheckArgs) -> Result<Exit> {
    judge(args).map_err(|failure| failure.in_json(args.json))
}

fn judge(args: &CheckArgs) -> Result<Exit> {
    let recording = read(args)?;
    let Size { operations, clients, keys } = recording.size();
    let consistency = args.consistency.unwrap_or_else(|| recording.usual());
    let Judgement { verdict, key, operations: violation, story, svg } =
        with_progress(args, |progress| recording.judge(consistency, args.max_steps, progress));
    if let Some((path, svg)) = args.svg.as_ref().zip(svg) {
        save(path, &svg)?;
    }
    let (word, summary) = match &verdict {
        Verdict::Ok => (consistency.to_string(), consistency.to_string()),
        Verdict::Illegal(_) => ("illegal".into(), format!("not {consistency}")),
        Verdict::Unknown { .. } => ("undecided".into(), verdict.to_string()),
    };
    if args.json {
        let violation: Value = violation.iter().map(as_json).collect();
        // Text and numbers are written in JSON, or as they would be.
        let key = key.map(|key| serde_json::from_str(&key).unwrap_or_else(|_| json!(key)));
        print_json(
            &json!({ "verdict": word, "consistency": consistency.to_string(), "operations": operations,
                      "clients": clients, "keys": keys, "key": key, "violation": violation,
                      "told": story.unwrap_or(summary) }),
        );
    } else {
        outln!("operations {operations}, clients {clients}, keys {keys}: {summary}");
        if let Some(story) = story {
            outln!("{}", story.trim_end());
        }
    }
    Ok(match verdict {
        Verdict::Ok => Exit::Done,
        Verdict::Illegal(_) => Exit::Violation,
        Verdict::Unknown { .. } => Exit::Undecided,
    })
}

fn as_json(Written { lines, process, operation }: &Written) -> Value {
    json!({ "lines": lines, "process": process, "operation": operation })
}

/// Runs the checker, with a progress bar on a terminal.
fn with_progress(
    args: &CheckArgs,
    judge: impl FnOnce(&mut dyn FnMut(Progress)) -> Judgement,
) -> Judgement {
    let bar = if args.json { ProgressBar::hidden() } else { ProgressBar::new(0) };
    let style = ProgressStyle::with_template("{spinner} {pos} of {len} keys checked, {elapsed}");
    bar.set_style(style.expect("the template is valid"));
    bar.enable_steady_tick(Duration::from_millis(200));
    let judgement = judge(&mut |Progress { keys, decided }| {
        bar.set_length(keys as u64);
        bar.set_position(decided as u64);
    });
    bar.finish_and_clear();
    judgement
}

fn read(args: &CheckArgs) -> Result<Recording> {
    let path = &args.history;
    let format = args.format.map(|format| match format {
        Format::Synod => recorded::Format::Synod,
        Format::Jepsen => recorded::Format::Jepsen,
    });
    let named = |error: &dyn Display| Failure::usage(format!("{}: {error}", path.display()));
    let from: Box<dyn Read> = if path.as_os_str() == "-" {
        Box::new(stdin().lock())
    } else {
        Box::new(open(path).map_err(|error| named(&error))?)
    };
    Recording::read_among(from, format, args.model, &MODELS).map_err(|error| named(&error))
}

/// Opens a file, or the history in a Jepsen result directory.
fn open(path: &Path) -> std::io::Result<File> {
    let names = ["history.edn", "history.edn.gz", "history.txt", "history.txt.gz"];
    let inside = names.iter().map(|name| path.join(name)).find(|file| file.is_file());
    File::open(inside.as_deref().filter(|_| path.is_dir()).unwrap_or(path))
}

fn save(path: &Path, svg: &str) -> Result<()> {
    std::fs::write(path, svg).map_err(|error| {
        Failure::new(
            Exit::Untold,
            format!("a violation was found, but {} cannot be written: {error}", path.display()),
        )
    })
}
