//! The process `spark-submit`, and the folder through which it talks to the submitter.
//!
//! ```text
//!   driver.py, settings.json   the application and its settings, which hold no secret
//!   synod, bundle              the files that Spark ships to the executors
//!   events                     a line of JSON from the driver for each event
//!   alive                      locked by the submitter; the driver stops when it is unlocked
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::json;
use synod_io::process::BlockingGroup;
use synod_mapreduce_client::step::TIMEOUT_EXIT_CODE;
use synod_mapreduce_core::{Attempt, Failure, Output};

use super::Spark;
use crate::plan::Plan;
use crate::portable::Bundle;
use crate::{JobError, Kind};

const DRIVER: &str = include_str!("driver.py");
/// Time for Spark to stop its executors. `spark-submit` is then killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of lines of Spark's that an error quotes.
const QUOTED_LINES: usize = 6;

/// A report of the driver.
#[derive(Deserialize)]
pub(super) enum Event {
    Started {
        page: Option<String>,
    },
    Done {
        attempt: Attempt,
        output: Output,
        log: String,
    },
    /// An attempt has failed, and its task is not tried again.
    Failed {
        attempt: Attempt,
        failure: Failure,
        log: String,
    },
    /// Spark has given up.
    Error(String),
    Result(Vec<KeptAttempt>),
}

/// The attempt whose output is a part of the result.
#[derive(Deserialize)]
pub(super) struct KeptAttempt {
    pub(super) attempt: Attempt,
    pub(super) output: Output,
}

/// A running `spark-submit`. Dropping it stops the application.
pub(super) struct Submission {
    process: BlockingGroup,
    folder: PathBuf,
    log: PathBuf,
    alive: File,
    events: File,
    /// The start of an event whose line is not complete yet.
    unread: Vec<u8>,
    has_started: bool,
}

impl Submission {
    /// Submits a job. With `upload_to`, executors write the parts of the result there. Otherwise the
    /// driver copies them into the job's scratch folder.
    pub(super) fn start(
        spark: &Spark,
        plan: &Plan,
        upload_to: Option<&Path>,
    ) -> Result<Self, JobError> {
        let bundle = Bundle::of(plan)?;
        let absolute =
            std::path::absolute(&plan.folder).map_err(JobError::system("find the job's folder"))?;
        let (folder, log) = (absolute.join("spark"), absolute.join("spark.log"));
        let filled = fill(&folder, spark, plan, &bundle, upload_to);
        let (alive, events) =
            filled.map_err(JobError::system(format!("write {}", folder.display())))?;
        let mut command = Command::new(&spark.submit);
        command.args(["--master", &spark.master, "--deploy-mode", "client"]);
        command.args(["--name", &format!("synod job {}", plan.id)]);
        let settings = [
            Some(format!("spark.task.maxFailures={}", plan.spec.max_attempts.max(1))),
            plan.spec.workers.map(|workers| format!("spark.cores.max={workers}")),
            (!plan.spec.backups).then(|| "spark.speculation=false".to_owned()),
        ];
        for setting in settings.into_iter().flatten() {
            command.args(["--conf", &setting]);
        }
        command.arg(folder.join("driver.py")).arg(&folder).envs(spark.variables.iter().cloned());
        let spawned = File::create(&log).and_then(|log| {
            BlockingGroup::spawn(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
        });
        let process =
            spawned.map_err(JobError::system(format!("run {}", spark.submit.display())))?;
        Ok(Self { process, folder, log, alive, events, unread: Vec::new(), has_started: false })
    }

    /// The events since the last call. The last is an error if `spark-submit` has ended.
    pub(super) fn events(&mut self) -> Result<Vec<Event>, JobError> {
        let has_exited = self.has_exited();
        let unreadable = || JobError::system("read the events of Spark's driver");
        self.events.read_to_end(&mut self.unread).map_err(unreadable())?;
        let whole = memchr::memrchr(b'\n', &self.unread).map_or(0, |end| end + 1);
        let events = crate::functions::lines(&self.unread[..whole]).map(serde_json::from_slice);
        let mut events =
            events.collect::<Result<Vec<_>, _>>().map_err(io::Error::from).map_err(unreadable())?;
        self.unread.drain(..whole);
        self.has_started |= whole > 0;
        if has_exited {
            let log = self.read_log();
            let is_notable = |line: &&str| !line.contains(" INFO ") && !line.starts_with('\t');
            let lines: Vec<_> = log.lines().filter(is_notable).collect();
            let last = lines[lines.len().saturating_sub(QUOTED_LINES - 1)..].join("\n");
            events.push(Event::Error(format!("spark-submit ended early. It printed:\n{last}")));
        }
        Ok(events)
    }

    /// Whether Spark has warned that no worker has room for an executor.
    pub(super) fn lacks_executors(&self) -> bool {
        self.read_log().contains("Initial job has not accepted any resources")
    }

    /// The error of a job that Spark has given up, without Java's stack trace.
    pub(super) fn failure(&self, what: &str) -> JobError {
        let lines = what.lines().filter(|line| !line.starts_with('\t') && !line.is_empty());
        let what = lines.take(QUOTED_LINES).collect::<Vec<_>>().join("\n");
        let log = self.log.display();
        JobError::new(
            Kind::Failed,
            format!("Spark failed: {what}\nNothing was written. Spark's log is {log}"),
        )
    }

    fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Checks for the end of `spark-submit` without reaping it, so its group can still be killed.
    fn has_exited(&self) -> bool {
        use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let pid = Pid::from_raw(self.process.pid() as i32);
        pid.is_none_or(|pid| !matches!(waitid(WaitId::Pid(pid), options), Ok(None)))
    }
}

impl Drop for Submission {
    fn drop(&mut self) {
        // A driver that has not started yet has no executors to stop.
        if self.alive.unlock().is_ok() && self.has_started {
            let deadline = Instant::now() + STOP_TIMEOUT;
            while !self.has_exited() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        self.process.kill().ok();
        fs::remove_dir_all(&self.folder).ok();
    }
}

/// Writes the driver's folder. Returns the files `alive` and `events`.
fn fill(
    folder: &Path,
    spark: &Spark,
    plan: &Plan,
    bundle: &Bundle,
    upload_to: Option<&Path>,
) -> io::Result<(File, File)> {
    let timed_out = "the task read nothing, printed nothing and reported nothing in time \
                     (--task-timeout, mapreduce.task.timeout)";
    let files = spark.files.iter().map(|(name, path)| (name, path.to_string_lossy()));
    let settings = json!({
        "maps": bundle.maps(),
        "reduces": bundle.reduces(),
        "max_attempts": plan.spec.max_attempts,
        "scratch": plan.scratch.to_str().ok_or_else(|| io::Error::other("the output's path is not UTF-8"))?,
        "upload_to": upload_to,
        "variables": spark.variables.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        "files": files.collect::<BTreeMap<_, _>>(),
        "exit_codes": { TIMEOUT_EXIT_CODE.to_string(): timed_out },
    });
    fs::create_dir(folder)?;
    fs::write(folder.join("driver.py"), DRIVER)?;
    fs::write(folder.join("settings.json"), settings.to_string())?;
    bundle.write(&mut BufWriter::new(File::create(folder.join("bundle"))?))?;
    // Spark ships a file under its real name, so a symbolic link would not do.
    let program = folder.join("synod");
    fs::hard_link(&spark.program, &program)
        .or_else(|_| fs::copy(&spark.program, &program).map(drop))?;
    let alive = File::create(folder.join("alive"))?;
    alive.lock()?;
    fs::write(folder.join("events"), "")?;
    Ok((alive, File::open(folder.join("events"))?))
}
