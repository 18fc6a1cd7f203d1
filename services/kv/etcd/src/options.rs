//! The settings of a node's etcd API. Most come from the `etcd` command line.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

/// The settings that describe the members, and those that only the `etcd` command line has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The members as the node's configuration describes them.
    pub members: BTreeMap<NodeId, MemberInfo>,
    /// Whether this node's entry in `members` is to be stored for the other members, whose
    /// configurations lack its client URLs.
    pub publishes_member: bool,
    /// The proof that every connection must give, unless the node has `[tls]`.
    pub admission: Admission,
    /// The time for which an unused token stays valid.
    pub token_ttl: Duration,
    /// The history that automatic compaction keeps.
    pub retention: Option<Retention>,
    /// The size of keys, values and history above which the alarm NOSPACE is raised.
    pub quota_bytes: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            members: BTreeMap::new(),
            publishes_member: false,
            admission: Admission::Any,
            token_ttl: Duration::from_secs(300),
            retention: None,
            quota_bytes: None,
        }
    }
}

/// The name and the addresses of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The member's name.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach it.
    pub client_urls: Vec<String>,
}

/// The connections that may call the API. Each level includes the demands of those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Admission {
    /// Any connection.
    Any,
    /// Connections with TLS.
    Tls,
    /// Connections with a client certificate.
    Certificate,
    /// The certificate's common name also identifies a user, if the call has no token.
    CertificateAsUser,
}

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retention {
    /// The revisions of this last period.
    Period(Duration),
    /// This number of revisions.
    Revisions(u64),
}
