//! Jobs on a cluster that has the services `fs` and `jobs`. Every call blocks.
//!
//! The submitter plans the job, as for a local run, and fills the job's `folder` in the file system
//! (`submit`). Workers execute its steps ([`run_step`]). A result with a local path is downloaded
//! at the end (`deliver`).

mod cache;
mod deliver;
mod folder;
mod step;
mod submit;

use std::time::Duration;
use std::{fmt, io};

use synod_fs_client::Options;
use synod_mapreduce_client::{Client, Error as RequestError};
use synod_mapreduce_core::cluster::{JobId, JobView, Stage, WorkerView};
use synod_tls::Connector;

use crate::remote::{self, Scope, block_on};
use crate::stalls::Stalls;
use crate::status::{Failed, Phase, Worker};
use crate::{JobError, Kind, Spec, State, Status};
use folder::Folder;
pub use step::run_step;

/// Time for which a waiting submitter looks for a leader.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between requests for a job's status grows from the first to the second.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(250)];

#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    #[error("{0}")]
    Job(JobError),
    #[error("{0}")]
    Request(RequestError),
}

type Result<T> = std::result::Result<T, ClusterError>;

pub struct Cluster {
    jobs: Client,
    files: synod_fs_client::Client,
    addresses: Vec<String>,
    /// Absent if paths are resolved with the settings of the process.
    scope: Option<Scope>,
    /// The directory of the file system for the folders of jobs whose output is not there.
    pub staging: String,
}

impl Cluster {
    /// A client of the nodes at these addresses. They also serve paths that begin with `synod:///`,
    /// in the whole process.
    pub fn new(addresses: Vec<String>, timeout: Duration) -> Self {
        let cluster = Self::unscoped(addresses, timeout);
        remote::set_default(cluster.files.clone());
        cluster
    }

    /// A client that neither uses nor changes the connector and the clients of the process. In its
    /// jobs, `synod:///` names this cluster.
    pub fn with_connector(addresses: Vec<String>, timeout: Duration, connector: Connector) -> Self {
        let mut cluster = connector.clone().sync_scope(|| Self::unscoped(addresses, timeout));
        cluster.scope = Some(Scope::new(connector, cluster.files.clone()));
        cluster
    }

    fn unscoped(addresses: Vec<String>, timeout: Duration) -> Self {
        let files = synod_fs_client::Client::new(addresses.clone(), Options::default());
        let jobs = Client::new(addresses.clone(), timeout);
        Self { jobs, files, addresses, scope: None, staging: "/.jobs".into() }
    }

    /// Runs work that resolves paths or creates clients.
    fn scoped<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.scope {
            Some(scope) => scope.enter(work),
            None => work(),
        }
    }

    /// Runs a job to its end, and reports its progress to `watch`. The job continues if this
    /// process ends.
    ///
    /// # Errors
    /// If the job is invalid, fails or is cancelled, or the cluster is lost.
    pub fn run(&self, spec: Spec, watch: &mut dyn FnMut(&Status)) -> Result<Status> {
        let id = self.scoped(|| self.submit(spec))?;
        self.wait(id, watch)
    }

    /// Continues a failed job, or waits for a running one, and fetches a result with a local path.
    ///
    /// # Errors
    /// As [`run`](Self::run), and if nothing is left to do.
    pub fn resume(&self, id: &str, watch: &mut dyn FnMut(&Status)) -> Result<Status> {
        let view = self.view(parse(id)?)?;
        if view.is_released {
            let is_done = view.stage == Stage::Done;
            let what = if is_done { "is done" } else { "has ended, and its files are gone" };
            return Err(JobError::usage(format!("job {id} {what}")).into());
        }
        if view.stage == Stage::Failed {
            let seal = self.scoped(|| self.ship_again(&view))?;
            block_on(self.jobs.resume(view.id, view.run, seal))??;
        }
        self.wait(view.id, watch)
    }

    /// The job with this id, or the latest, if there is one.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn status(&self, id: Option<&str>) -> Result<Option<Status>> {
        let Ok(id) = id.map(parse).transpose() else { return Ok(None) };
        Ok(block_on(self.jobs.status(id))??.map(status))
    }

    /// All jobs without their failed attempts, the oldest first.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn list(&self) -> Result<Vec<Status>> {
        Ok(block_on(self.jobs.list())??.into_iter().map(status).collect())
    }

    /// The name of each attempt that printed on standard error, and the end of what it printed.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn logs(&self, id: &str) -> Result<Vec<(String, Vec<u8>)>> {
        let logs =
            block_on(self.jobs.logs(parse(id)?))??.into_iter().map(|log| match log.text[..] {
                [] => (
                    log.attempt,
                    b"(not kept, nor are later ones: the job's logs are full)\n".into(),
                ),
                _ => (log.attempt, log.text),
            });
        Ok(logs.collect())
    }

    /// Cancels a job and frees its files, including a result that was not fetched.
    ///
    /// # Errors
    /// If the job has ended and has no files left.
    pub fn cancel(&self, id: &str) -> Result<()> {
        if self.view(parse(id)?)?.is_released {
            return Err(JobError::usage(format!("job {id} has already ended")).into());
        }
        block_on(self.jobs.cancel(parse(id)?))??;
        Ok(())
    }

    /// The live workers.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn workers(&self) -> Result<Vec<WorkerView>> {
        Ok(block_on(self.jobs.workers())??)
    }

    fn view(&self, id: JobId) -> Result<JobView> {
        block_on(self.jobs.status(Some(id)))??.ok_or_else(|| no_job(id).into())
    }

    fn wait(&self, id: JobId, watch: &mut dyn FnMut(&Status)) -> Result<Status> {
        // The user may have named a single node, which may fail while the job runs.
        let servers = block_on(self.files.servers())?.unwrap_or_default().into_iter();
        let members = servers.filter(|(id, _)| !synod_fs_client::disks::is_disk(*id));
        let others = (members.map(|(_, member)| member.address))
            .filter(|other| !self.addresses.contains(other));
        let addresses = self.addresses.iter().cloned().chain(others).collect();
        let jobs = self.scoped(|| Client::new(addresses, WAIT_TIMEOUT));
        let mut pause = POLL_INTERVALS[0];
        let mut stalls = Stalls::default();
        let view = loop {
            let view = block_on(jobs.status(Some(id)))?.map_err(|mut error| {
                error.reason += &format!(
                    "; job {id} may still run: `synod job resume {id} --run-on cluster` waits for it"
                );
                error
            });
            let view = view?.ok_or_else(|| no_job(id))?;
            let mut current = status(view.clone());
            stalls.mark(&mut current);
            watch(&current);
            if view.stage != Stage::Running {
                break view;
            }
            std::thread::sleep(pause);
            pause = (pause * 5 / 4).min(POLL_INTERVALS[1]);
        };
        match view.stage {
            Stage::Done if view.paths.target.is_none() => {
                deliver::deliver(&self.folder(&view)?, &view)?;
                // Without this request, the copy in the file system is removed after a week.
                block_on(jobs.cancel(id))?.ok();
                Ok(status(view))
            }
            Stage::Done => Ok(status(view)),
            Stage::Failed => {
                let why = view.why.unwrap_or_default();
                let what = format!(
                    "{why}\nNothing was written. `synod job resume {id} --run-on cluster` continues \
                     the job and keeps its finished tasks; `synod job cancel {id} --run-on cluster` \
                     frees its disk space"
                );
                Err(JobError::new(Kind::Failed, what).into())
            }
            Stage::Running | Stage::Cancelled => {
                let what = format!("job {id} was cancelled; nothing was written");
                Err(JobError::new(Kind::Cancelled, what).into())
            }
        }
    }

    fn folder(&self, view: &JobView) -> io::Result<Folder> {
        Folder::at(self.files.clone(), &view.paths.folder, view.paths.seal)
    }
}

fn parse(id: &str) -> std::result::Result<JobId, JobError> {
    id.parse().map(JobId).map_err(|_| no_job(id))
}

fn no_job(id: impl fmt::Display) -> JobError {
    JobError::usage(format!(
        "there is no job {id}; `synod job list --run-on cluster` shows all jobs"
    ))
}

fn status(view: JobView) -> Status {
    let workers = view.running.iter().zip(1..).map(|(running, number)| Worker {
        number,
        pid: 0,
        attempt: Some(running.attempt.clone()),
        percent: running.percent,
        elapsed_ms: running.elapsed_ms,
        is_slow: running.is_slow,
    });
    let failures = view.failures.into_iter().map(|failure| (failure.attempt, failure.why));
    let failures = failures.chain(view.why.map(|why| ("the job".to_owned(), why)));
    let mut status = Status {
        id: view.id.to_string(),
        what: view.what,
        state: match view.stage {
            Stage::Running => State::Running,
            Stage::Done => State::Done,
            Stage::Failed => State::Failed,
            Stage::Cancelled => State::Cancelled,
        },
        maps: Phase::of(view.maps),
        reduces: Phase::of(view.reduces),
        workers: workers.collect(),
        worker_names: view.running.into_iter().map(|running| running.worker).collect(),
        local_maps: Some(view.local_maps),
        failures: failures.map(|(attempt, why)| Failed { attempt, why }).collect(),
        counters: crate::hadoop::counters::net(view.counters),
        began_s: view.began_ms / 1_000,
        elapsed_ms: view.elapsed_ms,
        output: view.output.map(Into::into),
        output_bytes: view.output_bytes,
        ..Status::default()
    };
    if status.state == State::Running {
        status.left_ms = crate::local::left(&status, Duration::from_millis(status.elapsed_ms));
    }
    status
}

impl From<JobError> for ClusterError {
    fn from(error: JobError) -> Self {
        Self::Job(error)
    }
}

impl From<RequestError> for ClusterError {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

impl From<io::Error> for ClusterError {
    fn from(error: io::Error) -> Self {
        Self::Job(JobError::new(Kind::System, error.to_string()))
    }
}
