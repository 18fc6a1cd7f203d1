//! One attempt on a Spark executor. `driver.py` starts a process for each.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_mapreduce_core::{Attempt, Failure, Output, Phase, Task};

use crate::failure::{Try, cannot_read};
use crate::portable::{AttemptOptions, Segment, Unpacked};
use crate::{store, worker};

#[derive(Deserialize)]
struct Request {
    attempt: Attempt,
    failures: u32,
    is_last: bool,
    bundle: PathBuf,
    /// The folder of the unpacked bundle, which the attempts of one executor share.
    folder: PathBuf,
    scratch: PathBuf,
    /// For a reduce, the file with its segment of each map.
    segments: Vec<PathBuf>,
    /// The folder in synod's file system that takes the parts of the result, if any.
    upload_to: Option<PathBuf>,
}

#[derive(Serialize)]
struct Reply {
    path: PathBuf,
    segments: Vec<Range<u64>>,
    output: Output,
}

/// Runs the attempt that the first line of standard input describes, and prints the outcome as a
/// line of JSON. If standard input ends earlier, the process is killed with its programs.
/// Fails if the request is malformed, or the outcome cannot be printed.
pub fn serve_attempt() -> io::Result<()> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let request: Request = serde_json::from_str(&line)?;
    std::thread::spawn(|| {
        io::copy(&mut io::stdin(), &mut io::sink()).ok();
        worker::kill_own_group()
    });
    let outcome = run(&request).map_err(|failure| match failure {
        // Only a retry can fetch a damaged segment again.
        Failure::Missing(_) => Failure::Task(failure.to_string()),
        failure => failure,
    });
    writeln!(io::stdout(), "{}", serde_json::to_string(&outcome)?)
}

fn run(request: &Request) -> Try<Reply> {
    let job = unpack(&request.bundle, &request.folder).map_err(cannot_read(&request.bundle))?;
    let task = request.attempt.task;
    if task.phase == Phase::Map {
        check_input(&job, task)?;
    }
    let segment = |(path, number): (&PathBuf, u32)| {
        let made_by = Attempt { task: Task { phase: Phase::Map, number }, epoch: 1, nth: 0 };
        let bytes = fs::metadata(path).map_err(cannot_read(path))?.len();
        Ok(Segment { made_by, path: path.clone(), range: 0..bytes })
    };
    let segments = request.segments.iter().zip(0..).map(segment).collect::<Try<Vec<_>>>()?;
    let mut options = AttemptOptions::new(request.attempt, request.scratch.clone());
    (options.failures, options.is_last) = (request.failures, request.is_last);
    let finished = job.run(&options, &segments)?;
    if let Some(folder) = request.upload_to.as_ref().filter(|_| finished.segments.is_empty()) {
        let target = folder.join(request.attempt.to_string());
        let uploaded = store::copy(&finished.path, &target, false);
        uploaded.map_err(|error| {
            Failure::Task(format!("cannot write {}: {error}", target.display()))
        })?;
    }
    let segments = finished.segments.into_iter().map(|segment| segment.range).collect();
    Ok(Reply { path: finished.path, segments, output: finished.output })
}

/// Opens the unpacked bundle. The first attempt of an executor unpacks it.
fn unpack(bundle: &Path, folder: &Path) -> io::Result<Unpacked> {
    let lock = File::create(folder.with_extension("lock"))?;
    lock.lock()?;
    match Unpacked::open(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            // An attempt that was killed may have left a part.
            fs::remove_dir_all(folder).ok();
            Unpacked::unpack(BufReader::new(File::open(bundle)?), folder)
        }
        opened => opened,
    }
}

/// Fails with advice if a local input of the submitter is not on this machine.
fn check_input(job: &Unpacked, task: Task) -> Try<()> {
    let pieces = job.plan.splits.get(task.number as usize).into_iter().flatten();
    let mut paths = pieces.map(|piece| &job.plan.files[piece.file as usize].path);
    let absent = paths.find(|path| store::split_remote(path).is_none() && !path.exists());
    absent.map_or(Ok(()), |path| {
        Err(Failure::Fatal(format!(
            "an executor has no file {}. Local input must be in a folder that all of Spark's \
             machines share; otherwise copy it with `synod fs put` and name it as synod://HOST:PORT/PATH",
            path.display()
        )))
    })
}
