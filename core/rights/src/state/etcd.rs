//! The part of the rights that exists for the etcd API: its switch, its view of users and roles,
//! and its changes.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{MAX_ROLES, MAX_USERS, Rights, User, at_most, require};
use crate::{Batch, Change, Command, KV, KeyGrant, KeyRange, Kind, NODE, ROOT, Response};

const MAX_NAME_BYTES: usize = 256;
const MAX_GRANTS_OF_ROLE: usize = 1_024;
const MAX_KEY_BYTES: usize = 4_096;

/// The state of the etcd API. It has its default until the first [`Batch`].
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct EtcdState {
    /// The number of changes since the first batch. Earlier releases count none.
    pub(super) revision: u64,
    /// The revision at which authentication was enabled; `None` while it is disabled.
    enforced_since: Option<u64>,
    /// Whether root was added through the API. In etcd, root does not exist from the start.
    is_root_added: bool,
}

impl Rights {
    /// A number that every change raises, from the first [`Batch`] on.
    pub fn revision(&self) -> u64 {
        self.etcd.revision
    }

    /// The revision since which access to keys needs a user even without TLS; `None` if it does not.
    pub fn enforced_since(&self) -> Option<u64> {
        self.etcd.enforced_since
    }

    /// The users that the etcd API shows, sorted.
    pub fn user_names(&self) -> impl Iterator<Item = &String> {
        self.users.keys().filter(|name| self.roles_of(name).is_some())
    }

    /// The roles of a user; `None` if the etcd API shows no such user.
    pub fn roles_of(&self, name: &str) -> Option<&BTreeSet<String>> {
        let user = self.users.get(name)?;
        (name != ROOT || self.etcd.is_root_added || *user != User::default()).then_some(&user.roles)
    }

    /// All roles, sorted.
    pub fn role_names(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Whether a role may do everything.
    pub fn is_unrestricted(&self, role: &str) -> bool {
        self.roles.get(role).is_some_and(|all| all.contains(&crate::Permission::everything()))
    }

    /// A role's rights to keys, sorted, including those granted as prefixes. `None` if there is no
    /// such role.
    pub fn key_grants(&self, role: &str) -> Option<Vec<KeyGrant>> {
        let mut grants = self.key_grants.get(role).cloned().unwrap_or_default();
        for permission in self.roles.get(role)?.iter().filter(|other| other.kind != Kind::Watch) {
            let (reads, writes) = (permission.kind != Kind::Write, permission.kind != Kind::Read);
            grants.extend(KeyRange::of(permission).map(|range| KeyGrant { range, reads, writes }));
        }
        grants.sort_by(|one, other| one.range.cmp(&other.range));
        grants.dedup_by(|next, kept| {
            let is_same = next.range == kept.range;
            kept.reads |= is_same && next.reads;
            kept.writes |= is_same && next.writes;
            is_same
        });
        Some(grants)
    }

    /// May leave a batch half applied: call it on a copy.
    pub(super) fn apply_batch(&mut self, Batch { revision, changes }: Batch) -> Response {
        require(revision == self.etcd.revision, || "the rights have changed meanwhile".into())?;
        self.etcd.revision += 1;
        changes.into_iter().try_for_each(|change| self.apply_change(change))
    }

    fn apply_change(&mut self, change: Change) -> Response {
        match change {
            Change::Command(command) => return self.change(command),
            Change::AddUser { user, password, .. } if user == ROOT => {
                self.etcd.is_root_added = true;
                self.user(ROOT)?.password = password;
            }
            Change::AddUser { user, password, key } => {
                check_name(&user)?;
                require(user != NODE, || format!("the name {NODE:?} is that of nodes"))?;
                let new = User { password, key: Some(key), ..User::default() };
                self.trust.add_user(&user);
                require(self.users.insert(user, new).is_none(), || "the user exists".into())?;
                at_most(self.users.len(), MAX_USERS, "users")?;
            }
            Change::ResetRoot => {
                self.etcd.is_root_added = false;
                for name in self.user(ROOT)?.tokens.clone().into_keys() {
                    self.change(Command::RemoveToken(ROOT.into(), name))?;
                }
                *self.user(ROOT)? = User::default();
            }
            Change::AddRole(role) => {
                check_name(&role)?;
                self.roles.entry(role).or_default();
                at_most(self.roles.len(), MAX_ROLES, "roles")?;
            }
            Change::GrantKeys(role, grant) => {
                let KeyRange { key, range_end } = &grant.range;
                at_most(key.len().max(range_end.len()), MAX_KEY_BYTES, "bytes in a granted key")?;
                self.remove_grant(&role, &grant.range)?;
                let grants = self.key_grants.entry(role).or_default();
                grants.push(grant);
                at_most(grants.len(), MAX_GRANTS_OF_ROLE, "key ranges of a role")?;
            }
            Change::RevokeKeys(role, range) => {
                self.remove_grant(&role, &range)?;
                let mut others = self.role(&role)?.iter().filter_map(KeyRange::of);
                require(others.all(|other| other != range), || {
                    "the right applies to all services; revoke it with `synod roles revoke`".into()
                })?;
            }
            Change::Enforce(true) => {
                self.etcd.enforced_since.get_or_insert(self.etcd.revision);
            }
            Change::Enforce(false) => self.etcd.enforced_since = None,
        }
        Ok(())
    }

    fn remove_grant(&mut self, role: &str, range: &KeyRange) -> Response {
        self.role(role)?
            .retain(|other| other.service != KV || KeyRange::of(other).as_ref() != Some(range));
        if let Some(grants) = self.key_grants.get_mut(role) {
            grants.retain(|grant| grant.range != *range);
        }
        Ok(())
    }
}

fn check_name(name: &str) -> Response {
    let is_name = (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control);
    require(is_name, || {
        format!("a name has 1 to {MAX_NAME_BYTES} bytes, and no control characters")
    })
}
