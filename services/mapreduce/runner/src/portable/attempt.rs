//! Runs one attempt of a task from a bundle.

use std::fs;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use synod_mapreduce_core::{Attempt, Failure, Output, Phase, Work};

use super::Bundle;
use crate::failure::{cannot_read, cannot_write};
use crate::plan::Plan;
use crate::sort::run::Run;
use crate::work::{Progress, TaskContext};

/// The folder of the programs and side files, within the folder of an unpacked bundle.
pub(crate) const WORK_FOLDER: &str = "work";

/// A bundle in a folder of this machine. Several processes may use the folder at the same time.
#[derive(Debug)]
pub struct Unpacked {
    pub(crate) plan: Plan,
    progress: Progress,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AttemptOptions {
    /// The id of the attempt, which names its files.
    pub attempt: Attempt,
    /// Number of earlier failures of the task. Bad records are searched only after a failure.
    pub failures: u32,
    /// Whether the job fails if this attempt does.
    pub is_last: bool,
    /// The folder for the attempt's output and temporary files. It is created if necessary.
    pub scratch: PathBuf,
    /// The file to which the standard error of programs is appended. Built-in jobs print to the
    /// standard error of this process.
    pub log: PathBuf,
    /// The path in synod's file system to which an attempt of the last phase writes its output.
    pub(crate) result: Option<PathBuf>,
}

impl AttemptOptions {
    /// The settings of a task's first attempt, which logs to standard error.
    pub fn new(attempt: Attempt, scratch: PathBuf) -> Self {
        Self {
            attempt,
            failures: 0,
            is_last: false,
            scratch,
            log: "/dev/stderr".into(),
            result: None,
        }
    }
}

/// The part of one map's output that one reduce task reads. Its bytes may be copied to any file.
/// They carry checksums.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Segment {
    pub made_by: Attempt,
    pub path: PathBuf,
    /// The segment's bytes in that file.
    pub range: Range<u64>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finished {
    /// The output file. It is a part of the job's result unless there are `segments`.
    pub path: PathBuf,
    /// The segment for each reduce task, if the attempt is a map of a job with reduce tasks.
    pub segments: Vec<Segment>,
    /// The sizes and counters.
    pub output: Output,
}

impl Unpacked {
    /// Reads a bundle into `folder`, which must not contain another.
    /// Fails if the bundle is damaged, or the folder cannot be written.
    pub fn unpack(mut bundle: impl Read, folder: &Path) -> io::Result<Self> {
        let header = Bundle::read_header(&mut bundle)?;
        header.extract(&mut bundle, &folder.join(WORK_FOLDER))?;
        let plan = serde_json::to_vec(&header.plan)?;
        // The plan comes last, so `open` never succeeds on an incomplete folder.
        synod_io::file::write_atomically(&folder.join(Plan::FILE), &plan)?;
        Self::open(folder)
    }

    /// Opens a folder that [`unpack`](Self::unpack) has filled.
    /// Fails with [`io::ErrorKind::NotFound`] if no bundle was completely unpacked there.
    pub fn open(folder: &Path) -> io::Result<Self> {
        Self::with_plan(serde_json::from_slice(&fs::read(folder.join(Plan::FILE))?)?, folder)
    }

    /// The job with this plan, whose files were extracted into the work folder of `folder`.
    pub(crate) fn with_plan(mut plan: Plan, folder: &Path) -> io::Result<Self> {
        plan.folder = fs::canonicalize(folder)?;
        plan.cwd = plan.folder.join(WORK_FOLDER);
        // The plan comes from the submitter, and must name no folder of this machine.
        (plan.work_folder, plan.is_unpacked) = (None, true);
        Ok(Self { plan, progress: Progress::default() })
    }

    /// Runs an attempt. A reduce task reads `segments`, one of each map in the order of their
    /// numbers. A map task takes none.
    ///
    /// After a timeout the process exits with `TIMEOUT_EXIT_CODE`, and the caller's parent must
    /// kill its process group.
    /// Errors: the attempt's failure. [`Failure::Missing`] names the map of a damaged segment.
    pub fn run(&self, options: &AttemptOptions, segments: &[Segment]) -> Result<Finished, Failure> {
        let AttemptOptions { attempt, failures, is_last, ref scratch, ref log, ref result } =
            *options;
        let maps = self.plan.splits.len();
        let (tasks, inputs) = match attempt.task.phase {
            Phase::Map => (maps, 0),
            Phase::Reduce => (self.plan.reduces as usize, maps),
        };
        if attempt.task.number as usize >= tasks || segments.len() != inputs {
            let count = segments.len();
            return Err(Failure::Fatal(format!("the job has no {attempt} with {count} inputs")));
        }
        fs::create_dir_all(scratch).map_err(cannot_write(scratch))?;
        let plan = &Plan { scratch: scratch.clone(), ..self.plan.clone() };
        let work = &Work { attempt, failures, is_last, sources: [].into() };
        let (progress, log, segments) = (&self.progress, log.clone(), Some(segments));
        progress.begin();
        let result = result.as_deref();
        let output =
            TaskContext { plan, work, factory: None, progress, log, segments, result }.run()?;
        let path = result.map_or_else(|| plan.output_of(attempt), Path::to_owned);
        let mut segments = Vec::new();
        if attempt.task.phase == Phase::Map && plan.reduces > 0 {
            let run = Run::open(&path, plan.reduces as usize).map_err(cannot_read(&path))?;
            let segment = |range| Segment { made_by: attempt, path: path.clone(), range };
            segments.extend(run.parts.iter().map(|part| segment(part.begin..part.end)));
        }
        Ok(Finished { path, segments, output })
    }

    /// Reaps the adopted orphans of the running program.
    pub(crate) fn reap_orphans(&self) {
        // The lock keeps the next program from starting, whose status must not be taken.
        if let Some(program) = *synod_io::sync::lock(&self.progress.program) {
            let program = rustix::process::Pid::from_raw(program.cast_signed());
            synod_sandbox::descendants::reap_except(program.as_slice());
        }
    }

    /// The progress of the running attempt, in millionths.
    pub fn progress(&self) -> u32 {
        self.progress.millionths()
    }
}

#[cfg(test)]
mod tests {
    use synod_mapreduce_core::Task;

    use super::*;
    use crate::{Code, Spec};

    #[test]
    fn attempts_run_from_a_bundle_whose_files_are_gone_and_detect_a_damaged_segment() {
        let [home, temporary, worker] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (input, side) = (home.path().join("in"), home.path().join("map.sed"));
        fs::write(&input, "b\na\nb\n").unwrap();
        fs::write(&side, "s/$/!/").unwrap();
        let (map, reduce) = ("sed -f map.sed".into(), Some("uniq".into()));
        let code = Code::Programs { map, combine: None, reduce };
        let mut spec = Spec::new(code, vec![input.display().to_string()], None);
        (spec.reduces, spec.shipped_files) = (Some(1), vec![side.display().to_string()]);
        let mut bytes = Vec::new();
        Bundle::plan(spec, temporary.path()).unwrap().write(&mut bytes).unwrap();
        fs::remove_file(side).unwrap();

        let job = Unpacked::unpack(&bytes[..], worker.path()).unwrap();
        let options = |phase| {
            let attempt = Attempt { task: Task { phase, number: 0 }, epoch: 1, nth: 1 };
            AttemptOptions::new(attempt, worker.path().join("scratch"))
        };
        let mapped = job.run(&options(Phase::Map), &[]).unwrap();
        let reduced = job.run(&options(Phase::Reduce), &mapped.segments).unwrap();
        assert_eq!(fs::read_to_string(reduced.path).unwrap(), "a!\nb!\n");

        let mut short = mapped.segments[0].clone();
        short.range.end -= 1;
        let failure = job.run(&options(Phase::Reduce), std::slice::from_ref(&short)).unwrap_err();
        assert_eq!(failure, Failure::Missing(short.made_by));
    }
}
