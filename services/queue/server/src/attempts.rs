//! The numbers by which workers name their attempts.
//!
//! The state counts both tasks and attempts from 1, so a worker that sends its task's number would
//! end the attempt of another task. Workers therefore get a *long* number, from a range that no task
//! reaches. The log keeps the *short* one, which nodes of earlier releases also give to workers.
//!
//! Short numbers are accepted up to the *boundary*: the newest attempt that was running when long
//! numbers began. Every leader must know the boundary, and the log can have no new kind of command.
//! The boundary is therefore stored in the request number of a reserved client, whose requests do
//! nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use synod_consensus::{Index, Outcome, Refusal, Role};
use synod_engine::NodeId;
use synod_io::sync::lock;
use synod_io::task::next_tick;
use synod_queue_core::{Action, Answer, Command, Done, Failed, MAX_CLIENTS, Name, Query};
use synod_queue_core::{Question, Queues, Request, Response};
use synod_runtime::{Handle, Oneshot, PeerVersion};
use tokio::time::{Instant, timeout_at};

/// The long numbers. A restored queue counts its attempts from a time in microseconds, far above.
const LONG: Range<u64> = 1_000_000_000_000..2_000_000_000_000;
/// The oldest peer version whose programs accept long numbers.
const LONG_SINCE: PeerVersion = PeerVersion(9);
/// A number that no attempt has.
const NO_ATTEMPT: u64 = 0;
/// The client whose request number holds the boundary.
const RECORDER: u64 = u64::from_be_bytes(*b"boundary");
/// The low bits of that number, which count renewals.
const RENEWAL_BITS: u32 = 24;
/// Number of log entries after which the record is renewed, so that its client is not evicted.
const RENEWAL_ENTRIES: u64 = MAX_CLIENTS as u64 / 4;
/// Interval between checks of the peers' versions and of the record's age.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for which a worker's report waits for its entry in the log.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Translates attempt numbers at one node.
pub(super) struct Attempts {
    handle: Handle<Queues, Oneshot<Queues>>,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    /// The last known version of each peer. An entry stays while its peer is down.
    versions: BTreeMap<NodeId, PeerVersion>,
    /// A boundary beyond which a member of an earlier release may have given out short numbers.
    outdated: Option<u64>,
}

struct Standing {
    /// The number and the log index of the last request of [`RECORDER`].
    record: Option<(u64, Index)>,
    /// The recorded boundary, unless it is outdated.
    boundary: Option<u64>,
    /// Whether every member is known to accept long numbers.
    is_upgraded: bool,
}

impl Attempts {
    pub(super) fn start(handle: Handle<Queues, Oneshot<Queues>>) -> Arc<Self> {
        let attempts = Arc::new(Self { handle, peers: Mutex::default() });
        synod_io::task::spawn(maintain(Arc::downgrade(&attempts)));
        attempts
    }

    /// Gives an offer the number for its worker.
    pub(super) async fn present(self: Arc<Self>, mut response: Response) -> Response {
        if let Response::Offered(offer) = &mut response
            && offer.attempt < LONG.start
            && self.begin_long(offer.attempt).await
        {
            offer.attempt += LONG.start;
        }
        response
    }

    pub(super) async fn working(self: Arc<Self>, queue: Name, number: u64) -> Outcome<Answer> {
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

    /// Proposes a client's command, with the state's number for the attempt that it names, if any.
    pub(super) async fn write(self: Arc<Self>, mut command: Command) -> Outcome<Response> {
        if let Command::Done(Done { attempt, .. })
        | Command::Request(Request {
            action: Action::Done { attempt } | Action::Fail(Failed { attempt, .. }),
            ..
        }) = &mut command
        {
            match self.resolve(*attempt).await {
                Ok(resolved) => *attempt = resolved,
                Err(refusal) => return Outcome::Refused(refusal),
            }
        }
        self.handle.write(command.encode()).await
    }

    /// Returns whether `attempt` gets a long number. Records the boundary before the first one.
    async fn begin_long(&self, attempt: u64) -> bool {
        // Without a look at the state, a short number might lie beyond the boundary. It is
        // still needed beside a member that would not understand the long one.
        let Some(standing) = self.standing().await else {
            let members = self.handle.status().log.members;
            let peers = lock(&self.peers);
            let mut versions = peers.versions.iter().filter(|(node, _)| members.contains(**node));
            return versions.all(|(_, version)| *version >= LONG_SINCE);
        };
        if standing.boundary.is_some() {
            return true;
        }
        // The worker may report to any member, so all must understand the number.
        if !standing.is_upgraded {
            return false;
        }

        let newest_other = move |queues: &Queues| {
            queues.attempts().filter(|other| *other != attempt && *other < LONG.start).max()
        };
        if let Some(newest) = self.handle.look(newest_other).await {
            // A new boundary must exceed the outdated one to replace it.
            let least = standing.record.map(|(number, _)| (number >> RENEWAL_BITS) + 1);
            self.record(newest.max(least).unwrap_or(NO_ATTEMPT) << RENEWAL_BITS).await;
        }
        true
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
        let boundary = self.standing().await.ok_or(Refusal::Busy)?.boundary;
        Ok(if boundary.is_some_and(|boundary| number > boundary) { NO_ATTEMPT } else { number })
    }

    /// Returns `None` if the node is overloaded or has stopped.
    async fn standing(&self) -> Option<Standing> {
        let record = self.handle.look(|queues| queues.last_request(RECORDER)).await?;
        let boundary = record.map(|(number, _)| number >> RENEWAL_BITS);
        let status = self.handle.status();
        let Peers { versions, outdated } = &mut *lock(&self.peers);
        versions.extend(status.peers.iter().filter_map(|peer| Some((peer.node, peer.version?))));

        let mut is_upgraded = true;
        for member in status.log.members.iter().filter(|member| member.node != status.log.node) {
            let accepts_long = versions.get(&member.node).map(|version| *version >= LONG_SINCE);
            is_upgraded &= accepts_long == Some(true);
            if accepts_long == Some(false) {
                *outdated = boundary;
            }
        }
        Some(Standing { record, boundary: boundary.filter(|_| boundary != *outdated), is_upgraded })
    }

    async fn record(&self, number: u64) {
        let nothing = Done { client: Some(RECORDER), number, attempt: NO_ATTEMPT };
        // After a failure, the next offer or check tries again.
        drop(self.handle.write(Command::Done(nothing).encode()).await);
    }
}

/// Notes the versions of peers while they are up, and renews the record. Ends with the routes.
async fn maintain(attempts: Weak<Attempts>) {
    while let Some(attempts) = attempts.upgrade() {
        let record = attempts.standing().await.and_then(|standing| standing.record);
        let log = attempts.handle.status().log;
        if let Some((number, index)) = record
            && log.role == Role::Leader
            && log.applied.0 > index.0 + RENEWAL_ENTRIES
        {
            attempts.record(number.saturating_add(1)).await;
        }
        next_tick(CHECK_INTERVAL).await;
    }
}
