//! The interface of a service under torture: a workload and a model, plus hooks for checks beyond
//! the clients. A service that nodes serve as JSON only needs a variant in [`Subject`].

use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_workload::http::{Client, Health, Posted, health};
use synod_workload::{Judged, Live, Server};
use tokio::time::{Instant, sleep};

use crate::verdict::Verdict;

/// The number of the client that observes the final state.
pub(crate) const LAST: u64 = u64::MAX;

/// Time limit for all nodes to report the same state once it has stopped changing.
const AGREE: Duration = Duration::from_secs(10);

/// Interval between status requests.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// A service that can be tortured.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The key-value store.
    #[default]
    Kv,
    /// The work queue.
    Queue,
    /// The tunable store.
    Store,
}

impl Subject {
    /// All services, with the names that nodes host them under, and descriptions.
    pub const ALL: [(Self, &'static str, &'static str); 3] = [
        (Self::Kv, "kv", "The key-value store"),
        (Self::Queue, "queue", "The work queue"),
        (Self::Store, "store", "The tunable store"),
    ];

    /// The name that nodes host the service under.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// A service for the length of one round.
pub(crate) trait Service: Live + Judged {
    /// Runs before the clients start, for example to start watchers.
    fn begin(&self, servers: &[Server]) -> impl Future<Output = Result<(), String>> + Send {
        let _ = servers;
        ready(Ok(()))
    }

    /// Checks the servers' state within the given time. Runs after all faults are healed and all
    /// clients have stopped.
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
}

impl<W: Posted + Judged> Service for W {
    /// Checks that all nodes are ready to serve the service and report the same state.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Client>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let begin = Instant::now();
        loop {
            let mut shown = Vec::new();
            for address in servers.iter().filter_map(|server| server.http.as_deref()) {
                match health(address, W::SERVICE).await {
                    Some(Health { is_ready: true, state, .. }) => shown.push((address, state)),
                    _ if begin.elapsed() < within => break,
                    _ => {
                        let what = format!("{address} does not serve the {}", W::SERVICE);
                        return Err(Verdict::Stalled(what));
                    }
                }
            }
            let differ = shown.windows(2).find(|pair| pair[0].1 != pair[1].1);
            match differ {
                None if shown.len() == servers.len() => return Ok(()),
                Some([(one, this), (other, that)]) if begin.elapsed() > AGREE => {
                    let what = format!("{one} holds {this:?}, and {other} {that:?}");
                    return Err(Verdict::Violation(what));
                }
                _ => sleep(ASK_EVERY).await,
            }
        }
    }
}
