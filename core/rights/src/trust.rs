//! The cluster's trust: whether it is secure, which certificates are revoked, and for a cluster with its
//! own authority, whose keys count. Nothing here is secret enough to log in with.
//!
//! Nodes propose these commands themselves, from feature level 7 on.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{Digest, NODE};

/// The first byte of an encoded command. No other command starts with it.
pub(crate) const MARK: u8 = 0x7e;

/// The time that a recorded machine has to become a member. After `synod recover`, survivors have as long.
pub(crate) const PENDING_S: u64 = 7 * 86_400;

/// Maximum number of authorities. rustls accepts six intermediate certificates, and Java five.
pub(crate) const MAX_AUTHORITIES: usize = 5;

/// The authorities of a cluster, and the keys whose certificates count. Every machine keeps a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Roster {
    /// A random number from `synod init`, which outlasts rotations, restores and recoveries.
    pub lineage: u64,
    /// The cluster that has counted `version`.
    pub cluster: u64,
    /// The number of changes; 0 until a cluster has adopted the roster.
    pub version: u64,
    /// The lifetime of a machine's certificate.
    pub lifetime_s: u64,
    /// The highest id that a machine has got.
    pub last_id: u64,
    /// The authorities, oldest first.
    pub authorities: Vec<Authority>,
    /// The holder of each public key.
    pub holders: BTreeMap<String, Holder>,
}

/// The public part of an authority.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Authority {
    /// The public key.
    pub key: String,
    /// The self-signed certificate, as PEM.
    pub certificate: String,
    /// The key of the authority that this one has replaced, and its certificate for this one.
    pub predecessor: Option<(String, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Holder {
    /// A member of the cluster, or a machine that is about to become one.
    Member {
        node: u64,
        /// The hosts in its certificate.
        hosts: Vec<String>,
        /// Until the node has seen itself as a member: the time at which the record ends.
        pending_until_s: Option<u64>,
        /// Whether the node is to be promoted as soon as that makes the cluster safer.
        wants_vote: bool,
    },
    /// A machine that works for one service, and has no other right.
    Worker {
        service: String,
        /// An id that no other machine has had.
        id: u64,
        /// The host in its certificate.
        host: String,
    },
    /// A laptop or an application.
    User {
        user: String,
        /// The end of the certificate, in seconds since 1970.
        expires_s: u64,
    },
}

impl Holder {
    /// The common name in the holder's certificates.
    pub fn name(&self) -> String {
        match self {
            Self::Member { .. } => NODE.into(),
            Self::Worker { service, id, .. } => format!("{service}:{id}"),
            Self::User { user, .. } => user.clone(),
        }
    }

    /// The role that a token must have to stand for this holder.
    pub fn role(&self) -> Role {
        match self {
            Self::Member { .. } => Role::Member,
            Self::Worker { service, .. } => Role::Worker(service.clone()),
            Self::User { user, .. } => Role::User(user.clone()),
        }
    }
}

/// The kind of holder that a token admits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    Member,
    /// A worker of this service.
    Worker(String),
    /// This user. Such a token admits one key.
    User(String),
}

/// The stored form of a token for joining.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Invitation {
    /// The kind of holder that it admits.
    pub role: Role,
    /// The expiry time in seconds since 1970.
    pub expires_s: u64,
    /// Whether a user's token has admitted its key.
    pub is_used: bool,
}

/// A request to record a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Admission {
    /// The hash of the token.
    pub invitation: Digest,
    /// The public key.
    pub key: String,
    /// The host of a machine.
    pub host: String,
    /// The id of a member whose record has ended.
    pub node: Option<u64>,
    /// The highest id among the members.
    pub last_member: u64,
    /// The end of a user's certificate, in seconds since 1970.
    pub expires_s: u64,
}

/// A change of the cluster's trust. The order of the variants is part of the log's format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TrustCommand {
    /// Records that a node refuses plain connections. The cluster is secure once all `members` do.
    RequireTls {
        /// The cluster's id. Records of another cluster came with a backup, and are dropped.
        cluster: u64,
        /// The reporting node.
        node: u64,
        /// The members that host the users.
        members: Vec<u64>,
    },
    /// Forgets that the cluster is secure, and takes no new records until this time.
    Open(u64),
    /// Revokes the certificates with these ids for ever.
    Revoke(Vec<Digest>),
    /// Records that a user has logged in with this certificate.
    Present(String, Digest),
    /// Records the time at which a user was removed.
    EndUser(String),
    /// Takes a machine's roster, in a cluster that is new, restored or recovered.
    Adopt(Roster),
    /// Adds a token.
    Invite(Digest, Invitation),
    /// Revokes a token.
    Uninvite(Digest),
    /// Records a key for the holder of a token. May be repeated.
    Admit(Admission),
    /// Records a key for a user, until a time in seconds since 1970.
    Record(String, String, u64),
    /// Updates the record of a member, which sends it itself.
    Settle(String, Holder),
    /// Ends the record of a key.
    Dismiss {
        /// The public key.
        key: String,
        /// The key's id. A user's token of this name ends too.
        id: String,
        /// For a member: a random value that replaces the secret of login sessions.
        secret: Digest,
    },
    /// Adds an authority. With `true`, only its predecessor stays.
    Rotate(Authority, bool),
}

impl TrustCommand {
    /// The command for the log, with the proposer's time in seconds since 1970.
    pub fn encode(&self, now_s: u64) -> Vec<u8> {
        let mut bytes = Vec::from([MARK]);
        synod_codec::encode(&(now_s, self), &mut bytes);
        bytes
    }
}
