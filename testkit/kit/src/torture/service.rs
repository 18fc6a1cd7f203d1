//! The interface of a service under torture: a workload, its faults and its checks. A service that
//! nodes serve as JSON implements it automatically, and only needs a
//! [`Subject`](crate::torture::Subject).

use std::future::{Future, ready};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::Random;
use synod_harness::workload::http::{Client, Health, Posted, health};
use synod_harness::workload::{Calls, CheckedWorkload, Live, Server};
use tokio::time::{Instant, sleep};

use crate::torture::nemesis::{self, Kind};
use crate::torture::target::Target;
use crate::torture::verdict::{Checked, Verdict, check_calls};

/// The number of the client that observes the final state.
pub const FINAL_CLIENT: u64 = u64::MAX;

/// Time limit for all nodes to report the same state once it has stopped changing.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A service for the length of one round. The methods are in the order in which a round calls them.
/// Their defaults suit a service that runs on the target's nodes.
pub trait Service: Live {
    /// Number of consecutive writes that must complete under faults for a round to pass.
    const MIN_WRITES: u64 = 10;

    /// Runs before the clients start, for example to start watchers.
    fn begin(&self, servers: &[Server]) -> impl Future<Output = Result<(), String>> + Send {
        let _ = servers;
        ready(Ok(()))
    }

    /// Mean pause between two faults of this kind.
    fn mean_gap(&self, kind: Kind) -> Duration {
        kind.mean_gap()
    }

    /// Injects one fault and heals it.
    fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> impl Future<Output = Result<(), Verdict>> + Send {
        nemesis::inject_into_nodes(kind, target, random)
    }

    /// Returns a failure that ends the round early. Called several times per second.
    fn poll_failure(&self) -> Option<Verdict> {
        None
    }

    /// Whether this response shows that the service did what the call asked. A round demands one
    /// for each frequent [kind](synod_harness::workload::Workload::kind) of call. Override it if the
    /// check accepts a refusal at any time, such as "the lock is taken".
    fn is_served(&self, call: &Self::Call, answer: &Self::Answer) -> bool {
        let _ = (call, answer);
        true
    }

    /// Waits for recovery after all faults are healed. Writes the unmet condition to `unmet`.
    fn wait_until_healthy(
        &self,
        target: &Target,
        unmet: &mut String,
    ) -> impl Future<Output = ()> + Send {
        target.wait_until_healthy(unmet)
    }

    /// The next call of the client that observes the final state, or `None` when it is done.
    fn final_call(&self, client: &mut Self::Client) -> Option<Self::Call>;

    /// Checks the servers' state within the given time. Runs after all clients have stopped.
    fn inspect(
        &self,
        servers: &[Server],
        connections: &[Arc<Self::Connection>],
        within: Duration,
    ) -> impl Future<Output = Result<(), Verdict>> + Send;

    /// Removes the clients' data, so that it does not accumulate over a long run.
    fn clean(&self, connection: &Self::Connection) -> impl Future<Output = ()> + Send {
        let _ = connection;
        ready(())
    }

    /// Checks the calls of the round. Unless they pass, saves the evidence in the file `kept`.
    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked;
}

impl<W: Posted + CheckedWorkload> Service for W {
    fn final_call(&self, client: &mut W::Client) -> Option<W::Call> {
        self.last(client)
    }

    /// Checks that all nodes are ready to serve the service and report the same state.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Client>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let begin = Instant::now();
        loop {
            let mut states = Vec::new();
            for address in servers.iter().filter_map(|server| server.http.as_deref()) {
                match health(address, W::SERVICE).await {
                    Some(Health { is_ready: true, state, .. }) => states.push((address, state)),
                    _ if begin.elapsed() < within => break,
                    _ => {
                        let what = format!("{address} does not serve the {}", W::SERVICE);
                        return Err(Verdict::Stalled(what));
                    }
                }
            }
            match states.windows(2).find(|pair| pair[0].1 != pair[1].1) {
                None if states.len() == servers.len() => return Ok(()),
                Some([(one, this), (other, that)]) if begin.elapsed() > AGREEMENT_TIMEOUT => {
                    let what = format!("{one} holds {this:?}, but {other} holds {that:?}");
                    return Err(Verdict::Violation(what));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        check_calls(self, calls, kept)
    }
}
