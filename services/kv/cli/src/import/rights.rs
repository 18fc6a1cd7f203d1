//! Users, roles and grants as etcd's API shows them, and the differences between two servers.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleListRequest,
    AuthRoleRevokePermissionRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserListRequest, AuthUserRevokeRoleRequest, PermissionType,
};

use super::source::{ZERO, call};

/// The name of the first administrator, and of the role that may do everything.
const ROOT: &str = "root";

/// In this order, a grant or permission is deleted before its user or role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Right {
    Grant { user: String, role: String },
    Permission { role: String, key: Bytes, range_end: Bytes, access: &'static str },
    User(String),
    Role(String),
}

/// The store's record of an import keeps this text, so it must not change.
impl fmt::Display for Right {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |name: &[u8]| format!("\"{}\"", name.escape_ascii());
        match self {
            Self::Grant { user, role } => {
                write!(out, "role {} of user {}", quoted(role.as_bytes()), quoted(user.as_bytes()))
            }
            Self::Permission { role, key, range_end, access } => {
                let [role, key, end] = [role.as_bytes(), &key[..], &range_end[..]].map(quoted);
                write!(out, "{access} of {key}..{end} by role {role}")
            }
            Self::User(user) => write!(out, "user {}", quoted(user.as_bytes())),
            Self::Role(role) => write!(out, "role {}", quoted(role.as_bytes())),
        }
    }
}

impl Right {
    /// The user or role that this belongs to.
    pub(super) fn owner(&self) -> Self {
        match self {
            Self::Grant { user, .. } | Self::User(user) => Self::User(user.clone()),
            Self::Permission { role, .. } | Self::Role(role) => Self::Role(role.clone()),
        }
    }

    pub(super) async fn delete(&self, server: &Client) -> Result<(), Status> {
        match self.clone() {
            Self::Grant { user: name, role } => {
                call(server, &AuthUserRevokeRoleRequest { name, role }).await.map(drop)
            }
            Self::Permission { role, key, range_end, .. } => {
                // A revocation takes both kinds of access, so the range may be gone already.
                let listed = call(server, &AuthRoleGetRequest { role: role.clone() }).await?.perm;
                if !listed.iter().any(|other| other.key == key && other.range_end == range_end) {
                    return Ok(());
                }
                let revoke = AuthRoleRevokePermissionRequest { role, key, range_end };
                call(server, &revoke).await.map(drop)
            }
            Self::User(name) => call(server, &AuthUserDeleteRequest { name }).await.map(drop),
            Self::Role(role) => call(server, &AuthRoleDeleteRequest { role }).await.map(drop),
        }
    }
}

/// Lists the rights that have an effect. The role `root` is the same everywhere, and is left out.
pub(super) async fn list(server: &Client) -> Result<BTreeSet<Right>, Status> {
    let mut rights = BTreeSet::new();
    let roles = call(server, &AuthRoleListRequest {}).await?.roles;
    for role in roles.into_iter().filter(|role| role != ROOT) {
        for listed in call(server, &AuthRoleGetRequest { role: role.clone() }).await?.perm {
            // Older releases of etcd took ranges that are empty, or begin with the empty key.
            let range_end = listed.range_end;
            let is_open = listed.key.is_empty() && !range_end.is_empty();
            let key = if is_open { ZERO } else { listed.key };
            if key.is_empty() || !matches!(range_end[..], [] | [0]) && key >= range_end {
                continue;
            }
            for (kind, access) in [(PermissionType::Read, "read"), (PermissionType::Write, "write")]
            {
                if [kind as i32, PermissionType::ReadWrite as i32].contains(&listed.perm_type) {
                    let (role, key, range_end) = (role.clone(), key.clone(), range_end.clone());
                    rights.insert(Right::Permission { role, key, range_end, access });
                }
            }
        }
        rights.insert(Right::Role(role));
    }
    for user in call(server, &AuthUserListRequest {}).await?.users {
        for role in call(server, &AuthUserGetRequest { name: user.clone() }).await?.roles {
            if role == ROOT || rights.contains(&Right::Role(role.clone())) {
                rights.insert(Right::Grant { user: user.clone(), role });
            }
        }
        rights.insert(Right::User(user));
    }
    Ok(rights)
}

#[derive(Debug)]
pub(super) struct Differences {
    /// Only etcd has these.
    pub(super) missing: Vec<Right>,
    /// Only synod has these, and they belong to an earlier import.
    pub(super) extra: Vec<Right>,
    /// Only synod has these, and no import may delete them.
    pub(super) own: Vec<Right>,
}

impl Differences {
    /// `imported` names the rights that imports have added.
    pub(super) fn of(
        etcd: &BTreeSet<Right>,
        synod: &BTreeSet<Right>,
        imported: &BTreeSet<String>,
    ) -> Self {
        // synod's users also serve its other protocols, so only those of an import may go.
        let is_imported = |right: &Right| {
            let is_root = match right {
                Right::User(user) => user == ROOT,
                Right::Grant { user, role } => user == ROOT && role == ROOT,
                Right::Permission { .. } | Right::Role(_) => false,
            };
            !is_root
                && [right, &right.owner()].iter().any(|one| imported.contains(&one.to_string()))
        };
        let (mut extra, mut own): (Vec<_>, Vec<_>) =
            synod.difference(etcd).cloned().partition(is_imported);

        // A role that etcd has deleted stays while one of synod's own users depends on it.
        let held = own.iter().filter_map(|right| match right {
            Right::Grant { role, .. } => Some(Right::Role(role.clone())),
            Right::Permission { .. } | Right::User(_) | Right::Role(_) => None,
        });
        let held = BTreeSet::from_iter(held.filter(|role| !etcd.contains(role)));
        own.extend(extra.extract_if(.., |right| held.contains(&right.owner())));
        Self { missing: etcd.difference(synod).cloned().collect(), extra, own }
    }
}
