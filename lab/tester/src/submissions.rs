//! `lab check-all`: checks a folder of submissions, and prints one CSV table.
//!
//! Each check is `lab check` in a process of its own, in a scratch copy of the submission. A program
//! that hangs, floods or does not compile therefore costs only its own row.

mod child;
mod csv;
mod folder;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::{Args, value_parser};
use tempfile::TempDir;

use crate::exercises::EXERCISES;
use crate::problem::clip;
use crate::tester::Tester;
use crate::{Error, Outcome, Verdict};
use child::{Ended, Runner};
use folder::Files;

const COLUMNS: [&str; 5] = ["submission", "exercise", "result", "solution_percent", "reason"];
const MAX_REASON_CHARS: usize = 600;
/// A solution with fewer lines of its own is too short to distinguish a copy from independent work.
const MIN_COMPARED_LINES: usize = 5;
/// Shorter lines, such as `else:` and `}`, occur in every program.
const MIN_LINE_CHARS: usize = 10;

/// The arguments of `synod lab check-all`.
#[derive(Args, Debug)]
#[command(
    after_help = "The students' programs run with your rights. Use an account or a container that holds nothing of value."
)]
pub struct CheckAllArgs {
    /// A folder with one folder or one file for each student
    submissions: PathBuf,
    /// The numbers of the exercises, separated by commas
    #[arg(long, value_name = "N", required = true, value_delimiter = ',')]
    #[arg(value_parser = value_parser!(u8).range(1..=EXERCISES.len() as i64))]
    exercise: Vec<u8>,
    /// The program in each student's folder, in any language [default: the exercise's file]
    #[arg(long, value_name = "PROGRAM")]
    bin: Option<PathBuf>,
    /// The number of seeds to run [default: what the exercise asks for]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The time after which one check is stopped, with its build: 90s, 10m
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = synod_io::duration::parse_nonzero)]
    timeout: Duration,
}

/// The result of one exercise of one submission.
struct Row {
    result: &'static str,
    /// The share of the published solution's lines that the submission has too.
    solution_percent: Option<usize>,
    reason: String,
}

impl Row {
    fn new(result: &'static str, reason: String) -> Self {
        Self { result, solution_percent: None, reason }
    }
}

struct Checker<'a> {
    args: &'a CheckAllArgs,
    runner: Runner<'a>,
    skeletons: Files,
    solutions: Files,
    /// A copy of the course in which a skeleton in Rust has been built.
    built: OnceCell<TempDir>,
}

pub(crate) fn check_all(args: &CheckAllArgs, tester: &mut Tester<'_>) -> Result<Outcome, Error> {
    let listed = folder::entries(&args.submissions);
    let submissions = listed.map_err(|error| Error::file("read", &args.submissions, error))?;
    if submissions.is_empty() {
        return Err(Error::Usage(format!("{} has no submissions", args.submissions.display())));
    }
    if args.bin.as_ref().is_some_and(|bin| bin.is_absolute() || bin.starts_with("..")) {
        return Err(Error::Usage("--bin takes a path within each student's folder".into()));
    }

    let runner = Runner { interrupted: tester.interrupted };
    let skeletons = course(&runner, &[])?;
    let solutions = course(&runner, &["--solutions"])?;
    let checker = Checker { args, runner, skeletons, solutions, built: OnceCell::new() };

    // Rows are printed at once, so that an interrupted run keeps its results.
    (tester.print)(&COLUMNS.join(","));
    let mut verdict = Verdict::Passed;
    for submission in &submissions {
        let name = csv::file_name(submission);
        for &number in &args.exercise {
            let Row { result, solution_percent, reason } = checker.check(submission, number)?;
            let percent = solution_percent.map(|percent| percent.to_string()).unwrap_or_default();
            let reason = csv::text(&clip(&reason, MAX_REASON_CHARS));
            (tester.print)(&format!("{},{number},{result},{percent},{reason}", csv::text(&name)));
            if result != "pass" {
                verdict = Verdict::GoalMissed;
            }
        }
    }
    Ok(Outcome { verdict, to_open: None })
}

/// The files that `lab course` writes with these flags.
fn course(runner: &Runner<'_>, flags: &[&str]) -> Result<Files, Error> {
    let scratch = scratch_folder()?;
    let words = ["course", "."].iter().chain(flags).map(OsString::from);
    match runner.run(words, scratch.path(), Duration::MAX)? {
        (Ended::Exited(0), _) => Files::read(scratch.path()).map_err(scratch_error),
        (_, output) => Err(Error::Usage(format!("cannot write the course: {output}"))),
    }
}

fn scratch_folder() -> Result<TempDir, Error> {
    tempfile::Builder::new().prefix("synod-lab-").tempdir().map_err(scratch_error)
}

fn scratch_error(error: std::io::Error) -> Error {
    Error::file("use the temporary folder", &std::env::temp_dir(), error)
}

impl Checker<'_> {
    /// Fails only for reasons that concern all submissions, such as Ctrl-C.
    fn check(&self, submission: &Path, number: u8) -> Result<Row, Error> {
        let exercise = EXERCISES[usize::from(number) - 1].name;
        let files = match self.read(submission, exercise) {
            Ok(files) => files,
            Err(error) => return Ok(Row::new("error", format!("cannot read it: {error}"))),
        };
        let program = match &self.args.bin {
            Some(bin) => files.contents(bin).map(|_| bin.as_path()),
            None => files.solution(exercise, &self.skeletons),
        };
        let Some(program) = program else {
            let name = self.args.bin.as_deref().unwrap_or(Path::new(exercise)).display();
            return Ok(Row::new("missing", format!("{name} is absent, or still the skeleton")));
        };

        let scratch = scratch_folder()?;
        if self.args.bin.is_none() && program.extension().is_some_and(|ending| ending == "rs") {
            self.copy_built_libraries(number, program, scratch.path())?;
        }
        if let Err(error) = files.write_over(&self.skeletons, scratch.path()) {
            return Ok(Row::new("error", format!("cannot copy it: {error}")));
        }
        let (ended, output) = self.run_check(number, program, scratch.path())?;

        // Only the exit code counts. The output quotes the student's program, which may print anything.
        let result = match ended {
            Ended::Exited(0) => "pass",
            Ended::Exited(1 | 9 | 12 | 13 | 15) => "fail",
            Ended::Exited(14) => "no verdict",
            Ended::Exited(_) | Ended::Killed => "error",
            Ended::TimedOut => "timeout",
        };
        let reason = match ended {
            Ended::Exited(0) => String::new(),
            Ended::Exited(_) => reason(&output),
            Ended::Killed => "the check was killed, for example for lack of memory".into(),
            Ended::TimedOut => format!(
                "stopped after {}; see --timeout",
                synod_io::duration::format(self.args.timeout)
            ),
        };
        Ok(Row { result, solution_percent: self.solution_percent(&files, program), reason })
    }

    fn run_check(
        &self,
        number: u8,
        program: &Path,
        folder: &Path,
    ) -> Result<(Ended, String), Error> {
        let mut words: Vec<OsString> = vec!["check".into(), number.to_string().into()];
        words.extend(["--bin".into(), Path::new(".").join(program).into()]);
        words.extend(self.args.seeds.map(|seeds| format!("--seeds={seeds}").into()));
        self.runner.run(words, folder, self.args.timeout)
    }

    /// Saves each row most of its build. The folder `target` is copied and not shared, so that no
    /// submission can damage it for the others. The sources are written later, so Cargo builds them again.
    fn copy_built_libraries(&self, number: u8, program: &Path, to: &Path) -> Result<(), Error> {
        let built = match self.built.get() {
            Some(built) => built,
            None => {
                let folder = scratch_folder()?;
                self.skeletons.write_over(&self.skeletons, folder.path()).map_err(scratch_error)?;
                self.run_check(number, program, folder.path())?;
                self.built.get_or_init(|| folder)
            }
        };
        let project = program.ancestors().nth(3).expect("a skeleton is PROJECT/src/bin/NAME.rs");
        let (from, to) = (built.path().join(project).join("target"), to.join(project));
        if from.is_dir() {
            std::fs::create_dir_all(&to).map_err(scratch_error)?;
            // `-p` keeps the times, by which Cargo knows what is fresh. A failed copy only costs time.
            Command::new("cp").arg("-Rp").args([from, to]).output().ok();
        }
        Ok(())
    }

    /// Reads a submission, with its files at the paths that they have in the course.
    fn read(&self, submission: &Path, exercise: &str) -> std::io::Result<Files> {
        let files = Files::read(submission)?;
        // A single file is named after its student. It can answer only one exercise.
        let is_single = submission.is_file() && self.args.exercise.len() == 1;
        Ok(match &self.args.bin {
            Some(bin) if is_single => files.renamed(bin),
            Some(_) => files,
            None => files.placed(&self.skeletons, is_single.then_some(exercise)),
        })
    }

    fn solution_percent(&self, files: &Files, program: &Path) -> Option<usize> {
        let lines = |files: &Files| -> Option<BTreeSet<String>> {
            let text = String::from_utf8_lossy(files.contents(program)?).into_owned();
            let lines = text.lines().map(|line| line.split_whitespace().collect::<String>());
            let is_code = |line: &String| !line.starts_with(['#', '/']);
            Some(lines.filter(|line| line.len() >= MIN_LINE_CHARS).filter(is_code).collect())
        };
        let hidden = &lines(&self.solutions)? - &lines(&self.skeletons)?;
        let shared = hidden.intersection(&lines(files)?).count();
        (hidden.len() >= MIN_COMPARED_LINES).then(|| 100 * shared / hidden.len())
    }
}

/// The verdict and its explanation, from the output of a check that did not pass.
fn reason(output: &str) -> String {
    let starts = ["FAIL ", "NO VERDICT ", "error"];
    let is_start = |line: &&str| starts.iter().any(|start| line.starts_with(start));
    let skipped = output.lines().position(|line| is_start(&line)).unwrap_or(0);

    // The recording was in the scratch folder, so the hint to view it would mislead.
    let lines = output.lines().skip(skipped).filter(|line| !line.starts_with("Step through"));
    lines.map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}
