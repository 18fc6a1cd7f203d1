//! etcd's users and roles: their buckets, the requests that change them, and their form in synod.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use prost::Message;
use ring::digest::{Context, SHA256};
use synod_error::ErrorMessage;
use synod_rights::{Change, Command, KeyGrant, KeyRange, KeySet, Kind, ROOT};

use super::bolt::Bolt;
use super::records::{Action, Role, Sender, User, decode};
use super::{Error, password};
use crate::auth::manage::{ROOT_ROLE, add_root_role};
use crate::auth::names;
use crate::messages::{Permission, PermissionType};

#[derive(Default)]
pub(super) struct Users {
    pub(super) is_enabled: bool,
    /// Counts the changes. A request that was checked before the last one is refused.
    revision: u64,
    pub(super) users: BTreeMap<String, User>,
    pub(super) roles: BTreeMap<String, Vec<Permission>>,
}

impl Users {
    pub(super) fn read(bolt: &Bolt) -> Result<Self, Error> {
        let mut all = Self::default();
        bolt.each("auth", &mut |name, mut value| {
            match name {
                b"authEnabled" => all.is_enabled = value == [1],
                b"authRevision" => {
                    all.revision = value.try_get_u64().map_err(|_| "a number is incomplete")?;
                }
                _ => {}
            }
            Ok(())
        })?;
        bolt.each("authUsers", &mut |_, user| {
            let user: User = decode(user, "a user")?;
            all.users.insert(user.name.clone(), user);
            Ok(())
        })?;
        bolt.each("authRoles", &mut |_, role| {
            let Role { name, permissions } = decode(role, "a role")?;
            all.roles.insert(name, permissions);
            Ok(())
        })?;
        Ok(all)
    }

    /// Whether an etcd has run on the database. It sets the revision at its first start.
    pub(super) fn has_served(&self) -> bool {
        self.revision > 0
    }

    pub(super) fn is_admin(&self, sender: &Sender) -> bool {
        !self.is_enabled || self.has_root_role(&sender.user)
    }

    fn has_root_role(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.iter().any(|role| role == ROOT_ROLE))
    }

    /// Whether `sender` may read or write a range in etcd's notation.
    pub(super) fn allows(&self, sender: &Sender, kind: Kind, key: &[u8], range_end: &[u8]) -> bool {
        if !self.is_enabled {
            return true;
        }
        let Some(user) = self.users.get(&sender.user) else { return false };
        let granted = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let keys = KeySet::allowed(kind, &[], &Vec::from_iter(granted.map(grant)));
        sender.auth_revision >= self.revision
            && (self.is_admin(sender) || keys.contains(names(key, range_end)))
    }

    /// Applies a request of an administrator, unless etcd refuses it.
    pub(super) fn apply(&mut self, action: Action) {
        let changed = match action {
            // This change alone leaves the revision as it is.
            Action::EnableAuth(_) => {
                self.is_enabled |= self.has_root_role(ROOT);
                None
            }
            Action::DisableAuth(_) => std::mem::take(&mut self.is_enabled).then_some(()),
            Action::AddRole(_)
            | Action::DeleteRole(_)
            | Action::GrantPermission(_)
            | Action::RevokePermission(_) => self.change_role(action),
            other => self.change_user(other),
        };
        // The revision comes from the file, and 0 would mean that no etcd has run on it.
        self.revision = self.revision.saturating_add(changed.is_some().into());
    }

    /// Returns `None` if nothing has changed.
    fn change_user(&mut self, action: Action) -> Option<()> {
        match action {
            Action::AddUser(add) if !add.name.is_empty() && !self.users.contains_key(&add.name) => {
                let mut user = User { name: add.name, options: add.options, ..User::default() };
                set_password(&mut user, &add.password, &add.hashed_password)?;
                self.users.insert(user.name.clone(), user);
            }
            Action::DeleteUser(delete) if !self.is_enabled || delete.name != ROOT => {
                self.users.remove(&delete.name)?;
            }
            Action::ChangePassword(change) => {
                let user = self.users.get_mut(&change.name)?;
                set_password(user, &change.password, &change.hashed_password)?;
            }
            Action::GrantRole(grant)
                if grant.role == ROOT_ROLE || self.roles.contains_key(&grant.role) =>
            {
                let roles = &mut self.users.get_mut(&grant.user)?.roles;
                (!roles.contains(&grant.role)).then(|| roles.push(grant.role))?;
            }
            Action::RevokeRole(revoke)
                if !self.is_enabled || revoke.name != ROOT || revoke.role != ROOT_ROLE =>
            {
                let roles = &mut self.users.get_mut(&revoke.name)?.roles;
                roles.remove(roles.iter().position(|role| *role == revoke.role)?);
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns `None` if nothing has changed.
    fn change_role(&mut self, action: Action) -> Option<()> {
        match action {
            Action::AddRole(add) if !add.name.is_empty() && !self.roles.contains_key(&add.name) => {
                self.roles.insert(add.name, Vec::new());
            }
            Action::DeleteRole(delete) if !self.is_enabled || delete.role != ROOT_ROLE => {
                self.roles.remove(&delete.role)?;
                for user in self.users.values_mut() {
                    user.roles.retain(|role| *role != delete.role);
                }
            }
            Action::GrantPermission(request) => {
                let new = request.perm.filter(is_valid)?;
                let granted = self.roles.get_mut(&request.name)?;
                granted.retain(|old| (&old.key, &old.range_end) != (&new.key, &new.range_end));
                granted.push(new);
            }
            Action::RevokePermission(revoke) => {
                let granted = self.roles.get_mut(&revoke.role)?;
                let before = granted.len();
                granted.retain(|old| old.key != revoke.key || old.range_end != revoke.range_end);
                (granted.len() < before).then_some(())?;
            }
            _ => return None,
        }
        Some(())
    }

    /// The changes that create these users in synod. The same users always give the same changes.
    pub(super) fn changes(&self) -> Result<Vec<Change>, ErrorMessage> {
        let mut changes = Vec::new();
        if self.roles.contains_key(ROOT_ROLE)
            || self.users.keys().any(|user| self.has_root_role(user))
        {
            changes.push(add_root_role());
        }
        for (role, permissions) in self.roles.iter().filter(|(role, _)| *role != ROOT_ROLE) {
            changes.push(Change::AddRole(role.clone()));
            let grants = merged(permissions).into_iter();
            changes.extend(grants.map(|grant| Change::GrantKeys(role.clone(), grant)));
        }

        // Each user needs a key that the others cannot guess. The salts of all hashes provide that.
        let mut secret = Context::new(&SHA256);
        self.users.values().for_each(|user| secret.update(&user.encode_to_vec()));
        for (name, user) in &self.users {
            let mut key = secret.clone();
            key.update(name.as_bytes());
            let key = key.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
            let password = (!user.password.is_empty()).then(|| password::parse(&user.password));
            let password = password.transpose().map_err(|why| format!("user {name:?}: {why}"))?;
            changes.push(Change::AddUser { user: name.clone(), password, key });
            let grant = |role: &String| Command::GrantRole(name.clone(), role.clone());
            changes.extend(self.roles_of(user).map(grant).map(Change::Command));
        }
        changes.extend(self.is_enabled.then_some(Change::Enforce(true)));
        Ok(changes)
    }

    /// The roles of `user` that exist.
    pub(super) fn roles_of<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a String> {
        user.roles.iter().filter(|role| *role == ROOT_ROLE || self.roles.contains_key(*role))
    }
}

/// Returns `None` if etcd refuses the request.
fn set_password(user: &mut User, clear: &str, hashed: &str) -> Option<()> {
    user.password = match &user.options {
        Some(options) if options.no_password => Vec::new(),
        _ if hashed.is_empty() && !clear.is_empty() => password::hash(clear),
        _ => STANDARD.decode(hashed).ok()?,
    };
    Some(())
}

fn is_valid(Permission { key, range_end, .. }: &Permission) -> bool {
    !key.is_empty() && (matches!(range_end[..], [] | [0]) || key < range_end)
}

fn grant(permission: &Permission) -> KeyGrant {
    let kind = PermissionType::of(permission.perm_type);
    // Older releases accepted the empty key as the start of a range. No key is below one zero byte.
    let is_open = permission.key.is_empty() && !permission.range_end.is_empty();
    let key = if is_open { vec![0] } else { permission.key.to_vec() };
    KeyGrant {
        range: KeyRange { key, range_end: permission.range_end.to_vec() },
        reads: matches!(kind, Some(PermissionType::Read | PermissionType::ReadWrite)),
        writes: matches!(kind, Some(PermissionType::Write | PermissionType::ReadWrite)),
    }
}

/// One grant for each range. etcd may list a range twice, and then allows what either entry does.
pub(super) fn merged(permissions: &[Permission]) -> Vec<KeyGrant> {
    let mut grants = BTreeMap::<KeyRange, KeyGrant>::new();
    for new in permissions.iter().map(grant).filter(|grant| grant.reads || grant.writes) {
        let kept = grants.entry(new.range.clone()).or_insert_with(|| new.clone());
        kept.reads |= new.reads;
        kept.writes |= new.writes;
    }
    grants.retain(|KeyRange { key, range_end }, _| {
        !key.is_empty() && (matches!(range_end[..], [] | [0]) || key < range_end)
    });
    grants.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::AuthRoleAddRequest;

    #[test]
    fn the_highest_revision_does_not_overflow() {
        let mut users = Users { revision: u64::MAX, ..Users::default() };
        users.apply(Action::AddRole(AuthRoleAddRequest { name: "reader".into() }));
        assert!(users.has_served() && users.roles.contains_key("reader"));
    }
}
