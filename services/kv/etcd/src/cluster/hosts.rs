//! The hosts that may use the peer port under etcd's command line, beside those of the log's members.
//!
//! | host | calls before the log names it, because |
//! |---|---|
//! | of an added member | it asks for the cluster's ids at its first start |
//! | of an updated peer URL | the member restarts there |
//! | in `--initial-cluster` | a joining node has no log yet |
//! | that another member lists | this node was down while the leader joined |

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use synod_client::status_of;
use synod_io::sync::lock;
use synod_io::task::next_tick;
use synod_tls::address::host;
use tokio::time::timeout;

use super::{client_options, members};
use crate::call::Api;

/// Interval between the questions of a node that knows no leader, and their timeout.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the node's rule for callers without TLS informed. Never returns under etcd's command line.
pub(crate) async fn follow(api: &Arc<Api>) {
    if !api.options.publishes_member {
        return;
    }
    let reported = Arc::new(Mutex::new(Vec::<String>::new()));
    let (weak, shared) = (Arc::downgrade(api), reported.clone());
    api.http.security().plain_access().follow_listed_hosts(move || {
        let mut addresses = weak.upgrade().map(|api| peer_addresses(&api)).unwrap_or_default();
        addresses.extend_from_slice(&lock(&shared));
        addresses.iter().map(|address| host(address).to_owned()).collect()
    });

    loop {
        next_tick(ASK_INTERVAL).await;
        // A node that follows a leader gets the current members from its log.
        let addresses = match api.store.leadership().leader {
            Some(_) => Vec::new(),
            None => ask_members(api).await,
        };
        *lock(&reported) = addresses;
    }
}

fn peer_addresses(api: &Api) -> Vec<String> {
    let urls = members(api).into_iter().flat_map(|member| member.peer_urls);
    let mut addresses =
        Vec::from_iter(urls.filter_map(|url| Some(url.split_once("://")?.1.to_owned())));
    if !api.store.status().log.members.contains(api.http.ids().1) {
        addresses.extend_from_slice(&api.options.initial_peers);
    }
    addresses
}

/// The peer addresses that the known members have in their logs.
async fn ask_members(api: &Api) -> Vec<String> {
    let options = client_options(api);
    let questions = peer_addresses(api)
        .into_iter()
        .map(async |address| timeout(ASK_INTERVAL, status_of(&address, &options)).await.ok()?.ok());
    let mut addresses = Vec::new();
    for report in join_all(questions).await.into_iter().flatten() {
        let contacts = report.log.members.iter().filter_map(|member| member.contact.as_ref());
        addresses.extend(contacts.map(|contact| contact.address.clone()));
    }
    addresses
}
