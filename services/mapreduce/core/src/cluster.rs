//! MapReduce on many machines: jobs in the replicated log, which share a pool of workers.
//!
//! | part | runs on | role |
//! |---|---|---|
//! | [`Jobs`] | every node | the state machine: submitted jobs, their results, and the history |
//! | [`Duty`] | the leader | one scheduler per job; assigns tasks, and proposes what happened |
//! | [`Worker`] | any machine | runs several attempts, and fetches the input of reduces |
//!
//! A worker and the leader exchange states over one ordered link. A [`Report`] lists all that the
//! worker runs, and [`Orders`] list all that it should run. A new leader learns the running attempts
//! from the reports.
//!
//! A map's output stays with its worker. Each partition has a home worker, which fetches its
//! segments as maps finish and is preferred for the reduce. The outputs of the last phase go to the
//! job's folder in the file system. When all exist, one worker renames them into place, and one
//! then removes the folder. Both steps can be repeated.
//!
//! # Invariants
//!
//! Those of [the crate](crate) hold, and `synod-mapreduce-sim` also checks these:
//!
//! 1. Orders leave the leader only after the changes that caused them are committed.
//! 2. No two attempts of a job have the same id.
//! 3. A reduce reads exactly one segment of every map.

mod dispatcher;
mod duty;
mod grant;
mod job;
mod message;
mod placement;
mod state;
#[cfg(test)]
mod tests;
mod view;
mod worker;

pub use duty::{Duty, DutyInput};
pub use grant::{Grant, Trust};
pub use job::{AttemptLog, JobId, Paths, Seal, Split, Stage, Submission};
pub use message::{
    Activity, Assignment, Fetch, Orders, Prefetch, Report, Step, StepId, WorkId, WorkerId,
    WorkerInfo,
};
pub use state::{Answer, Command, Jobs, MAX_MAPS, MAX_REDUCES, Query, Response};
pub use view::{AttemptView, FailureView, JobView, WorkerView};
pub use worker::{Effect, FetchError, Worker};

/// Interval between a worker's reports while nothing changes.
pub const HEARTBEAT_MS: u64 = 500;
/// Time without orders after which a worker looks for another leader.
pub const LINK_TIMEOUT_MS: u64 = 3_000;
/// Time without a report after which a worker is declared dead.
pub const SILENCE_MS: u64 = 10_000;
