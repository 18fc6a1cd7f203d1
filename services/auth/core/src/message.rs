//! What administrators say and hear. None of it holds a password or a token, only their hashes.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::Permission;

/// A hash, or a key.
pub type Digest = [u8; 32];

/// What is kept of a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Password {
    /// Argon2id with 19 MiB, two passes and one lane. Other parameters would be another variant.
    Argon2id {
        /// Drawn at random.
        salt: [u8; 16],
        /// What came of both.
        hash: Digest,
    },
}

/// What is kept of a token.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Token {
    /// Whom it stands for.
    pub user: String,
    /// What people call it.
    pub name: String,
    /// Its SHA-256.
    pub digest: Digest,
    /// When it ends, in seconds since 1970; `None`: when it is revoked.
    pub expires_s: Option<u64>,
}

/// A change of rights. Variants that grant or revoke may be repeated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Adds a user.
    AddUser {
        /// Who.
        user: String,
        /// With these roles.
        roles: Vec<String>,
        /// With a password, or only for certificates and tokens.
        password: Option<Password>,
        /// Drawn at random: it keeps this user's sessions apart from those of others.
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
    /// Adds a token.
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

/// Done; or why nothing was changed.
pub type Response = Result<(), String>;

/// All users and roles.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Listing {
    /// By name.
    pub users: BTreeMap<String, ListedUser>,
    /// By name.
    pub roles: BTreeMap<String, Vec<Permission>>,
}

/// A user, without secrets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedUser {
    /// In order.
    pub roles: Vec<String>,
    /// Whether there is a password.
    pub has_password: bool,
    /// By name.
    pub tokens: Vec<ListedToken>,
}

/// A token, without its hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedToken {
    /// What people call it.
    pub name: String,
    /// When it ends, in seconds since 1970.
    pub expires_s: Option<u64>,
}

/// As the audit log has it.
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
