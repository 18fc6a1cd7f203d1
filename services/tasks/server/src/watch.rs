//! `/tasks/watch`: holds a request until the address list of an app differs from the one that the
//! client has seen. With `vouch`, it answers agents and DNS servers about the instances of silent agents.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use futures_util::future::join_all;
use synod_rights::Kind;
use synod_tasks_client::api::{Addresses, Vouched};
use synod_tasks_client::confirm::narrow_key;
use synod_tasks_core::Cluster;
use synod_tasks_core::routes::Target;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep};

use crate::access::Access;
use crate::operator_routes::needed;
use crate::overview::{self, Listed};
use crate::pump::Front;
use crate::request::{Answer, AtMaster, bad, parameter, respond};

/// Interval between looks at the list. A change reaches a client within twice this time.
const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time that a request is held. Clients give up after 5 s.
const HOLD: Duration = Duration::from_secs(3);
/// Maximum held requests, so that the node keeps slots for others. Further ones are answered at once.
const MAX_HELD: usize = 256;

pub(crate) struct Watchers {
    permits: Semaphore,
    /// The latest view, with a time at which it had not been taken yet.
    latest: Mutex<Option<(Instant, Arc<Cluster>)>>,
}

impl Default for Watchers {
    fn default() -> Self {
        Self { permits: Semaphore::new(MAX_HELD), latest: Mutex::default() }
    }
}

/// A view that was taken after `since`. Requests share views, so their number does not load the master.
async fn view_after(master: &AtMaster, since: Instant) -> Answer<Arc<Cluster>> {
    let mut latest = master.0.watchers.latest.lock().await;
    if let Some((_, view)) = latest.as_ref().filter(|(taken, _)| *taken >= since) {
        return Ok(view.clone());
    }
    let (now, view) = (Instant::now(), master.look(|cluster| Arc::new(cluster.clone())).await?);
    *latest = Some((now, view.clone()));
    Ok(view)
}

/// `host:port` of each task of `name` that should get requests.
pub(crate) async fn addresses(
    front: &Front,
    cluster: &Cluster,
    access: &Access,
    name: &str,
) -> Answer<Vec<String>> {
    access.require(Kind::Read, name)?;
    let listed = overview::listed(cluster, access, name);
    // A silent agent may only be restarting, or looking for a new master. Its task decides.
    let answers = async |Listed { host, port, is_silent }: &Listed| {
        !is_silent || front.probes.reach(&Target::unconfirmed(host.clone(), *port)).await.is_some()
    };
    let answering = join_all(listed.iter().map(answers)).await;

    // If none answers, the cause may be this node's firewall, and an empty list helps no client.
    let keeps_all = !answering.contains(&true);
    let kept = listed.iter().zip(answering).filter(|(_, answers)| *answers || keeps_all);
    Ok(kept.map(|(Listed { host, port, .. }, _)| format!("{host}:{port}")).collect())
}

/// Responds with the claims of an app for which the master vouches. No address is probed, since the
/// caller has little time.
async fn vouch(master: &AtMaster, access: &Access, name: &str) -> Answer {
    access.require(Kind::Read, name)?;
    let cluster = view_after(master, Instant::now()).await?;
    let app = cluster.registry.apps.get(&name.into());
    let vouched = app.map(|app| cluster.registry.vouched_claims(app));
    Ok(respond(&Vouched { vouched: vouched.unwrap_or_default() }))
}

pub(crate) async fn watch(master: AtMaster, access: Access, uri: Uri) -> Answer {
    let (name, seen) = (needed(&uri, "name").map_err(bad)?, parameter(&uri, "seen"));
    if parameter(&uri, "vouch").is_some() {
        return vouch(&master, &access, &name).await;
    }

    let permit = master.0.watchers.permits.try_acquire();
    let begin = Instant::now();
    let mut since = begin;
    loop {
        let cluster = view_after(&master, since).await?;
        let mut addresses = addresses(&master.0, &cluster, &access, &name).await?;
        addresses.sort_unstable();
        let mut hasher = DefaultHasher::new();
        addresses.hash(&mut hasher);
        let digest = format!("{:016x}", hasher.finish());
        if seen.as_ref() != Some(&digest) || permit.is_err() || begin.elapsed() >= HOLD {
            let targets = cluster.listed_targets(&name).map(narrow_key).collect();
            return Ok(respond(&Addresses { addresses, digest, targets }));
        }
        since = Instant::now();
        sleep(INTERVAL).await;
    }
}
