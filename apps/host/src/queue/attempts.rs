//! The numbers by which workers name their attempts.
//!
//! The state counts both tasks and attempts from 1, so a worker that sends its task's number would
//! end the attempt of another task. Workers therefore get a *long* number, from a range that no task
//! reaches. The log keeps the *short* one, which nodes of earlier releases also give to workers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use synod_engine::NodeId;
use synod_io::sync::lock;
use synod_queue::Response;
use synod_runtime::{NodeStatus, PeerVersion};

/// The long numbers. A restored queue counts its attempts from a time in microseconds, far above.
const LONG: Range<u64> = 1_000_000_000_000..2_000_000_000_000;
/// The oldest peer version whose programs accept long numbers.
const LONG_SINCE: PeerVersion = PeerVersion(9);
/// A number that no attempt has.
const NO_ATTEMPT: u64 = 0;
/// Maximum number of remembered attempts. The oldest is forgotten first.
const MAX_ISSUED: usize = 100_000;

/// Translates attempt numbers at one node. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Attempts(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The last known version of each peer. An entry stays while its peer is down.
    versions: BTreeMap<NodeId, PeerVersion>,
    /// The short numbers of the attempts that this process gave out under their long numbers.
    issued: BTreeSet<u64>,
}

impl Attempts {
    /// Gives an offer the number for its worker.
    pub(super) fn present(&self, mut response: Response, status: &NodeStatus) -> Response {
        let Response::Offered(offer) = &mut response else { return response };
        let State { versions, issued } = &mut *lock(&self.0);
        versions.extend(status.peers.iter().filter_map(|peer| Some((peer.node, peer.version?))));

        // The worker may report to any member, so all must understand the number.
        let is_understood = status.log.members.iter().all(|member| {
            member.node == status.log.node || versions.get(&member.node) >= Some(&LONG_SINCE)
        });
        if is_understood && offer.attempt < LONG.start {
            issued.insert(offer.attempt);
            if issued.len() > MAX_ISSUED {
                issued.pop_first();
            }
            offer.attempt += LONG.start;
        }
        response
    }

    /// The state's number of the attempt that a worker names.
    pub(super) fn resolve(&self, number: u64) -> u64 {
        if LONG.contains(&number) {
            return number - LONG.start;
        }

        // A short number is right for a task that was taken before an upgrade ended. It is a
        // mistake if the attempt's worker is known to have the long number.
        if lock(&self.0).issued.contains(&number) { NO_ATTEMPT } else { number }
    }
}
