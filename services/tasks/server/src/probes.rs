//! Finds out whether an address accepts connections now. That shows a dead machine long before the master
//! may call its agent unreachable. Only addresses that somebody asks for are probed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::sync::lock;
use synod_tasks_client::confirm::Connector;
use synod_tasks_core::routes::Target;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Time for which a result is used, from the start of its probe.
const LIFETIME: Duration = Duration::from_secs(1);
/// Time after which an address counts as dead. A DNS client waits at least a second.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a dead address stays dead during its next probe, so that it delays no answer.
const DEAD_LIFETIME: Duration = Duration::from_secs(5);
/// Number of results from which the old ones are dropped.
const MAX_RESULTS: usize = 16_384;

/// The outcome of a probe: the address that accepted, if any. The outer `None` means that it still runs.
type Outcome = watch::Receiver<Option<Option<IpAddr>>>;

#[derive(Default)]
pub(crate) struct Probes {
    connector: Arc<Connector>,
    latest: Mutex<BTreeMap<Target, (Instant, Outcome)>>,
}

impl Probes {
    /// Probes that ask the master about the instances of silent agents, through the node with this
    /// HTTP address.
    pub(crate) fn with_witness(node: String) -> Self {
        let connector = Connector::default().with_masters(move || vec![node.clone()]);
        Self { connector: Arc::new(connector), ..Self::default() }
    }

    /// The address at which `target` is confirmed and accepts connections, if there is one.
    pub(crate) async fn reach(&self, target: &Target) -> Option<IpAddr> {
        let mut outcome = self.outcome(target);
        let reached = outcome.wait_for(Option::is_some).await;
        reached.ok().and_then(|reached| reached.flatten())
    }

    fn outcome(&self, target: &Target) -> Outcome {
        let mut latest = lock(&self.latest);
        let was_dead = match latest.get(target) {
            Some((since, outcome)) if since.elapsed() < LIFETIME => return outcome.clone(),
            Some((since, outcome)) => {
                since.elapsed() < DEAD_LIFETIME && *outcome.borrow() == Some(None)
            }
            None => false,
        };
        if latest.len() >= MAX_RESULTS {
            latest.retain(|_, (since, _)| since.elapsed() < DEAD_LIFETIME);
        }

        let (sender, outcome) = watch::channel(was_dead.then_some(None));
        latest.insert(target.clone(), (Instant::now(), outcome.clone()));
        let (connector, target) = (self.connector.clone(), target.clone());
        synod_io::task::spawn(async move {
            let stream =
                timeout(TIMEOUT, connector.connect(&target)).await.ok().and_then(Result::ok);
            sender
                .send_replace(Some(stream.and_then(|stream| Some(stream.peer_addr().ok()?.ip()))));
        });
        outcome
    }
}
