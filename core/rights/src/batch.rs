//! The changes that the etcd API makes.
//!
//! The API checks a request against its copy of the rights, and proposes the resulting changes for
//! that revision only. The check and the change are therefore atomic.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{Command, Digest, KeyGrant, KeyRange, Password};

/// The first byte of an encoded batch. No [`Command`] starts with it.
pub(crate) const MARK: u8 = 0x7f;

/// Changes that are applied together or not at all. Releases without the etcd API cannot read a
/// batch, so check the cluster's feature level before proposing one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Batch {
    /// The batch is refused unless the rights have this [revision](crate::Rights::revision).
    pub revision: u64,
    /// The changes, in order.
    pub changes: Vec<Change>,
}

impl Batch {
    /// The command for the log.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::from([MARK]);
        synod_codec::encode(self, &mut bytes);
        bytes
    }
}

/// One change in a [`Batch`]. The order of the variants is part of the log's format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// A change that synod's own commands can make too.
    Command(Command),
    /// Adds a user, whose name may be any printable text. Adding root makes it visible to the API.
    AddUser {
        user: String,
        /// The password hash, if the user has a password.
        password: Option<Password>,
        /// A random key that separates this user's sessions from those of others.
        key: Digest,
    },
    /// Takes root's password, roles and tokens, and hides root from the API.
    ResetRoot,
    /// Adds a role without permissions, whose name may be any printable text.
    AddRole(String),
    /// Sets a role's right to a range of keys.
    GrantKeys(String, KeyGrant),
    /// Takes a role's right to exactly this range, also if it was granted as a prefix.
    RevokeKeys(String, KeyRange),
    /// Starts or stops requiring a user for access to keys.
    Enforce(bool),
}

impl Change {
    /// Whether the change is accepted on a low disk: it takes access away, or a login needs it.
    pub(crate) fn uses_disk_reserve(&self) -> bool {
        match self {
            Self::Command(command) => match command {
                Command::AddToken(_)
                | Command::SetPassword(..)
                | Command::RemoveUser(_)
                | Command::RevokeRole(..)
                | Command::RemoveToken(..)
                | Command::Revoke(..)
                | Command::RemoveRole(_) => true,
                Command::AddUser { .. } | Command::GrantRole(..) | Command::Grant(..) => false,
            },
            Self::ResetRoot | Self::RevokeKeys(..) | Self::Enforce(_) => true,
            Self::AddUser { .. } | Self::AddRole(_) | Self::GrantKeys(..) => false,
        }
    }
}

/// Formats the change for the audit log.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => command.fmt(f),
            Self::AddUser { user, .. } => write!(f, "add user {user:?}"),
            Self::ResetRoot => write!(f, "remove the password, roles and tokens of root"),
            Self::AddRole(role) => write!(f, "add role {role:?}"),
            Self::GrantKeys(role, grant) => write!(f, "grant to role {role:?}, {grant}"),
            Self::RevokeKeys(role, range) => {
                let grant = KeyGrant { range: range.clone(), reads: true, writes: true };
                write!(f, "revoke from role {role:?}, {grant}")
            }
            Self::Enforce(true) => write!(f, "enable authentication"),
            Self::Enforce(false) => write!(f, "disable authentication"),
        }
    }
}
