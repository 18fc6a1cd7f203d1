//! Serves the requests of [`synod_kv_core::mvcc`] in the native protocol.
//!
//! Most go to the node like any other request. The rest run as a [`Task`]: long reads, expensive
//! writes, requests for the timers of leases, and requests whose permission depends on the keys of a lease.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::Refusal;
use synod_http::{Caller, Denial};
use synod_kv_core::limits::{MAX_ANSWER_BYTES, MAX_RANGE_BYTES};
use synod_kv_core::message::{Command, Response, Revision};
use synod_kv_core::mvcc::{
    Configure, Done, Error, LeaseId, NO_LEASE, Op, Output, Read, Reply, Write,
};
use synod_kv_core::{Demand, LeaseRequest, encode_command, wire};
use synod_rights::Kind;
use synod_runtime::{MemoryQuota, Outcome, Reply as _};

use crate::admission::{Admitted, demand_of};
use crate::feed::Feed;
use crate::handle::{CallError, Consistency, StoreHandle};
use crate::memory::max_history_bytes;
use crate::outbox::ReplyTo;
use crate::permit::check_lease;
use crate::queue::Ask;
use crate::requests::Route;
use crate::watched::{Answered, Question};

/// A request that waits in the connection's queue, and then runs as a task.
pub(crate) enum Task {
    /// A read that is too long for the apply thread. The node has the state that it must reflect.
    Scan { read: Arc<Read>, at_least: Revision },
    /// Describes a lease. Lists its keys if they are requested, and the caller may read all of them.
    Lease { lease: LeaseId, keys: bool, caller: Caller },
    /// Renews a lease if the caller may write all its keys. Proposes `command` only if the leader's
    /// timers do not answer.
    Renew { lease: LeaseId, command: Bytes, caller: Caller },
    /// Proposes a command if the caller may write all keys of `leases`, and it is admitted.
    Write { command: Bytes, leases: BTreeSet<LeaseId>, caller: Caller, demand: Demand },
}

/// Routes an encoded [`Command::Apply`] or [`Command::Once`].
pub(crate) fn route_write(
    command: Bytes,
    caller: &Caller,
    quota: &MemoryQuota,
    feed: &Feed,
) -> Route {
    let mut decoded = synod_codec::decode(&command);
    let write = match &mut decoded {
        // Only a session bounds the size of their answers.
        Ok(Command::Apply(Write::Put(_) | Write::Delete(_) | Write::Txn(_))) => {
            return Route::invalid("a put, a deletion or a transaction needs a session");
        }
        Ok(Command::Apply(Write::KeepAlive { lease })) if feed.renews_in_memory() => {
            let renew = Box::new(Task::Renew { lease: *lease, command, caller: caller.clone() });
            // A renewal must not wait behind long reads, unless it needs one for its permission.
            let may_be_long = caller.is_restricted();
            return if may_be_long { Route::Queue(Ask::Task(renew)) } else { Route::Run(renew) };
        }
        Ok(Command::Apply(write) | Command::Once { write, .. }) => write,
        Ok(_) | Err(_) => return Route::invalid("not a command that this version knows"),
    };
    // Each copy of a repeated command gets another id, but its session applies only the first.
    if let Some(grant) = with_lease_id(write) {
        *write = grant;
        return route_write(encode_command(&decoded.expect("it has a write")), caller, quota, feed);
    }
    if let Write::Configure(Configure::MaxHistoryBytes(bytes)) = *write
        && bytes > max_history_bytes(quota) as u64
    {
        return Route::invalid("the history may take a quarter of memory_quota_bytes at most");
    }
    let leases = if caller.is_restricted() { leases_of(write) } else { BTreeSet::new() };
    route(command, demand_of(write, feed), leases, caller, quota)
}

/// Chooses the id of a lease whose client leaves it open. With a random id, a client that outlives
/// its cluster cannot renew or revoke another's lease in the next one.
pub(crate) fn with_lease_id(write: &Write) -> Option<Write> {
    let Write::Grant { lease: NO_LEASE, ttl_s } = *write else { return None };
    Some(Write::Grant { lease: ((synod_io::random::u64() >> 1) as LeaseId).max(1), ttl_s })
}

/// Routes a write that uses `leases`. Only one that needs a look at the state becomes a task.
#[inline]
pub(crate) fn route(
    command: Bytes,
    demand: Demand,
    leases: BTreeSet<LeaseId>,
    caller: &Caller,
    quota: &MemoryQuota,
) -> Route {
    if leases.is_empty() && !demand.has_ranges {
        return match Admitted::at_once(quota, demand) {
            Ok(admitted) => Route::Propose(command, admitted),
            Err(reason) => Route::Refuse(Box::new(reason.outcome())),
        };
    }
    let caller = caller.clone();
    Route::Queue(Ask::Task(Box::new(Task::Write { command, leases, caller, demand })))
}

/// The existing leases that `write` uses.
pub(crate) fn leases_of(write: &Write) -> BTreeSet<LeaseId> {
    let mut leases = BTreeSet::new();
    match write {
        Write::Put(put) => leases.extend(put.lease),
        Write::KeepAlive { lease } | Write::Revoke { lease } => leases.extend([*lease]),
        Write::Txn(txn) => {
            txn.any(&mut |op| {
                if let Op::Put(put) = op {
                    leases.extend(put.lease);
                }
                false
            });
        }
        _ => {}
    }
    leases.remove(&NO_LEASE);
    leases
}

/// Routes a read, which is linearizable unless it has `at_least`.
pub(crate) fn route_read(mut read: Read, at_least: Option<Revision>, caller: &Caller) -> Ask {
    match &mut read {
        &mut Read::Lease { lease, keys }
            if at_least.is_none() || keys && caller.is_restricted() =>
        {
            return Ask::Task(Box::new(Task::Lease { lease, keys, caller: caller.clone() }));
        }
        Read::Range(range) if !(1..=MAX_RANGE_BYTES as u64).contains(&range.max_bytes) => {
            range.max_bytes = MAX_RANGE_BYTES as u64;
        }
        _ => {}
    }
    let query = Question::Mvcc(Arc::new(read));
    Ask::Read { query, at_least: at_least.unwrap_or(0), is_local: at_least.is_some() }
}

/// Replaces an answer that is too large for the protocol with an error.
pub(crate) fn bounded(reply: Reply) -> Reply {
    match reply {
        Ok(done) if done.output.size_bytes() > MAX_ANSWER_BYTES => Err(Error::AnswerTooLarge),
        reply => reply,
    }
}

/// The memory that a waiting read takes, roughly.
pub(crate) fn read_bytes(read: &Read) -> usize {
    let mut encoded = Vec::new();
    synod_codec::encode(read, &mut encoded);
    size_of::<Read>() + encoded.len()
}

impl Task {
    /// Whether other requests of the connection may run beside this one.
    pub(crate) fn is_cheap(&self) -> bool {
        match self {
            Self::Scan { .. } => false,
            Self::Lease { keys, .. } => !keys,
            Self::Renew { .. } => true,
            Self::Write { demand, .. } => !demand.has_ranges,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Scan { read, .. } => read_bytes(read),
            Self::Lease { .. } => 0,
            Self::Renew { command, .. } | Self::Write { command, .. } => command.len(),
        }
    }

    /// The minimum acceptable revision of the answer.
    pub(crate) fn at_least(&self) -> Revision {
        match self {
            Self::Scan { at_least, .. } => *at_least,
            Self::Lease { .. } | Self::Renew { .. } | Self::Write { .. } => 0,
        }
    }

    pub(crate) async fn run(self, store: StoreHandle, mut reply: ReplyTo) {
        let answer = |revision, result| Outcome::Done(Answered::Mvcc(revision, result));
        match self {
            Self::Scan { read, .. } => match store.scan(read).await {
                Ok((revision, result)) => reply.read(answer(revision, result)),
                Err(error) => reply.read(Outcome::Refused(refusal(error))),
            },
            Self::Lease { lease, keys, caller } => {
                let timed = store.relay_to_timers(LeaseRequest::Describe(lease)).await;
                match checked(store.complete_lease(lease, keys, timed).await, &caller, Kind::Read) {
                    Ok(result) => reply.read(answer(store.revision(), result)),
                    Err(failure) => failure.report(reply),
                }
            }
            Self::Renew { lease, command, caller } => {
                if caller.is_restricted()
                    && let Err(failure) = may_write_lease(&store, lease, &caller).await
                {
                    return failure.report(reply);
                }
                match store.relay_to_timers(LeaseRequest::Renew(lease)).await {
                    Some(result) => reply.written(Outcome::Done(Response::Mvcc(result))),
                    None => store.group().propose(command, reply),
                }
            }
            Self::Write { command, leases, caller, demand } => {
                // The store itself refuses a write whose lease does not exist.
                for lease in leases {
                    if let Err(failure) = may_write_lease(&store, lease, &caller).await {
                        return failure.report(reply);
                    }
                }
                match store.admit(&command, demand).await {
                    Ok(admitted) => {
                        // Short writes on ranges may be pipelined like any others.
                        if demand.has_ranges && !admitted.is_long() {
                            reply.lighten();
                        }
                        store.group().propose(command, reply.holding(admitted));
                    }
                    Err(reason) => reply.decline(reason.outcome()),
                }
            }
        }
    }
}

impl std::fmt::Debug for Task {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Scan { .. } => "Scan",
            Self::Lease { .. } => "Lease",
            Self::Renew { .. } => "Renew",
            Self::Write { .. } => "Write",
        })
    }
}

/// The reason why the keys of a lease did not pass the check.
enum Failure {
    Denied(Denial),
    Refused(Refusal),
}

impl Failure {
    fn report(self, reply: ReplyTo) {
        match self {
            Self::Denied(denial) => reply.decline(wire::Outcome::Denied(denial.to_string())),
            Self::Refused(refusal) => reply.read(Outcome::Refused(refusal)),
        }
    }
}

/// Checks that `caller` may write all keys of a lease.
async fn may_write_lease(
    store: &StoreHandle,
    lease: LeaseId,
    caller: &Caller,
) -> Result<(), Failure> {
    let read = store.read(Read::Lease { lease, keys: true }, Consistency::Linearizable).await;
    checked(read, caller, Kind::Write).map(drop)
}

/// Checks that `caller` has the permission `kind` on all keys that the `read` of a lease lists.
fn checked(read: Result<Done, CallError>, caller: &Caller, kind: Kind) -> Result<Reply, Failure> {
    let done = match read {
        Ok(done) => done,
        Err(CallError::Store(error)) => return Ok(Err(error)),
        Err(error) => return Err(Failure::Refused(refusal(error))),
    };
    if let Done { output: Output::Lease(info), .. } = &done {
        check_lease(caller, kind, &info.keys).map_err(Failure::Denied)?;
    }
    Ok(Ok(done))
}

fn refusal(error: CallError) -> Refusal {
    match error {
        CallError::Refused(refusal) => refusal,
        CallError::Store(_) | CallError::Unknown | CallError::TimedOut => Refusal::Busy,
    }
}
