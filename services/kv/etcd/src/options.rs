//! The settings of a node's etcd API. Most come from the `etcd` command line.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};
use synod_kv_core::limits::MAX_TXN_ACTIONS;
use tokio::sync::Notify;

use crate::Listener;
use crate::http2::Keepalive;
use crate::limits::{MAX_REQUEST_BYTES, MAX_STREAMS, MESSAGE_ALLOWANCE_BYTES};

/// The settings that describe the members, and those that only the `etcd` command line has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    pub members: SmallMap<NodeId, MemberInfo>,
    /// Whether this node's entry in `members` is to be stored for the other members, whose
    /// configurations lack its client URLs.
    pub publishes_member: bool,
    /// The peer addresses in `--initial-cluster`. They count as members' until this node has joined.
    pub initial_peers: Vec<String>,
    /// The proof that every connection must give, unless the node has `[tls]`. With `listeners`, it
    /// describes their connections with TLS.
    pub admission: Admission,
    /// The time for which an unused token stays valid.
    pub token_ttl: Duration,
    /// The history that automatic compaction keeps.
    pub retention: Option<Retention>,
    /// The size of keys, values and history above which the alarm NOSPACE is raised.
    pub quota_bytes: Option<u64>,
    /// The API's own listeners, beside the node's ports.
    pub listeners: Vec<Listener>,
    /// Maximum size of a write. The store's own limit on a command applies too.
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction. The store's own limit applies too.
    pub max_txn_ops: usize,
    pub max_streams: u32,
    pub has_gateway: bool,
    pub times_calls: bool,
    /// Whether some certificates of clients are accepted at the peer port too.
    pub peers_trust_clients: bool,
    /// Notified when this member has been removed, so that the program can stop.
    pub on_removal: Option<Arc<Notify>>,
    /// The pings with which the server checks silent connections, if any.
    pub(crate) keepalive: Option<Keepalive>,
    /// Whether leases need the permissions that they need at the store's own port. etcd lets every
    /// user grant a lease, and use one that has no keys.
    pub(crate) guards_leases: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            members: SmallMap::new(),
            publishes_member: false,
            initial_peers: Vec::new(),
            admission: Admission::Any,
            token_ttl: Duration::from_secs(300),
            retention: None,
            quota_bytes: None,
            listeners: Vec::new(),
            max_request_bytes: MAX_REQUEST_BYTES,
            max_txn_ops: MAX_TXN_ACTIONS,
            max_streams: MAX_STREAMS,
            has_gateway: true,
            times_calls: false,
            peers_trust_clients: false,
            on_removal: None,
            keepalive: Some(Keepalive::DEFAULT),
            guards_leases: false,
        }
    }
}

impl Options {
    /// Pings a client that is silent for `interval`, and closes its connection after a further
    /// `timeout` of silence. As in etcd, the defaults are 2 hours and 20 seconds, zero disables the
    /// pings, and the shortest interval is a second.
    pub fn set_keepalive(&mut self, interval: Option<Duration>, timeout: Option<Duration>) {
        let interval = interval.unwrap_or(Keepalive::DEFAULT.interval);
        let timeout = timeout.unwrap_or(Keepalive::DEFAULT.timeout);
        self.keepalive = (!interval.is_zero() && !timeout.is_zero())
            .then(|| Keepalive { interval: interval.max(Duration::from_secs(1)), timeout });
    }

    /// Maximum size of any request message.
    pub(crate) fn max_message_bytes(&self) -> usize {
        self.max_request_bytes.saturating_add(MESSAGE_ALLOWANCE_BYTES)
    }

    /// The proof that is checked for each call. Own listeners check theirs in the handshake, and one
    /// with the scheme `http` demands none.
    pub(crate) fn admission_of_calls(&self) -> Admission {
        if self.listeners.is_empty() { self.admission } else { Admission::Any }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberInfo {
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
}

/// The connections that may call the API. Each level includes the demands of those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Admission {
    Any,
    /// Connections with TLS.
    Tls,
    /// Connections with a client certificate.
    Certificate,
    /// The certificate's common name also identifies a user, if the call has no token.
    CertificateAsUser,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retention {
    /// The revisions of this last period.
    Period(Duration),
    /// This number of revisions.
    Revisions(u64),
}
