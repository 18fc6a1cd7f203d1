//! Tests in virtual time, with crashes, partitions, lost messages and slow disks.
//!
//! [`service`] tests your state machine, and [`engines`] your own protocol. The seed determines the
//! faults, so a failure can be repeated.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::{replicate::Service, sim};
//!
//! #[derive(Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
//! struct Sum(u64);
//!
//! impl Service for Sum {
//!     type Command = u64;
//!     type Response = ();
//!     type Query = ();
//!     type Answer = u64;
//!
//!     fn apply(&mut self, amount: u64) {
//!         self.0 += amount;
//!     }
//!
//!     fn read(&self, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! for seed in 0..10 {
//!     assert_eq!(sim::service::<Sum>(seed, 1..=100)?.state.0, 5_050);
//! }
//! # Ok(())
//! # }
//! ```

mod clients;

use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use synod_engine::{Engine, Invariants, NodeId, Token};
use synod_io::sync::lock;
use synod_sim::{Plan, Sim, Verdict};

use crate::replicate::Service;
use crate::replicate::encoding::{Stored, Unknown, encode};
use crate::replicate::machine::Machine;
use crate::replicate::messages::{Encoded, MAX_REQUEST_BYTES, check_messages, check_type};
use crate::replicate::service::AnyService;
use crate::replicate::snapshot::unreadable;

/// A run that found a bug.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("seed {seed}: {reason}")]
pub struct Failure {
    seed: u64,
    reason: String,
}

/// The result of simulating a service.
#[non_exhaustive]
pub struct Run<S: Service> {
    /// The final state of all replicas.
    pub state: S,
    /// The commands with their responses, in the order in which they took effect.
    pub history: Vec<(S::Command, S::Response)>,
}

/// Sends `commands` from four concurrent clients to three replicas on Raft, which take frequent
/// snapshots. The log and the sessions are the code of a real node; the clients are simulated.
///
/// # Errors
/// If the service panics, or a response or a final state differs from that of a single copy which
/// applies each command once. Also if a node would refuse the types.
/// Usual causes are nondeterminism, and state that is not serialized.
pub fn service<S: Service>(
    seed: u64,
    commands: impl IntoIterator<Item = S::Command>,
) -> Result<Run<S>, Failure> {
    check_type::<S>("state").and(check_messages::<S>()).map_err(|why| Failure::new(seed, why))?;
    let encode = |command| encode(&command, S::command_version(), MAX_REQUEST_BYTES);
    let commands: Vec<_> = commands
        .into_iter()
        .map(encode)
        .collect::<Result<_, _>>()
        .map_err(|why| Failure::new(seed, format!("a command cannot be encoded: {why}")))?;
    let empty = Machine::of_one_program::<S>();

    // A failed snapshot ends the run with a panic that has no message.
    let outcome = clients::run(seed, empty.clone(), &commands).map_err(|failure| {
        let cause = lock(&empty.program.snapshot_failure).take();
        cause.map_or(failure, |cause| Failure::new(seed, cause))
    })?;
    let types = empty.types();
    let malformed = |error| Failure::new(seed, error);

    let mut run = Run { state: S::default(), history: Vec::new() };
    for completed in outcome.completed.values() {
        let command = Encoded::Named(commands[completed.position].clone());
        let response = run.state.apply_encoded(types, &command).map_err(malformed)?;
        let position = completed.position;
        let failed =
            |flaw| Failure::new(seed, format!("the response to command {position} {flaw}"));
        let response = response.ok_or_else(|| failed("exceeds 8 MiB, or cannot be encoded"))?;

        // Equal hash tables have different encodings, and a response need not have `PartialEq`.
        let hash = |bytes: &[u8]| Stored::parse(bytes).ok()?.hash(&types.own.response).ok();
        let is_equal = |other: &[u8]| {
            response == other || hash(other).is_some_and(|other| hash(&response) == Some(other))
        };
        if !completed.response.as_deref().is_some_and(is_equal) {
            return Err(failed("differs from a single copy's"));
        }
        let response = Stored::parse(&response).and_then(|stored| stored.read(Unknown::Refuse));
        run.history
            .push((types.command::<S>(&command).map_err(malformed)?, response.map_err(malformed)?));
    }

    // The faults of this seed may not have made any replica take a snapshot.
    run.state.save().map_err(|error| Failure::new(seed, unreadable(&error)))?;
    if outcome.replicas.iter().any(|replica| !replica.equals(&run.state)) {
        return Err(Failure::new(seed, "the state of a replica differs from a single copy's"));
    }
    Ok(run)
}

/// Runs a protocol for `duration` under faults, and as long again without. Returns the final
/// engines, in the order of their ids.
///
/// Each request arrives at its node at the given time, unless that node is down. Its token is its
/// position in `requests`.
///
/// # Errors
/// If an engine panics or cannot replay its records, or a step violates `invariants`.
pub fn engines<E: Engine<Task = Infallible>>(
    seed: u64,
    nodes: impl IntoIterator<Item = (NodeId, E::Config)>,
    requests: impl IntoIterator<Item = (Duration, NodeId, E::Request)>,
    invariants: impl Invariants<E>,
    duration: Duration,
) -> Result<Vec<E>, Failure> {
    let mut sim: Sim<E, (), _, ()> =
        Sim::new(Plan { seed, ..Plan::default() }, nodes, (), invariants, ());
    for ((after, node, request), token) in requests.into_iter().zip(0..) {
        sim.request_after(after, node, Token(token), request);
    }

    let finished = Verdict::guard(|| {
        sim.run_for(duration);
        sim.calm();
        sim.run_for(duration);
        sim.finish();
    });
    check(seed, finished.as_ref().err().unwrap_or(sim.verdict()))?;
    Ok(sim.engines().map(|(_, engine)| engine.clone()).collect())
}

fn check(seed: u64, verdict: &Verdict) -> Result<(), Failure> {
    if verdict.is_sound() { Ok(()) } else { Err(Failure::new(seed, verdict)) }
}

impl Failure {
    fn new(seed: u64, reason: impl fmt::Display) -> Self {
        Self { seed, reason: reason.to_string() }
    }
}
