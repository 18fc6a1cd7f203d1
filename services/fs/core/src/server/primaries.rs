//! Runs the rounds of all leases of which this server is the primary.
//!
//! A round is prepared on every server of the chain, and then committed at the master. Each lease has
//! at most one [`Step`] in flight, and leases do not wait for each other.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Instant, NodeId, Random};
use synod_fs_namespace::chunks::{
    Commit, Fault, Handle, Lease, Mutation, Payload, Primary, Round, Version, Write, WriteError,
};
use synod_fs_namespace::{Done, MAX_COPIES, Response};

use crate::{Error, Sizes};

/// Idle time after which a primary is dropped. Its clients then get a new lease.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// An event that concerns one lease. `W` identifies the waiter for a write's outcome.
pub enum Input<W> {
    /// A client submits a write.
    Write(Write, W),
    /// The master has sent the lease for a repair.
    Repair,
    /// The replies of all servers of the chain. A timeout is a fault.
    Prepared(Vec<(NodeId, Result<(), Fault>)>),
    /// The master's response.
    Committed(Result<Response, Error>),
}

/// The driver's next action for a lease.
pub enum Step {
    /// Have every server of the chain, including this one, prepare the mutation.
    Prepare(Mutation),
    /// Send the commit to the master.
    Commit(Commit),
}

/// The effects of one input.
pub struct Output<W> {
    /// The step to perform; `None` if the lease is idle or has a step in flight.
    pub step: Option<Step>,
    /// The writes that have ended, each with its offset in the chunk.
    pub outcomes: Vec<(W, Result<u32, WriteError>)>,
    /// The reason why a round has just failed, for the server's log.
    pub failure: Option<WriteError>,
}

/// The leases of which one server is the primary.
pub struct Primaries<W> {
    server: NodeId,
    inline_bytes: u32,
    nonces: Random,
    /// A master that has lost the end of its history grants the same versions for other chunks.
    leases: BTreeMap<(Version, Handle), Held<W>>,
}

struct Held<W> {
    primary: Primary<W>,
    /// The commit of the round that is being prepared.
    commit: Option<Commit>,
    used_at: Instant,
}

impl<W> Primaries<W> {
    /// An empty table. `seed` must differ between restarts of the server.
    pub fn new(server: NodeId, sizes: Sizes, seed: u64) -> Self {
        let (inline_bytes, nonces) = (sizes.inline_bytes, Random::new(seed));
        Self { server, inline_bytes, nonces, leases: BTreeMap::new() }
    }

    /// Handles one input for `lease`.
    ///
    /// # Panics
    /// If the input is a result, and does not answer the lease's last step.
    pub fn step(&mut self, lease: &Lease, input: Input<W>, now: Instant) -> Output<W> {
        let input = match input {
            Input::Write(write, waiter) if !self.accepts(lease, &write) => {
                let refusal = (waiter, Err(WriteError::Server(self.server, Fault::Invalid)));
                return Output { step: None, outcomes: [refusal].into(), failure: None };
            }
            input => input,
        };
        let held = self.leases.entry((lease.version, lease.handle)).or_insert_with(|| {
            let primary = Primary::new(lease.clone(), self.nonces.bits() as u32);
            Held { primary, commit: None, used_at: now }
        });
        held.used_at = now;
        let result = match input {
            Input::Write(write, waiter) => {
                held.primary.submit(write, waiter);
                None
            }
            Input::Repair => None,
            Input::Prepared(replies) => {
                let commit = held.commit.take().expect("replies arrive only during a round");
                let mut failures = replies.into_iter().filter_map(|(server, reply)| {
                    reply.err().map(|fault| WriteError::Server(server, fault))
                });
                let Some(failure) = failures.next() else {
                    let step = Some(Step::Commit(commit));
                    return Output { step, outcomes: Vec::new(), failure: None };
                };
                Some(Err(failure))
            }
            Input::Committed(Ok(Ok(Done::Committed(_)))) => Some(Ok(())),
            Input::Committed(Ok(_)) => Some(Err(WriteError::LeaseOver)),
            // A primary that is cut off from the master must not get the next lease, too.
            Input::Committed(Err(error)) => {
                Some(Err(WriteError::Server(self.server, Fault::Io(error.to_string()))))
            }
        };
        let failure = result.clone().and_then(Result::err);
        if let Some(result) = result {
            held.primary.finish(result);
        }
        let step = held.primary.begin().map(|Round { mutation, commit }| {
            held.commit = Some(commit);
            Step::Prepare(mutation)
        });
        Output { step, outcomes: held.primary.outcomes().collect(), failure }
    }

    /// Drops the primaries that have been idle for long.
    pub fn expire(&mut self, now: Instant) {
        self.leases.retain(|_, held| held.primary.is_busy() || now - held.used_at < IDLE_TIMEOUT);
    }

    fn accepts(&self, lease: &Lease, write: &Write) -> bool {
        let is_too_long = matches!(write.payload, Payload::Inline(_))
            && write.payload.length() > self.inline_bytes;
        lease.chain.first() == Some(&self.server)
            && lease.chain.len() <= MAX_COPIES.into()
            && !is_too_long
    }
}
