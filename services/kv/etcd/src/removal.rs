//! Notices that this node is no longer a member. Its state then never changes again, so its clients
//! must be sent to the other members.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_io::task::next_tick;
use synod_runtime::NodeStatus;
use tokio::sync::Notify;

use crate::call::Api;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The number of checks in a row that must find the node removed. Meanwhile the call that removed it
/// gets its response, and a peer that has refused it by mistake catches up.
const CONFIRMATIONS: u32 = 5;

/// Whether this node was removed.
#[derive(Default)]
pub(crate) struct Removal {
    is_removed: AtomicBool,
    noticed: Notify,
}

impl Removal {
    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Waits for the moment at which a removal is noticed.
    pub(crate) async fn noticed(&self) {
        self.noticed.notified().await;
    }
}

/// Keeps `api.removal` up to date. Never returns.
pub(crate) async fn follow(api: &Api) {
    let mut was_member = false;
    let mut confirmations = 0_u32;
    loop {
        let status = api.store.status();
        was_member |= is_member(&status);

        // A node that joins replays memberships without itself, so only one that it has left counts.
        // The other groups may need this node's vote to commit its removal from them.
        let has_left = was_member && api.http.services().all(|(_, group)| has_left(&group));
        let is_refused =
            !status.log.members.is_empty() && api.store.group().is_refused_as_removed();
        confirmations = if has_left || is_refused { confirmations.saturating_add(1) } else { 0 };

        api.removal.is_removed.store(confirmations >= CONFIRMATIONS, Ordering::Relaxed);
        if confirmations == CONFIRMATIONS {
            tracing::warn!("this member was removed from the cluster, and serves no more clients");
            match &api.options.on_removal {
                // A stopping node ends each call with an error, which is clearer than a closed socket.
                Some(stop) => stop.notify_one(),
                None => api.removal.noticed.notify_waiters(),
            }
        }
        next_tick(CHECK_INTERVAL).await;
    }
}

/// Whether this incarnation is a member. An earlier one may have had the same id.
fn is_member(NodeStatus { log, incarnation, .. }: &NodeStatus) -> bool {
    log.members.member(log.node).is_some_and(|member| {
        member.contact.as_ref().is_none_or(|contact| contact.incarnation == *incarnation)
    })
}

/// A removal that is not committed may still be overwritten.
fn has_left(NodeStatus { log, .. }: &NodeStatus) -> bool {
    log.members.is_empty() || log.members_settled && !log.members.contains(log.node)
}
