//! The numbers by which workers name their attempts.
//!
//! The state counts both tasks and attempts from 1, so a worker that sends its task's number would
//! end the attempt of another task. Workers therefore get a *long* number, from a range that no task
//! reaches. The log keeps the *short* one, which earlier releases also gave to workers.
//!
//! Short numbers are accepted up to the [`Boundary`]: the newest attempt that was running when long
//! numbers began.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use synod_consensus::{Outcome, Refusal, Role};
use synod_io::task::next_tick;
use synod_queue_core::{Action, Answer, Boundary, Command, Failed, NO_ATTEMPT, Name, Query};
use synod_queue_core::{Question, Queues, Request, Response};
use synod_runtime::{Handle, Oneshot};
use tokio::time::{Instant, timeout_at};

/// The long numbers. A restored queue counts its attempts from a time in microseconds, far above.
const LONG: Range<u64> = 1_000_000_000_000..2_000_000_000_000;
/// Interval between checks of the record's age.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for which a worker's report waits for its entry in the log.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Translates attempt numbers at one node.
pub(super) struct Attempts {
    handle: Handle<Queues, Oneshot<Queues>>,
    /// Whether the last check has found the boundary. An offer then needs no look at the state.
    has_boundary: AtomicBool,
}

impl Attempts {
    pub(super) fn start(handle: Handle<Queues, Oneshot<Queues>>) -> Arc<Self> {
        let attempts = Arc::new(Self { handle, has_boundary: false.into() });
        synod_io::task::spawn(maintain(Arc::downgrade(&attempts)));
        attempts
    }

    /// Gives an offer the number for its worker.
    pub(super) async fn present(&self, mut response: Response) -> Response {
        if let Response::Offered(offer) = &mut response
            && offer.attempt < LONG.start
        {
            if !self.has_boundary.load(Ordering::Relaxed) {
                self.record_boundary(offer.attempt).await;
            }
            offer.attempt += LONG.start;
        }
        response
    }

    pub(super) async fn working(&self, queue: Name, number: u64) -> Outcome<Answer> {
        let outcome = match self.resolve(number).await {
            Ok(attempt) => self.report(Query::About(queue, Question::Working { attempt })).await,
            Err(refusal) => Outcome::Refused(refusal),
        };
        match outcome {
            Outcome::Done(Answer::AskLeader) => {
                Outcome::Refused(Refusal::NotLeader { leader: self.handle.status().log.leader })
            }
            outcome => outcome,
        }
    }

    /// Passes a report to the duties. They may first log it, and then must be asked again.
    async fn report(&self, query: Query) -> Outcome<Answer> {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let mut changes = self.handle.changes();
        loop {
            let outcome = self.handle.query(query.clone()).await;
            let is_pending = matches!(outcome, Outcome::Done(Answer::AskLeader))
                && self.handle.status().log.role == Role::Leader
                && Instant::now() < deadline;
            if !is_pending || !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
                return outcome;
            }
        }
    }

    /// Proposes a client's request, with the state's number for the attempt that it names, if any.
    pub(super) async fn write(&self, mut request: Request) -> Outcome<Response> {
        if let Action::Done { attempt } | Action::Fail(Failed { attempt, .. }) = &mut request.action
        {
            match self.resolve(*attempt).await {
                Ok(resolved) => *attempt = resolved,
                Err(refusal) => return Outcome::Refused(refusal),
            }
        }
        self.handle.write(Command::Request(request).encode()).await
    }

    /// Records the boundary, unless there is one. `attempt` is about to get a long number.
    async fn record_boundary(&self, attempt: u64) {
        let missing = move |queues: &Queues| {
            if Boundary::of(queues).is_some() {
                return None;
            }
            let others = queues.attempts().filter(|other| *other != attempt && *other < LONG.start);
            Some(others.max().unwrap_or(NO_ATTEMPT))
        };
        if let Some(Some(newest)) = self.handle.look(missing).await {
            self.record(Boundary::record(newest)).await;
        }
    }

    /// The state's number of the attempt that a worker names.
    async fn resolve(&self, number: u64) -> Result<u64, Refusal> {
        if number >= LONG.start {
            return Ok(if LONG.contains(&number) { number - LONG.start } else { number });
        }

        // A node that has just started may not have applied the record yet.
        match self.handle.query(Query::Size).await {
            Outcome::Done(_) => {}
            Outcome::Refused(refusal) => return Err(refusal),
            Outcome::Unknown => return Err(Refusal::Busy),
        }
        let boundary = self.handle.look(Boundary::of).await.ok_or(Refusal::Busy)?;
        let is_beyond = boundary.is_some_and(|boundary| number > boundary.newest_attempt);
        Ok(if is_beyond { NO_ATTEMPT } else { number })
    }

    async fn record(&self, command: Command) {
        // After a failure, the next offer or check tries again.
        drop(self.handle.write(command.encode()).await);
    }
}

/// Renews the record of the boundary. Ends with the routes.
async fn maintain(attempts: Weak<Attempts>) {
    while let Some(attempts) = attempts.upgrade() {
        let boundary = attempts.handle.look(Boundary::of).await.flatten();
        attempts.has_boundary.store(boundary.is_some(), Ordering::Relaxed);

        let log = attempts.handle.status().log;
        if log.role == Role::Leader
            && let Some(renewal) = boundary.and_then(|boundary| boundary.due_renewal(log.applied))
        {
            attempts.record(renewal).await;
        }
        next_tick(CHECK_INTERVAL).await;
    }
}
