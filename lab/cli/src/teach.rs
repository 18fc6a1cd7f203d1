//! `synod lab FILE`, `synod lab export` and `synod lab grade`: the commands for teachers.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use synod_lab::{Course, Spec};
use synod_lab_server::teach::{self, Error};

use crate::{Exit, Failure, Host, Result, note, site};

#[derive(Subcommand, Debug)]
pub(crate) enum TeachCommand {
    /// Write the lab as a static site, which any web host can serve
    Export {
        /// A new or empty directory, or that of an earlier export
        dir: PathBuf,
        /// A file of your own scenarios and exercises; the site gets it without its answers
        #[arg(long, value_name = "FILE")]
        course: Option<PathBuf>,
    },
    /// Replay the links with which students answer exercises; exit with 1 if any is unsolved
    Grade {
        /// A directory with one file or directory for each student, or one student's file
        answers: PathBuf,
        /// The file with your own exercises
        #[arg(long, value_name = "FILE")]
        course: Option<PathBuf>,
        /// An exercise to grade; may be repeated [default: those of the course, or else all that are answered]
        #[arg(long, value_name = "NAME")]
        exercise: Vec<String>,
        /// Print the grades as JSON
        #[arg(long)]
        json: bool,
    },
}

pub(crate) fn run(command: TeachCommand, host: Host) -> Result<Exit> {
    let systems = &(host.systems)();
    let read = |path: Option<PathBuf>| path.map(|path| read_course(&path, systems)).transpose();
    match command {
        TeachCommand::Export { dir, course } => {
            let course = read(course)?;
            match (teach::export(&dir, course.as_ref()), site::sources()) {
                (Err(Error::NoSite), Some(sources)) => site::build(sources, &dir, course.as_ref())?,
                (exported, _) => exported.map_err(failure)?,
            }
            note(format_args!("The site is in {}. Copy it to any static web host.", dir.display()));
            Ok(Exit::Done)
        }
        TeachCommand::Grade { answers, course, exercise, json } => {
            let course = read(course)?.unwrap_or_default();
            let grades = teach::grade(&answers, systems, &course, &exercise).map_err(failure)?;
            if json {
                (host.print)(&escape_controls(&serde_json::json!(grades).to_string()));
            } else {
                grades.to_string().lines().for_each(host.print);
            }
            Ok(if grades.all_are_solved() { Exit::Done } else { Exit::No })
        }
    }
}

/// Escapes the control characters that JSON allows, because a terminal would obey a student's.
fn escape_controls(json: &str) -> String {
    let escape = |character: char| match character.is_control() {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.into(),
    };
    json.chars().map(escape).collect()
}

/// Reads the course that the argument of `synod lab` names. `None` if it names a system instead.
pub(crate) fn course(argument: &str, systems: &[Spec]) -> Result<Option<Course>> {
    // A misspelled system must get the nearest names, and a missing file its own error.
    let is_system = systems.iter().any(|spec| spec.name == argument);
    let is_file = argument.contains(['/', '.']) || Path::new(argument).is_file();
    let path = Some(Path::new(argument)).filter(|_| is_file && !is_system);
    path.map(|path| read_course(path, systems)).transpose()
}

fn read_course(path: &Path, systems: &[Spec]) -> Result<Course> {
    let course = teach::read_course(path, systems).map_err(failure)?;
    for name in course.unchecked() {
        note(format_args!(
            "The exercise {name} has no line `answer`, so it may be impossible to solve."
        ));
    }
    Ok(course)
}

fn failure(error: Error) -> Failure {
    let is_not_done = matches!(error, Error::NoSite | Error::Write(..));
    Failure::new(if is_not_done { Exit::NotDone } else { Exit::Usage }, error)
}
