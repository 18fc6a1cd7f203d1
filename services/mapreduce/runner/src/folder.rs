//! The folders of jobs: one for each, by number, below one folder of the user.
//!
//! ```text
//!   jobs/7/job.json      the plan
//!          records       the coordinator's journal
//!          status.json   the progress, rewritten several times per second
//!          tasks/        the log of each attempt
//!          lock          locked while a coordinator runs
//!          cancel        a request to cancel the job
//! ```

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use synod_io::file::write_atomically;

use crate::plan::Plan;
use crate::status::{State, Status};
use crate::{JobError, Kind};

const STATUS: &str = "status.json";
const LOCK: &str = "lock";
const CANCEL: &str = "cancel";
/// Asks the coordinator to end, and to keep the finished tasks.
const STOP: &str = "stop";
/// Maximum time for a coordinator to follow that request.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of recent jobs that are kept. Older jobs are kept only if they can be resumed.
const MAX_JOBS: usize = 200;
/// Maximum time to wait for commands that only test the lock of a job.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// All jobs of a user on this machine.
#[derive(Clone, Debug)]
pub struct Jobs {
    folder: PathBuf,
}

#[derive(Clone, Debug)]
pub struct Job {
    pub(crate) folder: PathBuf,
    pub id: String,
}

impl Default for Jobs {
    /// Uses the folder in `SYNOD_JOBS`, or else the user's state directory.
    fn default() -> Self {
        let named = |name: &str| {
            std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
        };
        let state =
            || named("XDG_STATE_HOME").or_else(|| Some(named("HOME")?.join(".local/state")));
        let usual = || state().map(|state| state.join("synod/jobs"));
        let shared = || {
            let user = rustix::process::getuid().as_raw();
            std::env::temp_dir().join(format!("synod-{user}/jobs"))
        };
        Self { folder: named("SYNOD_JOBS").or_else(usual).unwrap_or_else(shared) }
    }
}

impl Jobs {
    /// Jobs below this folder, which is made when it is needed.
    pub fn below(folder: &Path) -> Self {
        Self { folder: folder.into() }
    }

    /// A folder for a new job.
    pub(crate) fn create(&self) -> Result<Job, JobError> {
        let making = |path: &Path| format!("create the folder {}", path.display());
        create_private(&self.folder)?;
        self.remove_old()?;
        let last = self.ids()?.last().copied().unwrap_or(0);
        for id in last + 1.. {
            let folder = self.folder.join(id.to_string());
            // The plan has the job's variables, and `SYNOD_JOBS` may name a folder that is open.
            match DirBuilder::new().mode(0o700).create(&folder) {
                Ok(()) => {
                    let tasks = folder.join("tasks");
                    fs::create_dir(&tasks).map_err(JobError::system(making(&tasks)))?;
                    return Ok(Job { folder, id: id.to_string() });
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(JobError::system(making(&folder))(error)),
            }
        }
        unreachable!("job numbers do not run out")
    }

    /// Removes finished jobs beyond the newest `MAX_JOBS`.
    ///
    /// Jobs that start at the same time all do this. The rename decides which of them removes a
    /// folder, and a folder that cannot be read or removed does not stop the new job.
    fn remove_old(&self) -> Result<(), JobError> {
        let jobs = self.list()?;
        for job in jobs.iter().take(jobs.len().saturating_sub(MAX_JOBS)) {
            let state = job.status().map(|status| status.state);
            let removed = self.folder.join(format!(".removed-{}", job.id));
            if matches!(state, Ok(State::Done | State::Cancelled))
                && fs::rename(&job.folder, &removed).is_ok()
            {
                remove(&removed).ok();
            }
        }
        Ok(())
    }

    fn ids(&self) -> Result<Vec<u64>, JobError> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries
                .map_err(JobError::system(format!("read the folder {}", self.folder.display())))?,
        };
        let ids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let mut ids: Vec<u64> = ids.collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// All jobs, the oldest first.
    pub fn list(&self) -> Result<Vec<Job>, JobError> {
        let job = |id: u64| Job { folder: self.folder.join(id.to_string()), id: id.to_string() };
        Ok(self.ids()?.into_iter().map(job).collect())
    }

    /// The job of this number, or the last one.
    pub fn find(&self, id: Option<&str>) -> Result<Job, JobError> {
        let mut jobs = self.list()?;
        let found = match id {
            Some(id) => jobs.into_iter().find(|job| job.id == id),
            None => jobs.pop(),
        };
        let what = || match id {
            Some(id) => format!("there is no job {id}; `synod job list` shows all jobs"),
            None => "there are no jobs yet".to_owned(),
        };
        let hint = "on this machine (for a cluster's jobs, add --run-on cluster)";
        found.ok_or_else(|| JobError::usage(format!("{} {hint}", what())))
    }
}

impl Job {
    pub(crate) fn folder(&self) -> PathBuf {
        self.folder.clone()
    }

    pub(crate) fn at(folder: PathBuf) -> Self {
        let id = folder.file_name().map(|name| name.to_string_lossy().into_owned());
        Self { id: id.unwrap_or_default(), folder }
    }

    /// The job's current or final status.
    pub fn status(&self) -> Result<Status, JobError> {
        let path = self.folder.join(STATUS);
        let reading = || format!("read {}", path.display());
        let mut status: Status = match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .map_err(|error| JobError::system(reading())(error.into()))?,
            Err(_) if !self.folder.exists() => {
                return Err(JobError::usage(format!("job {} no longer exists", self.id)));
            }
            // The job has not written its first status yet.
            Err(error) if error.kind() == ErrorKind::NotFound => Status::default(),
            Err(error) => return Err(JobError::system(reading())(error)),
        };
        status.id = self.id.clone();
        if status.state == State::Running && !self.is_coordinated() {
            status.state = State::Interrupted;
        }
        if status.state != State::Running {
            (status.page, status.left_ms) = (None, None);
            status.workers.clear();
            status.stalled_ms.clear();
        }
        Ok(status)
    }

    /// Writes the status file. Errors are ignored, because the result does not depend on it.
    pub(crate) fn write_status(&self, status: &Status) {
        if let Ok(text) = serde_json::to_vec(status) {
            write_atomically(&self.folder.join(STATUS), &text).ok();
        }
    }

    /// The name and log of each attempt, optionally of one task, sorted by name.
    pub fn logs(&self, task: Option<&str>) -> Result<Vec<(String, Vec<u8>)>, JobError> {
        let folder = self.folder.join("tasks");
        let reading = || format!("read {}", folder.display());
        let entries = fs::read_dir(&folder).map_err(JobError::system(reading()))?;
        let mut logs = Vec::new();
        for entry in entries {
            let entry = entry.map_err(JobError::system(reading()))?;
            let name = entry.file_name().to_string_lossy().trim_end_matches(".log").to_owned();
            let is_wanted = task.is_none_or(|task| {
                name.strip_prefix(task).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            });
            if is_wanted {
                let text = fs::read(entry.path()).map_err(JobError::system(reading()))?;
                if !text.is_empty() {
                    logs.push((name, text));
                }
            }
        }
        logs.sort();
        Ok(logs)
    }

    /// Whether a coordinator holds the lock. The test takes a shared lock for a moment.
    fn is_coordinated(&self) -> bool {
        let file = File::open(self.folder.join(LOCK));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Takes the lock of the job. Returns `None` if a coordinator holds it.
    fn lock(&self) -> Result<Option<File>, JobError> {
        let path = self.folder.join(LOCK);
        let locking = || format!("lock {}", path.display());
        let file = File::options().create(true).truncate(false).write(true).open(&path);
        let file = file.map_err(JobError::system(locking()))?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Some(file)),
                Err(TryLockError::Error(error)) => return Err(JobError::system(locking())(error)),
                Err(TryLockError::WouldBlock)
                    if self.is_coordinated() || Instant::now() > deadline =>
                {
                    return Ok(None);
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }

    pub(crate) fn lock_or_refuse(&self) -> Result<File, JobError> {
        self.lock()?.ok_or_else(|| JobError::usage(format!("job {} is already running", self.id)))
    }

    /// Cancels the job and frees its intermediate files. Returns true if it was still running.
    /// Fails if the job has already ended, or its folder cannot be written.
    pub fn cancel(&self) -> Result<bool, JobError> {
        let mut status = self.status()?;
        if matches!(status.state, State::Done | State::Cancelled) {
            return Err(JobError::usage(format!("job {} has already ended", self.id)));
        }
        let Some(_lock) = self.lock()? else {
            let path = self.folder.join(CANCEL);
            let writing = format!("write {}", path.display());
            fs::write(&path, "").map_err(JobError::system(writing))?;
            return Ok(true);
        };
        let plan = Plan::read(&self.folder)?;
        remove(&plan.scratch)?;
        status.state = State::Cancelled;
        self.write_status(&status);
        Ok(false)
    }

    /// Interrupts the job if it runs, and keeps its finished tasks for a resume. Returns its new status.
    /// Fails if the job's folder cannot be written, or its coordinator does not react.
    pub fn stop(&self) -> Result<Status, JobError> {
        if self.is_coordinated() {
            let path = self.folder.join(STOP);
            fs::write(&path, "").map_err(JobError::system(format!("write {}", path.display())))?;
            let deadline = Instant::now() + STOP_TIMEOUT;
            while self.is_coordinated() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
            }

            // A request that is left over would stop the next resume.
            if self.is_stopped() && self.is_coordinated() {
                let what = format!("job {} does not react; nothing was changed", self.id);
                return Err(JobError::new(Kind::Failed, what));
            }
        }
        self.status()
    }

    /// Whether a stop was requested. Consumes the request.
    pub(crate) fn is_stopped(&self) -> bool {
        fs::remove_file(self.folder.join(STOP)).is_ok()
    }

    /// Whether cancellation was requested. Consumes the request.
    pub(crate) fn is_cancelled(&self) -> bool {
        fs::remove_file(self.folder.join(CANCEL)).is_ok()
    }
}

/// Creates a folder that is closed to other users, unless it exists.
pub(crate) fn create_private(folder: &Path) -> Result<(), JobError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(JobError::system(format!("create the folder {}", folder.display())))
}

/// Removes a folder recursively, if it exists.
pub(crate) fn remove(folder: &Path) -> Result<(), JobError> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(JobError::new(Kind::System, format!("cannot remove {}: {error}", folder.display())))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_that_start_together_all_get_a_folder_while_old_ones_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let jobs = Jobs::below(dir.path());
        for id in 1..=MAX_JOBS * 3 {
            let job = Job::at(dir.path().join(id.to_string()));
            fs::create_dir(&job.folder).unwrap();
            job.write_status(&Status { state: State::Done, ..Status::default() });
        }
        let start = std::sync::Barrier::new(8);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    start.wait();
                    jobs.create().unwrap();
                });
            }
        });
        assert!(fs::read_dir(dir.path()).unwrap().count() <= MAX_JOBS + 8);
    }

    #[test]
    fn an_unreadable_old_job_does_not_stop_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        for id in 1..=MAX_JOBS + 1 {
            fs::create_dir(dir.path().join(id.to_string())).unwrap();
        }
        fs::write(dir.path().join("1").join(STATUS), "{").unwrap();
        assert_eq!(Jobs::below(dir.path()).create().unwrap().id, (MAX_JOBS + 2).to_string());
    }

    #[test]
    fn a_status_query_is_not_taken_for_a_coordinator() {
        let dir = tempfile::tempdir().unwrap();
        let job = Jobs::below(dir.path()).create().unwrap();
        let query = File::create(job.folder.join(LOCK)).unwrap();
        query.lock_shared().unwrap();
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(20));
            drop(query);
        });
        let _lock = job.lock_or_refuse().unwrap();
        assert!(job.lock_or_refuse().unwrap_err().to_string().contains("is already running"));
    }
}
