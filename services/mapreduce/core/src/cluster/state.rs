//! The state machine: all jobs of a cluster.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, to_vec};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::{SmallMap, Without};
use synod_error::{ErrorMessage, bail, message};

use super::job::{Change, Job};
use super::{AttemptLog, Grant, JobId, JobView, Seal, Stage, Submission, WorkerView};
use crate::{Phase, Tasks};

/// Maximum number of map tasks in a job, whose submission must fit into one command.
pub const MAX_MAPS: usize = 100_000;
/// Maximum number of reduce tasks in a job.
pub const MAX_REDUCES: u32 = 10_000;
/// Maximum of maps times reduces. Every node keeps the size of each segment.
const MAX_SEGMENTS: u64 = 10_000_000;
/// Maximum number of segments of all jobs that are not released.
const MAX_LIVE_SEGMENTS: u64 = 3 * MAX_SEGMENTS;
/// Number of finished jobs in the history.
const MAX_HISTORY: usize = 200;
/// Maximum number of jobs, including those that run and those whose files are still needed.
const MAX_JOBS: usize = 1_000;
const CHUNK_BYTES: usize = 256 << 10;

/// A user's command. Each can be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    Submit {
        submission: Submission,
        grant: Grant,
        /// The current time, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Continues a failed job.
    Resume {
        job: JobId,
        /// The run that has failed.
        run: u32,
        /// The rights of the user who resumes the job.
        grant: Grant,
        /// The hashes of the bundle for the next run.
        seal: Seal,
    },
    /// Cancels a job that is not done, and frees the files of any job.
    Cancel {
        job: JobId,
        /// The current time, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Begins the duties of a leader.
    Begin(Epoch),
    /// Applies the changes that the leader proposes.
    Write(Batch),
}

impl Command {
    pub fn encoded(&self) -> Bytes {
        to_vec(self).into()
    }
}

/// Identifies a batch: the incarnation of the duties that proposed it, and its number in the log.
pub(super) type Mark = (u64, u64);

/// Changes that apply only directly after the batch that their leader last saw. Repeated batches,
/// and those of a deposed leader, therefore have no effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub(super) epoch: Epoch,
    pub(super) after: Mark,
    pub(super) mark: Mark,
    pub(super) now_ms: u64,
    /// Each change with its job and the job's run.
    pub(super) changes: Vec<(JobId, u32, Change)>,
}

/// The response to a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Response {
    /// The command was applied to this job.
    Job(JobId),
    Refused(String),
    /// The command was the leader's.
    Internal,
}

#[derive(Clone, Copy, Debug)]
pub enum Query {
    /// Asks whether the node keeps up.
    Probe,
    /// All jobs without their failures, the oldest first.
    List,
    /// One job, or the latest.
    Job(Option<JobId>),
    Logs(JobId),
    /// The live workers.
    Workers,
}

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Answer {
    /// Only the leader can answer.
    AskLeader,
    Jobs(Vec<JobView>),
    Logs(Vec<AttemptLog>),
    /// The live workers.
    Workers(Vec<WorkerView>),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Contents {
    pub(super) epoch: Epoch,
    pub(super) mark: Mark,
    last_id: u64,
    pub(super) jobs: SmallMap<JobId, Arc<Job>>,
}

/// One node's copy of the jobs.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    pub(super) rules: Without,
    pub(super) contents: Contents,
}

impl Jobs {
    /// A state without jobs whose duties lack some rules, for simulations and tests.
    pub fn with_rules(rules: Without) -> Self {
        Self { rules, contents: Contents::default() }
    }

    pub fn count(&self, stage: Stage) -> usize {
        self.contents.jobs.values().filter(|job| job.stage == stage).count()
    }

    /// The rights of each job's submitter, the oldest job first.
    pub fn grants(&self) -> impl Iterator<Item = (JobId, &Arc<Grant>)> {
        self.contents.jobs.iter().map(|(id, job)| (*id, &job.grant))
    }

    /// Like [`grants`](Self::grants), for the jobs that run or wait.
    pub fn running_grants(&self) -> impl Iterator<Item = (JobId, &Arc<Grant>)> {
        self.grants().filter(|(id, _)| self.contents.jobs[id].stage == Stage::Running)
    }

    /// The committed tasks of the jobs that are not released.
    pub fn tasks(&self) -> impl Iterator<Item = (JobId, &Tasks)> {
        let jobs = self.contents.jobs.iter();
        jobs.filter_map(|(id, job)| Some((*id, &job.live.as_ref()?.tasks)))
    }

    /// Makes the state of a backup that of a new cluster. Unfinished jobs fail for good: a restore
    /// must start no program, and their files were saved at another moment than their results.
    pub fn restore_from_backup(&mut self) {
        let is_unfinished = |job: &&mut Arc<Job>| job.live.is_some() && job.stage != Stage::Done;
        for job in self.contents.jobs.values_mut().filter(is_unfinished).map(Arc::make_mut) {
            let why = job.why.take().unwrap_or("the cluster was restored from a backup".into());
            job.end(Stage::Failed, Some(why), job.began_ms);
            job.release();
        }
    }

    fn submit(
        &mut self,
        job: Submission,
        grant: Grant,
        now_ms: u64,
    ) -> Result<JobId, ErrorMessage> {
        let jobs = &self.contents.jobs;
        let is_same = |other: &Job| other.submission.paths.folder == job.paths.folder;
        if let Some((id, _)) = jobs.iter().find(|(_, other)| is_same(other)) {
            return Ok(*id);
        }
        job.check()?;
        self.trim_history();
        let live = self
            .tasks()
            .map(|(_, tasks)| (tasks.len(Phase::Map) * tasks.len(Phase::Reduce)) as u64);
        if live.sum::<u64>() + job.splits.len() as u64 * u64::from(job.reduces) > MAX_LIVE_SEGMENTS
        {
            bail!("the cluster has too many large jobs; wait for one, or cancel a failed one");
        }
        if self.contents.jobs.len() >= MAX_JOBS {
            bail!("the cluster has {MAX_JOBS} unfinished jobs; cancel some");
        }
        self.contents.last_id += 1;
        let id = JobId(self.contents.last_id);
        self.contents.jobs.insert(id, Arc::new(Job::new(job, grant, now_ms)));
        Ok(id)
    }

    /// Forgets the oldest finished jobs. A failed one is released first, and forgotten when its
    /// folder is gone.
    fn trim_history(&mut self) {
        let mut excess =
            (self.contents.jobs.len() - self.count(Stage::Running) + 1).saturating_sub(MAX_HISTORY);
        self.contents.jobs.retain(|_, job| {
            if excess == 0 || job.stage == Stage::Running {
                return true;
            }
            excess -= 1;
            if job.stage == Stage::Failed && job.live.is_some() {
                Arc::make_mut(job).release();
            }
            !job.is_clean
        });
    }

    fn job_mut(&mut self, id: JobId) -> Result<&mut Job, ErrorMessage> {
        let job = self.contents.jobs.get_mut(&id);
        job.map(Arc::make_mut).ok_or_else(|| message!("there is no job {id}"))
    }

    fn resume(
        &mut self,
        id: JobId,
        run: u32,
        grant: Grant,
        seal: Seal,
    ) -> Result<JobId, ErrorMessage> {
        let job = self.job_mut(id)?;
        let is_repeated = job.run > run;
        match is_repeated || job.stage == Stage::Failed && job.resume(grant, seal) {
            true => Ok(id),
            false => Err(message!("job {id} has not failed, or its files are gone")),
        }
    }

    fn cancel(&mut self, id: JobId, now_ms: u64) -> Result<JobId, ErrorMessage> {
        let job = self.job_mut(id)?;
        if job.is_committing() {
            bail!("job {id} is already publishing its result");
        }
        if job.stage != Stage::Done {
            job.end(Stage::Cancelled, None, now_ms);
        }
        job.release();
        Ok(id)
    }

    fn write(&mut self, batch: Batch) {
        if (batch.epoch, batch.after) != (self.contents.epoch, self.contents.mark) {
            return;
        }
        self.contents.mark = batch.mark;
        for (id, run, change) in batch.changes {
            if let Some(job) = self.contents.jobs.get_mut(&id).filter(|job| job.run == run) {
                Arc::make_mut(job).apply(change, batch.now_ms);
            }
        }
    }
}

/// An estimate of a job's memory once all its tasks have run. Each map has a size for each reduce.
fn job_bytes(maps: usize, reduces: usize) -> usize {
    const JOB_BYTES: usize = 64 << 10;
    const TASK_BYTES: usize = 512;
    // Eight bytes in the state, and up to as many in a snapshot, which is built in memory.
    const SEGMENT_BYTES: usize = 16;
    JOB_BYTES + TASK_BYTES * (maps + reduces) + SEGMENT_BYTES * maps * reduces
}

impl Submission {
    /// An estimate of the memory that the job takes on every node, until its files are released.
    pub fn memory_bytes(&self) -> usize {
        job_bytes(self.splits.len(), self.reduces as usize)
    }

    /// Checks the limits on the size of a job.
    ///
    /// # Errors
    /// A message for the submitter.
    pub fn check(&self) -> Result<(), String> {
        let (maps, reduces) = (self.splits.len(), self.reduces);
        let is_too_large = maps > MAX_MAPS
            || reduces > MAX_REDUCES
            || maps as u64 * u64::from(reduces) > MAX_SEGMENTS;
        if is_too_large {
            return Err(format!(
                "{maps} maps and {reduces} reduces exceed the limits of {MAX_MAPS} maps, \
                 {MAX_REDUCES} reduces and {MAX_SEGMENTS} for their product; raise --split or \
                 lower --reduces"
            ));
        }
        let texts = [&self.what, &self.paths.folder].into_iter().chain(&self.output);
        let is_valid = self.max_attempts > 0
            && self.max_running != Some(0)
            && texts.chain(&self.paths.target).all(|text| text.len() <= 8 << 10)
            && (self.splits.iter())
                .all(|split| split.bytes < 1 << 46 && split.hosts.len() <= super::Split::MAX_HOSTS);
        if is_valid { Ok(()) } else { Err("the submission has a value out of range".into()) }
    }
}

impl StateMachine for Jobs {
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Frozen = Contents;

    fn apply(&mut self, _: Index, command: &[u8]) -> Response {
        let result = match decode(command) {
            Ok(Command::Submit { submission, grant, now_ms }) => {
                self.submit(submission, grant, now_ms)
            }
            Ok(Command::Resume { job, run, grant, seal }) => self.resume(job, run, grant, seal),
            Ok(Command::Cancel { job, now_ms }) => self.cancel(job, now_ms),
            Ok(Command::Begin(epoch)) => {
                self.contents.epoch = self.contents.epoch.max(epoch);
                return Response::Internal;
            }
            Ok(Command::Write(batch)) => {
                self.write(batch);
                return Response::Internal;
            }
            Err(error) => Err(ErrorMessage::new(error)),
        };
        result.map_or_else(|why| Response::Refused(why.into()), Response::Job)
    }

    fn read(&self, query: &Query) -> Answer {
        match query {
            Query::Logs(id) => {
                let job = self.contents.jobs.get(id);
                Answer::Logs(job.map(|job| job.logs.clone()).unwrap_or_default())
            }
            Query::Probe | Query::List | Query::Job(_) | Query::Workers => Answer::AskLeader,
        }
    }

    /// The history of released jobs does not count: it is bounded, and users cannot delete it.
    fn memory_bytes(&self) -> usize {
        let sizes = self
            .tasks()
            .map(|(_, tasks)| job_bytes(tasks.len(Phase::Map), tasks.len(Phase::Reduce)));
        size_of::<Self>() + sizes.sum::<usize>()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        let Ok(Command::Submit { submission, .. }) = decode(command) else { return 0 };
        let mut jobs = self.contents.jobs.values();
        let is_repeated = jobs.any(|job| job.submission.paths.folder == submission.paths.folder);
        if is_repeated { 0 } else { submission.memory_bytes() }
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        matches!(
            decode(command),
            Ok(Command::Cancel { .. } | Command::Begin(_) | Command::Write(_))
        )
    }

    fn freeze(&self) -> Contents {
        self.contents.clone()
    }

    fn chunks(frozen: &Contents) -> impl Iterator<Item = Bytes> {
        let mut rest = Bytes::from(to_vec(frozen));
        core::iter::from_fn(move || {
            (!rest.is_empty()).then(|| rest.split_to(rest.len().min(CHUNK_BYTES)))
        })
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let bytes: Vec<u8> = chunks.flatten().collect();
        let contents = decode(&bytes).map_err(|error| RestoreError(error.to_string()))?;
        Ok(Self { rules: self.rules, contents })
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Paths;

    fn submit(jobs: &mut Jobs, folder: usize) -> Response {
        let submission = Submission {
            what: "count".into(),
            paths: Paths { folder: folder.to_string(), target: None, seal: Seal::default() },
            output: None,
            splits: Vec::new(),
            reduces: 1,
            max_attempts: 1,
            backups: false,
            max_running: None,
        };
        let command = Command::Submit { submission, grant: Grant::default(), now_ms: 0 };
        jobs.apply(Index(0), &command.encoded())
    }

    #[test]
    fn the_history_is_bounded_and_keeps_running_jobs() {
        let mut jobs = Jobs::default();
        submit(&mut jobs, 0);
        for folder in 1..=2 * MAX_HISTORY {
            let Response::Job(id) = submit(&mut jobs, folder) else { panic!("job {folder}") };
            jobs.cancel(id, 0).unwrap();
            jobs.job_mut(id).unwrap().apply(Change::Cleaned, 0);
        }
        assert_eq!([Stage::Running, Stage::Cancelled].map(|stage| jobs.count(stage)), [1, 200]);
        assert_eq!(submit(&mut jobs, 0), Response::Job(JobId(1)), "a repeated submission");
    }

    #[test]
    fn a_restored_job_does_not_run_again() {
        let mut jobs = Jobs::default();
        submit(&mut jobs, 0);
        let mut jobs = jobs.restore(<Jobs>::chunks(&jobs.freeze())).unwrap();
        jobs.restore_from_backup();
        assert_eq!(jobs.count(Stage::Failed), 1);
        assert!(jobs.resume(JobId(1), 0, Grant::default(), Seal::default()).is_err());
    }
}
