//! Tests a program from start to end: chooses the clock, runs, shrinks, records and reports.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf, is_separator};
use std::sync::atomic::AtomicBool;

use crate::arguments::{OutputArgs, TestArgs};
use crate::exercises::Exercise;
use crate::figures::{Figures, overload};
use crate::invocation::lab;
use crate::options::{Clock, Options, Task, WorkloadName, name_of};
use crate::plan::Plan;
use crate::problem::{Problem, Stop};
use crate::process::Program;
use crate::run::{Finished, Pool, Purpose, Subject, run};
use crate::search::{Campaign, Searched, measure, search};
use crate::shrink::{self, shrink};
use crate::{Error, Outcome, ReplayArgs, Verdict, recording, workloads};

const DEFAULT_RECORDING: &str = "lab-run.json";
/// The report lists this many items of a proof. The recording has all.
const MAX_PROOF_LINES: usize = 12;
/// The report of a run in real time describes this many faults, and counts all.
const MAX_FAULT_LINES: usize = 4;

pub(crate) struct Tester<'a> {
    pub(crate) print: &'a mut dyn FnMut(&str),
    pub(crate) interrupted: &'a AtomicBool,
}

/// A run with its steps, and the further lines of its report.
struct Judged {
    run: Finished,
    figures: Option<Figures>,
    /// Labelled lines on how the run was found.
    origin: Vec<(&'static str, String)>,
}

impl Tester<'_> {
    pub(crate) fn test(
        &mut self,
        args: &TestArgs,
        exercise: Option<&Exercise>,
    ) -> Result<Outcome, Error> {
        let program = self.program(&args.bin, &args.arguments)?;
        let task = exercise.map_or(Task::Workload, |exercise| exercise.rules.task);
        let real = Options { task, ..args.options(Clock::Real)? };
        let lockstep = Options { task, ..args.options(Clock::Virtual)? };
        let subject = Subject { program: &program, options: &real, interrupted: self.interrupted };
        let stopped = |stop| error_of(stop, &program);
        check_folder(&args.output)?;

        // Only the answer to `init` shows which clock a program uses. Every test therefore begins
        // in real time, and `--seeds` goes to virtual time at once.
        if args.seeds.is_none() {
            match self.run_in_real_time(subject, args) {
                Err(Stop::WantsVirtualTime) => {}
                judged => {
                    let mut judged = judged.map_err(stopped)?;
                    if exercise.is_some_and(|exercise| !exercise.rules.is_one_run_enough) {
                        judged.run.problem.get_or_insert_with(needs_virtual_time);
                    }
                    return self.report(judged, &args.output);
                }
            }
        }

        let subject = Subject { options: &lockstep, ..subject };
        let timing = measure(subject).map_err(stopped)?;
        let options = &Options { pace_ms: timing.pace_ms, ..lockstep.clone() };
        let subject = Subject { options, ..subject };
        let campaign = Campaign::new(args, options, exercise, timing.steps_per_pace);
        let searched = match timing.broken {
            Some(run) => Searched { figures: Figures::default(), run },
            None => search(subject, &campaign).map_err(stopped)?,
        };
        let judged = self.judge_search(subject, searched, &campaign).map_err(stopped)?;
        self.report(judged, &args.output)
    }

    /// A bare name means a file in the current folder if there is one, as in Maelstrom.
    fn program(&mut self, path: &Path, arguments: &[OsString]) -> Result<Program, Error> {
        let path = if path.extension().is_some_and(|extension| extension == "rs") {
            crate::cargo::build(path, self)?
        } else if path.is_file() {
            Path::new(".").join(path)
        } else {
            PathBuf::from(path)
        };
        let mut program = Program { path, arguments: arguments.to_vec() };
        if cfg!(windows) && program.path.extension().is_some_and(|extension| extension == "py") {
            // Windows does not read a script's first line, and its Python does not default to UTF-8.
            let script = std::mem::replace(&mut program.path, "python".into());
            program.arguments.splice(..0, ["-Xutf8".into(), script.into()]);
        }
        match program.defect() {
            Some(defect) => {
                Err(Error::Usage(format!("cannot run {}: {defect}", program.path.display())))
            }
            None => Ok(program),
        }
    }

    /// Returns the first run that fails, or else the last one.
    fn run_in_real_time(&mut self, subject: Subject<'_>, args: &TestArgs) -> Result<Judged, Stop> {
        let count = args.test_count.unwrap_or(1);
        let mut number = 1;
        loop {
            let seed = args.seed.unwrap_or_else(|| synod_io::random::u64() % 1_000_000);
            let plan = Plan::new(subject.options, seed);
            let run = run(subject, plan, Purpose::Record, &mut Pool::default())?;
            let origin = format!(
                "real time, seed {seed}; one run finds only frequent bugs, and its timing cannot be repeated"
            );
            let judged = judge_alone(subject, run, origin);
            if number == count || judged.run.problem.is_some() {
                return Ok(judged);
            }
            (self.print)(&format!("Run {number} of {count} passes."));
            number += 1;
        }
    }

    pub(crate) fn replay(&mut self, args: &ReplayArgs) -> Result<Outcome, Error> {
        let (_, recorded) = recording::read(&args.file)?;
        if recorded.options.clock == Clock::Real {
            return Err(Error::Usage(format!(
                "{} was recorded in real time, so it cannot be replayed; `{} view` shows it",
                args.file.display(),
                lab()
            )));
        }
        check_folder(&args.output)?;
        let program = self.program(&args.bin, &args.arguments)?;
        let subject = Subject {
            program: &program,
            options: &recorded.options,
            interrupted: self.interrupted,
        };
        let run = run(subject, recorded.plan, Purpose::Record, &mut Pool::default());
        let run = run.map_err(|stop| error_of(stop, &program))?;

        // The goals concern all seeds together, so a single short run is not held to them.
        let hash = recording::hash_of(&run);
        let comparison = if hash == recorded.hash { "the same as" } else { "different from" };
        let origin = format!("{} steps, trace {hash}, {comparison} the recording", run.trace.count);
        let judged = Judged { run, figures: None, origin: vec![("replay", origin)] };
        self.report(judged, &args.output)
    }

    fn judge_search(
        &mut self,
        subject: Subject<'_>,
        searched: Searched,
        campaign: &Campaign,
    ) -> Result<Judged, Stop> {
        let Searched { figures, run: mut found } = searched;
        let mut origin = Vec::new();
        let verdict = found.problem.as_ref().map(|problem| problem.verdict);
        let steps = found.trace.count;
        let source = match found.plan.schedule() {
            Some(schedule) => format!("the schedule \"{}\"", schedule.name),
            None => format!("seed {}", found.plan.seed),
        };
        if verdict.is_some() {
            origin.push(("found", format!("in virtual time, at {source}, after {steps} steps")));
            origin.extend(found.plan.schedule().map(|each| ("schedule", each.situation.into())));
        } else {
            let seeds = campaign.seeds.end() - campaign.seeds.start() + 1;
            origin.push(("runs", format!("{seeds} in virtual time")));
        }
        if shrink::is_worthwhile(&found) {
            (self.print)(&format!(
                "The run of {source} fails. Looking for a shorter run that fails in the same way."
            ));
            found = shrink(subject, campaign.variation, found)?;
            let Plan { requests, faults, .. } = &found.plan;
            let (steps, requests, faults) = (found.trace.count, requests.len(), faults.len());
            origin.push((
                "shrunk",
                format!("to {steps} steps; requests: {requests}, faults: {faults}"),
            ));
        }

        // The recording uses a new process for every start. A different hash therefore also reveals
        // state that a program keeps across `start`, which would hide the effect of crashes.
        let subject = Subject { options: &found.options, ..subject };
        let mut run = run(subject, found.plan.clone(), Purpose::Record, &mut Pool::default())?;
        if verdict == Some(Verdict::BrokenProgram) {
            // The output of a broken program may end anywhere, so the hashes prove nothing.
            if run.problem.is_none() {
                run.problem =
                    found.problem.map(|problem| Box::new(Problem { steps: vec![], ..*problem }));
            }
        } else if run.trace.hash != found.trace.hash {
            run.problem = Some(found.trace.transcript.not_repeatable(&run.trace.transcript));
        } else if verdict.is_some() {
            origin.push(("replayed", format!("identically, trace {}", recording::hash_of(&run))));
        } else {
            run.problem = figures.check(subject.options);
        }
        Ok(Judged { run, figures: verdict.is_none().then_some(figures), origin })
    }

    fn report(&mut self, judged: Judged, output: &OutputArgs) -> Result<Outcome, Error> {
        let Judged { run, figures, origin } = judged;
        for line in run.trace.steps.iter().flat_map(|step| step.log_lines(output.log)) {
            (self.print)(&line);
        }

        let workload = name_of(&run.options.workload);
        match &run.problem {
            None => (self.print)(&format!(
                "PASS {workload}: {}",
                workloads::new(&run.options).promise()
            )),
            Some(problem) => {
                let word =
                    if problem.verdict == Verdict::Undecided { "NO VERDICT" } else { "FAIL" };
                (self.print)(&format!("{word} {workload}: {}", problem.name));
                self.explain(&run, problem);
            }
        }
        let figures = figures.map(|figures| figures.lines()).unwrap_or_default();
        for (label, text) in origin.into_iter().chain(figures) {
            (self.print)(&format!("  {label:<11} {text}"));
        }

        let verdict = run.problem.as_ref().map_or(Verdict::Passed, |problem| problem.verdict);
        if verdict == Verdict::Passed && output.record.is_none() && !output.open {
            return Ok(Outcome { verdict, to_open: None });
        }
        let path = output.record.clone().unwrap_or_else(|| DEFAULT_RECORDING.into());
        if let Err(error) = recording::write(&path, &run) {
            if verdict == Verdict::Passed {
                return Err(error);
            }
            // A script that grades programs needs the exit code of the failure.
            (self.print)(&format!("The run was not saved: {error}; --record chooses another file"));
            return Ok(Outcome { verdict, to_open: None });
        }
        if !output.open {
            (self.print)(&format!("Step through the run: {} view {}", lab(), shell_word(&path)));
        }
        Ok(Outcome { verdict, to_open: output.open.then_some(path) })
    }

    fn explain(&mut self, run: &Finished, problem: &Problem) {
        (self.print)(&format!("  {}", problem.text));
        let proof = recording::proof(run, problem);
        for evidence in proof.iter().take(MAX_PROOF_LINES) {
            let steps = match evidence.last_step {
                Some(last) if last == evidence.first_step => format!("step {last}"),
                Some(last) => format!("steps {}-{last}", evidence.first_step),
                None => format!("from step {}", evidence.first_step),
            };
            (self.print)(&format!("    {steps}: {}", evidence.text));
        }
        if proof.len() > MAX_PROOF_LINES {
            (self.print)(&format!("    and {} more", proof.len() - MAX_PROOF_LINES));
        }
        if !problem.log.is_empty() {
            (self.print)("  Its standard error ends with:");
            problem.log.iter().for_each(|line| (self.print)(&format!("    {line}")));
        }
    }
}

fn needs_virtual_time() -> Box<Problem> {
    let text = "One run in real time found no mistake, but most mistakes in this exercise need many \
                runs and exact faults. Use one of the course's libraries, or answer `init` with \
                \"virtual_time\": true.";
    Problem::new(Verdict::Undecided, "the program runs in real time", text)
}

/// Judges a single run in real time.
fn judge_alone(subject: Subject<'_>, mut run: Finished, origin: String) -> Judged {
    let mut figures = Figures::default();
    figures.add(&run);
    let is_complete =
        run.problem.as_ref().is_none_or(|problem| problem.verdict != Verdict::BrokenProgram);
    let mut origin = vec![("run", origin)];

    // Maelstrom's lin-kv has no final reads, and accepts a program that recovers slowly. Its own
    // Raft in Python may need more than 10 s to repair a log.
    let is_lin_kv = subject.options.workload == WorkloadName::LinKv;
    if run.problem.take_if(|problem| is_lin_kv && problem.verdict == Verdict::Stalled).is_some() {
        origin.push((
            "warning",
            "the final reads were not served within 10 s of the last fault".into(),
        ));
    }
    run.problem = run.problem.or_else(|| figures.check(subject.options));

    // A slow machine can cause any failure that rests on a deadline. It cannot cause the others.
    if let Some(sign) = overload(&run)
        && let Some(problem) = run.problem.as_mut().filter(|problem| problem.rests_on_deadline())
    {
        problem.text = format!(
            "The run failed ({}), but {sign}. Repeat the test on an idle machine. {}",
            problem.name, problem.text
        );
        problem.name = "this machine is overloaded";
        problem.verdict = Verdict::Undecided;
    }

    if is_complete {
        let mut faults: Vec<_> = run.plan.faults.iter().collect();
        faults.sort_by_key(|fault| fault.at_ms);
        origin
            .extend(faults.iter().take(MAX_FAULT_LINES).map(|fault| ("fault", fault.to_string())));
    }
    Judged { run, figures: is_complete.then_some(figures), origin }
}

/// A path as one word of a command that the user can copy.
pub(crate) fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |character: char| {
        character.is_alphanumeric() || is_separator(character) || "._-+,:=@".contains(character)
    };
    if text.chars().all(is_plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Refuses a recording that cannot be saved before the test has taken its time.
fn check_folder(output: &OutputArgs) -> Result<(), Error> {
    let Some(path) = &output.record else { return Ok(()) };
    match Path::new(".").join(path).parent() {
        Some(folder) if folder.is_dir() && !path.is_dir() => Ok(()),
        _ => Err(Error::Usage(format!(
            "--record {} must name a file in a folder that exists",
            path.display()
        ))),
    }
}

fn error_of(stop: Stop, program: &Program) -> Error {
    let advice = |error: &io::Error| match error.kind() {
        ErrorKind::PermissionDenied => "; make it executable with `chmod +x`",
        ErrorKind::NotFound if program.path.is_file() => {
            "; the interpreter in its first line (#!) does not exist"
        }
        ErrorKind::NotFound => "; --bin takes one program, and its arguments go after --",
        _ if program.path.is_file() => {
            "; a script needs a first line such as #!/usr/bin/env python3"
        }
        _ => "",
    };
    match stop {
        Stop::Interrupted => Error::Interrupted,
        Stop::Io(error) => Error::Usage(format!(
            "cannot run {}: {error}{}",
            program.path.display(),
            advice(&error)
        )),
        Stop::RealTimeOnly => Error::Usage(format!(
            "{} runs in real time, but --seeds and replay need a program that answers `init` with \"virtual_time\": true",
            program.path.display()
        )),
        Stop::Problem(_) | Stop::WantsVirtualTime | Stop::StepLimit | Stop::Missed => {
            unreachable!("a run or its caller handles {stop:?}")
        }
    }
}
