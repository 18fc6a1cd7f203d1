//! Members that were added and have not joined yet.
//!
//! In etcd, `MemberAdd` comes before the new process starts. synod's log admits only a node that
//! runs. The request is therefore kept in the store's metadata, and the leader completes it once
//! the node answers at its peer URL.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_client::{Joining, Operator, Visibility, status_of};
use synod_codec::Hash;
use synod_consensus::Status as Log;
use synod_engine::NodeId;
use synod_io::task::next_tick;
use synod_kv_core::mvcc::{Configure, Write};
use tokio::time::timeout;

use super::{client_addresses, client_options};
use crate::Status;
use crate::call::Api;
use crate::messages::Member;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which one round waits for a newcomer to catch up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
pub(super) struct Newcomer {
    pub(super) peer_url: String,
    pub(super) is_learner: bool,
    /// `None` in a record that an earlier release has stored. The id then depends on the URL alone.
    #[serde(default)]
    pub(super) id: Option<u64>,
}

/// The id of the member that is added with this peer URL. The new process computes it too, so it
/// needs no permission to look it up. Founders have ids below 2^32.
pub(super) fn added_member_id(peer_url: &str) -> NodeId {
    let mut hash = Hash::default();
    hash.update(peer_url.as_bytes());
    NodeId((hash.finish() >> 16) | (1 << 32))
}

/// The id of a member that is added with this peer URL. Skips the ids of members that had the URL before they moved.
pub fn unused_member_id(peer_url: &str, taken: &[u64]) -> NodeId {
    let first = added_member_id(peer_url).0;
    NodeId((first..).find(|id| !taken.contains(id)).expect("few ids are taken"))
}

impl Newcomer {
    pub(super) fn id(&self) -> NodeId {
        self.id.map_or_else(|| added_member_id(&self.peer_url), NodeId)
    }

    /// `etcdctl` shows a member without a name as unstarted.
    pub(super) fn member(&self) -> Member {
        let (id, peer_urls) = (self.id().0, vec![self.peer_url.clone()]);
        Member { id, peer_urls, is_learner: self.is_learner, ..Member::default() }
    }
}

fn prefix(api: &Api) -> String {
    format!("joining/{:016x}/", api.http.ids().0.0)
}

pub(super) fn newcomers(api: &Api) -> Vec<Newcomer> {
    let (prefix, settings) = (prefix(api), api.store.settings());
    let entries = settings.metadata.iter().filter(|(name, _)| name.starts_with(&prefix));
    entries.filter_map(|(_, json)| serde_json::from_slice(json).ok()).collect()
}

pub(super) fn find(api: &Api, node: NodeId) -> Option<Newcomer> {
    newcomers(api).into_iter().find(|newcomer| newcomer.id() == node)
}

/// Stores or removes the request to add `node`.
pub(super) async fn set(
    api: &Api,
    node: NodeId,
    newcomer: Option<&Newcomer>,
) -> Result<(), Status> {
    let json = newcomer.map(|newcomer| serde_json::to_vec(newcomer).expect("a URL is JSON").into());
    let name = format!("{}{}", prefix(api), node.0);
    api.write(&Write::Configure(Configure::Metadata(name, json))).await.map(drop)
}

/// Adds the newcomers that have started, while this node leads.
pub(crate) async fn admit(api: &Api) {
    if !api.options.publishes_member {
        return;
    }
    loop {
        next_tick(CHECK_INTERVAL).await;
        if api.store.leadership().leader != Some(api.http.ids().1) {
            continue;
        }
        for newcomer in newcomers(api) {
            let (address, options) = (newcomer.peer_url.split_once("://"), client_options(api));
            let address = address.map_or("", |(_, address)| address);

            // A removed member that starts with its old directory has the same id. It exits, and
            // its successor could not join in its place.
            let has_joined = api.store.status().log.members.contains(newcomer.id());
            let is_expected =
                |log: Log| log.node == newcomer.id() && (has_joined || log.members.is_empty());
            if !status_of(address, &options).await.is_ok_and(|report| is_expected(report.log)) {
                continue;
            }
            let role = if newcomer.is_learner { Joining::Learner } else { Joining::Voter };
            let mut operator = Operator::new(client_addresses(api), options).patient();

            // After a failure of either step the next round continues. A newcomer that stops
            // halfway must not keep the others waiting.
            match timeout(JOIN_TIMEOUT, operator.add(address, role, Visibility::Listed)).await {
                Ok(Ok(())) => drop(set(api, newcomer.id(), None).await),
                Ok(Err(error)) => {
                    tracing::warn!("the member at {address} has not joined yet: {error}");
                }
                Err(_) => tracing::info!("the member at {address} has not caught up yet"),
            }
        }
    }
}
