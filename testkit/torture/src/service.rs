//! What a service shows to be tortured: calls and a model, as all workbenches ask for, and what there is besides
//! clients. One that nodes serve as JSON needs nothing more than a place in [`Subject`].

use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_workload::http::{Client, Health, Posted, health};
use synod_workload::{Judged, Live, Server};
use tokio::time::{Instant, sleep};

use crate::verdict::Verdict;

/// The number of the client that sees all that is left in the end.
pub(crate) const LAST: u64 = u64::MAX;

/// How long it may take until all nodes show the same of a state that does not change.
const AGREE: Duration = Duration::from_secs(10);

/// Between two questions.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// What can be tortured.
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
    /// Each with the name by which nodes host it, and what it is.
    pub const ALL: [(Self, &'static str, &'static str); 3] = [
        (Self::Kv, "kv", "The key-value store"),
        (Self::Queue, "queue", "The work queue"),
        (Self::Store, "store", "The tunable store"),
    ];

    /// The name by which nodes host it.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// A service for the length of one round.
pub(crate) trait Service: Live + Judged {
    /// The clients are about to begin: whatever watches them does, too.
    fn begin(&self, servers: &[Server]) -> impl Future<Output = Result<(), String>> + Send {
        let _ = servers;
        ready(Ok(()))
    }

    /// All is mended and every client has ended: looks at what the servers hold, within this time.
    fn inspect(
        &self,
        servers: &[Server],
        connections: &[Arc<Self::Connection>],
        within: Duration,
    ) -> impl Future<Output = Result<(), Verdict>> + Send;

    /// Removes what the clients left, so that hours leave no more than minutes.
    fn clean(&self, connection: &Self::Connection) -> impl Future<Output = ()> + Send {
        let _ = connection;
        ready(())
    }
}

impl<W: Posted + Judged> Service for W {
    /// All nodes must be ready to serve it, and show the same of its state.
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
