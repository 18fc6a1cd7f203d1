//! Requests and responses for administrators. They hold only hashes of passwords and tokens.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{KeyGrant, Permission};

/// A hash, or a key.
pub type Digest = [u8; 32];

/// The stored hash of a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Password {
    /// Argon2id with 19 MiB, two passes and one lane. Other parameters would be another variant.
    Argon2id {
        salt: [u8; 16],
        /// The hash of the password and the salt.
        hash: Digest,
    },
    /// A hash that etcd made. It needs feature level 4.
    Bcrypt {
        /// The base-2 logarithm of the number of rounds.
        cost: u8,
        salt: [u8; 16],
        /// The hash of the password and the salt.
        hash: [u8; 23],
    },
}

impl Password {
    /// The costs of bcrypt that are accepted. Logins are checked one at a time, and each step
    /// doubles the time of a check. etcd's default is 10.
    pub const BCRYPT_COSTS: RangeInclusive<u8> = 4..=16;

    /// A secret that changes with the password.
    pub fn secret(&self) -> Digest {
        match *self {
            Self::Argon2id { hash, .. } => hash,
            Self::Bcrypt { hash, .. } => {
                let mut padded = Digest::default();
                padded[..hash.len()].copy_from_slice(&hash);
                padded
            }
        }
    }
}

/// The stored form of a token.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Token {
    pub user: String,
    /// The token's name.
    pub name: String,
    /// The token's SHA-256 hash.
    pub digest: Digest,
    /// The expiry time in seconds since 1970; `None` if the token is valid until revoked.
    pub expires_s: Option<u64>,
}

/// A change of rights. Variants that grant or revoke may be repeated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    AddUser {
        user: String,
        roles: Vec<String>,
        /// The password hash; `None` allows only certificates and tokens.
        password: Option<Password>,
        /// A random key that separates this user's sessions from those of others.
        key: Digest,
    },
    /// Removes a user, with all tokens.
    RemoveUser(String),
    /// Gives a user another password, or none.
    SetPassword(String, Option<Password>),
    /// Gives a user a role.
    GrantRole(String, String),
    /// Takes a role from a user.
    RevokeRole(String, String),
    AddToken(Token),
    /// Removes a user's token of this name.
    RemoveToken(String, String),
    /// Gives a role permissions; makes the role if there is none.
    Grant(String, Vec<Permission>),
    /// Takes permissions from a role, which must have them all.
    Revoke(String, Vec<Permission>),
    /// Removes a role, also from its users.
    RemoveRole(String),
}

impl Command {
    /// This command with [whole paths](Permission::with_whole_path). `holds` returns whether a role has
    /// a permission. Call it before proposing: the state machine takes every prefix as it is, so
    /// that the logs of earlier releases keep their meaning.
    pub fn with_whole_paths(self, holds: impl Fn(&str, &Permission) -> bool) -> Self {
        match self {
            Self::Grant(role, permissions) => {
                Self::Grant(role, permissions.iter().map(Permission::with_whole_path).collect())
            }
            Self::Revoke(role, permissions) => {
                // An earlier release has stored the path as it was typed. A role that has both forms
                // loses both, or the right would only seem to be revoked.
                let mut revoked = BTreeSet::new();
                for typed in permissions {
                    let whole = typed.with_whole_path();
                    let is_held_as_typed = holds(&role, &typed);
                    if !is_held_as_typed || holds(&role, &whole) {
                        revoked.insert(whole);
                    }
                    revoked.extend(is_held_as_typed.then_some(typed));
                }
                Self::Revoke(role, revoked.into_iter().collect())
            }
            other => other,
        }
    }
}

/// The result of a command. An error gives the reason, and means that nothing was changed.
pub type Response = Result<(), String>;

/// All users and roles.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Listing {
    /// The users, by name.
    pub users: BTreeMap<String, ListedUser>,
    /// The permissions of each role, by role name.
    pub roles: BTreeMap<String, Vec<Permission>>,
    /// The rights that were granted through the etcd API, by role name.
    #[serde(default)]
    pub key_grants: BTreeMap<String, Vec<KeyGrant>>,
}

/// A user, without secrets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedUser {
    /// The user's roles, sorted.
    pub roles: Vec<String>,
    pub has_password: bool,
    /// The user's tokens, sorted by name.
    pub tokens: Vec<ListedToken>,
}

/// A token, without its hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedToken {
    pub name: String,
    /// The expiry time in seconds since 1970.
    pub expires_s: Option<u64>,
}

/// Formats the command for the audit log.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, permissions: &[Permission]| {
            permissions.iter().try_for_each(|permission| write!(f, ", {permission}"))
        };
        match self {
            Self::AddUser { user, roles, .. } => {
                write!(f, "add user {user:?} with roles {roles:?}")
            }
            Self::RemoveUser(user) => write!(f, "remove user {user:?}"),
            Self::SetPassword(user, Some(_)) => write!(f, "set the password of {user:?}"),
            Self::SetPassword(user, None) => write!(f, "remove the password of {user:?}"),
            Self::GrantRole(user, role) => write!(f, "grant role {role:?} to {user:?}"),
            Self::RevokeRole(user, role) => write!(f, "revoke role {role:?} from {user:?}"),
            Self::AddToken(Token { user, name, .. }) => write!(f, "add token {name:?} of {user:?}"),
            Self::RemoveToken(user, name) => write!(f, "remove token {name:?} of {user:?}"),
            Self::Grant(role, permissions) => {
                write!(f, "grant to role {role:?}").and(list(f, permissions))
            }
            Self::Revoke(role, permissions) => {
                write!(f, "revoke from role {role:?}").and(list(f, permissions))
            }
            Self::RemoveRole(role) => write!(f, "remove role {role:?}"),
        }
    }
}
