//! The state machine, and the lookups that a node makes in its clone.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_error::{ErrorMessage, message};

use crate::{
    AccessKey, Command, Digest, KV, KeyGrant, KeySet, Kind, ListedToken, ListedUser, Listing, NODE,
    Need, Password, Permission, ROOT, Response, Token, batch,
};
use etcd::EtcdState;
use trust::{Trust, TrustRow};

mod etcd;
mod memory;
mod trust;

const MAX_USERS: usize = 10_000;
const MAX_ROLES: usize = 1_000;
const MAX_ROLES_OF_USER: usize = 32;
const MAX_TOKENS_OF_USER: usize = 32;
const MAX_PERMISSIONS_OF_ROLE: usize = 128;
const MAX_NAME_BYTES: usize = 64;
const MAX_PREFIX_BYTES: usize = 512;

/// All users, roles and tokens.
#[derive(Clone, PartialEq, Debug)]
pub struct Rights {
    users: OrdMap<String, User>,
    roles: OrdMap<String, BTreeSet<Permission>>,
    /// The owner of each token, by hash.
    bearers: OrdMap<Digest, String>,
    /// The rights to key ranges, by role.
    key_grants: OrdMap<String, Vec<KeyGrant>>,
    etcd: EtcdState,
    trust: Trust,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct User {
    roles: BTreeSet<String>,
    password: Option<Password>,
    tokens: BTreeMap<String, Token>,
    /// The key that separates the user's sessions from those of others. Root has none.
    key: Option<Digest>,
}

/// The credential with which a user has authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proof {
    /// A certificate with the user's name.
    Certificate,
    /// The password with this hash.
    Password(Password),
    /// The token with this hash.
    Token(Digest),
}

/// The effective permissions of a user.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Standing {
    /// The permissions of all the user's roles.
    pub permissions: Vec<Permission>,
    /// The expiry time in seconds since 1970.
    pub expires_s: Option<u64>,
    /// The key that separates the user's sessions from those of others. Root needs none.
    pub key: Option<Digest>,
    /// The keys that the user may read, by permissions and by rights to ranges.
    pub readable: KeySet,
    pub writable: KeySet,
    pub watchable: KeySet,
}

impl Standing {
    pub fn allows(&self, need: Need<'_>) -> bool {
        self.permissions.iter().any(|permission| permission.covers(need))
            || need.service == KV
                && match need.kind {
                    Kind::Read => self.readable.contains(need.names),
                    Kind::Write => self.writable.contains(need.names),
                    Kind::Watch => self.watchable.contains(need.names),
                    Kind::Admin => false,
                }
    }
}

impl Default for Rights {
    fn default() -> Self {
        Self {
            users: OrdMap::unit(ROOT.into(), User::default()),
            roles: OrdMap::new(),
            bearers: OrdMap::new(),
            key_grants: OrdMap::new(),
            etcd: EtcdState::default(),
            trust: Trust::default(),
        }
    }
}

impl Rights {
    /// The hash of a user's password.
    pub fn password(&self, user: &str) -> Option<Password> {
        self.users.get(user)?.password
    }

    pub fn bearer(&self, digest: &Digest) -> Option<&str> {
        self.bearers.get(digest).map(String::as_str)
    }

    /// The access key with this id, and its owner.
    pub fn access_key(&self, id: &str) -> Option<(&str, AccessKey)> {
        let (digest, user) = self.bearers.range(AccessKey::digests(id)?).next()?;
        Some((user, AccessKey::of(digest)?))
    }

    /// Every permission, with its role.
    pub fn grants(&self) -> impl Iterator<Item = (&str, &Permission)> {
        self.roles.iter().flat_map(|(role, all)| all.iter().map(move |one| (role.as_str(), one)))
    }

    /// The permissions of `name`; `None` if there is no such user, or the proof is no longer valid.
    pub fn standing(&self, name: &str, proof: &Proof) -> Option<Standing> {
        let user = self.users.get(name)?;
        let expires_s = match proof {
            Proof::Certificate => None,
            Proof::Password(password) => (user.password == Some(*password)).then_some(None)?,
            Proof::Token(digest) => {
                user.tokens.values().find(|token| token.digest == *digest)?.expires_s
            }
        };
        let granted = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten().cloned();
        let permissions = (name == ROOT).then(Permission::everything).into_iter().chain(granted);
        let permissions: Vec<_> = permissions.collect();
        let grants = user.roles.iter().filter_map(|role| self.key_grants.get(role));
        let grants: Vec<_> = grants.flatten().cloned().collect();
        let [readable, writable, watchable] = [Kind::Read, Kind::Write, Kind::Watch]
            .map(|kind| KeySet::allowed(kind, &permissions, &grants));
        Some(Standing { permissions, expires_s, key: user.key, readable, writable, watchable })
    }

    /// May leave a change half made: call it on a copy.
    fn change(&mut self, command: Command) -> Response {
        match command {
            Command::AddUser { user, roles, password, key } => {
                check_name(&user)?;
                require(user != NODE, || format!("the name {NODE:?} is that of nodes"))?;
                let new = User { password, key: Some(key), ..User::default() };
                require(self.users.insert(user.clone(), new).is_none(), || {
                    format!("there is a user {user:?} already")
                })?;
                self.trust.add_user(&user);
                roles
                    .into_iter()
                    .try_for_each(|role| self.change(Command::GrantRole(user.clone(), role)))?;
                at_most(self.users.len(), MAX_USERS, "users")
            }
            Command::RemoveUser(name) => {
                require(name != ROOT, || "root cannot be removed".into())?;
                for token in self.user(&name)?.tokens.clone().values() {
                    self.bearers.remove(&token.digest);
                }
                self.users.remove(&name);
                self.trust.remove_user(&name);
                Ok(())
            }
            Command::SetPassword(user, password) => {
                self.user(&user)?.password = password;
                Ok(())
            }
            Command::GrantRole(user, role) => {
                self.role(&role)?;
                let roles = &mut self.user(&user)?.roles;
                roles.insert(role);
                at_most(roles.len(), MAX_ROLES_OF_USER, "roles of a user")
            }
            Command::RevokeRole(user, role) => {
                require(self.user(&user)?.roles.remove(&role), || {
                    format!("{user:?} has no role {role:?}")
                })
            }
            Command::AddToken(token) => {
                check_name(&token.name)?;
                let is_new = self.bearers.insert(token.digest, token.user.clone()).is_none();
                let tokens = &mut self.user(&token.user)?.tokens;
                let is_new = is_new && tokens.insert(token.name.clone(), token.clone()).is_none();
                require(is_new, || {
                    format!("{:?} has a token {:?} already", token.user, token.name)
                })?;
                at_most(tokens.len(), MAX_TOKENS_OF_USER, "tokens of a user")
            }
            Command::RemoveToken(user, name) => {
                let token = self.user(&user)?.tokens.remove(&name);
                self.bearers.remove(
                    &token.ok_or_else(|| format!("{user:?} has no token {name:?}"))?.digest,
                );
                Ok(())
            }
            Command::Grant(role, permissions) => {
                check_name(&role)?;
                permissions.iter().try_for_each(check_permission)?;
                let granted = self.roles.entry(role).or_default();
                granted.extend(permissions);
                at_most(granted.len(), MAX_PERMISSIONS_OF_ROLE, "permissions of a role")?;
                at_most(self.roles.len(), MAX_ROLES, "roles")
            }
            Command::Revoke(role, permissions) => {
                let granted = self.role(&role)?;
                // A mistyped prefix must fail, or the right would only seem to be revoked.
                permissions.into_iter().try_for_each(|right| {
                    let why = || format!("role {role:?} was not granted {right}");
                    require(granted.remove(&right), why)
                })
            }
            Command::RemoveRole(role) => self.remove_role(&role),
        }
    }

    fn remove_role(&mut self, role: &str) -> Response {
        self.role(role)?;
        self.roles.remove(role);
        self.key_grants.remove(role);
        let mut holders =
            self.users.clone().into_iter().filter(|(_, user)| user.roles.contains(role));
        holders.try_for_each(|(name, _)| self.change(Command::RevokeRole(name, role.into())))
    }

    fn user(&mut self, name: &str) -> Result<&mut User, ErrorMessage> {
        self.users.get_mut(name).ok_or_else(|| message!("there is no user {name:?}"))
    }

    fn role(&mut self, name: &str) -> Result<&mut BTreeSet<Permission>, ErrorMessage> {
        self.roles.get_mut(name).ok_or_else(|| message!("there is no role {name:?}"))
    }
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Response {
    if holds { Ok(()) } else { Err(otherwise()) }
}

fn at_most(count: usize, max: usize, what: &str) -> Response {
    require(count <= max, || format!("there are at most {max} {what}"))
}

fn check_name(name: &str) -> Response {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    let is_name = (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain);
    require(is_name, || format!("a name has 1 to {MAX_NAME_BYTES} letters, digits and - _ . @"))
}

fn check_permission(Permission { service, prefix, .. }: &Permission) -> Response {
    at_most(prefix.len(), MAX_PREFIX_BYTES, "bytes in a prefix")?;
    if service == "*" { Ok(()) } else { check_name(service) }
}

/// A piece of a snapshot.
#[derive(Serialize, Deserialize)]
enum Row {
    User(String, User),
    Role(String, BTreeSet<Permission>),
    /// Written only after a batch, so that earlier releases can read all other snapshots.
    Etcd(EtcdState),
    KeyGrants(String, Vec<KeyGrant>),
    /// Needs feature level 7.
    Trust(TrustRow),
}

impl StateMachine for Rights {
    type Response = Response;
    type Query = ();
    type Answer = Listing;
    type Frozen = Self;

    fn apply(&mut self, _: Index, command: &[u8]) -> Response {
        let mut changed = self.clone();
        if let Some((&batch::MARK, batch)) = command.split_first() {
            changed.apply_batch(synod_codec::decode(batch).map_err(|error| error.to_string())?)?;
        } else if let Some((&crate::trust::MARK, change)) = command.split_first() {
            changed.apply_trust(synod_codec::decode(change).map_err(|error| error.to_string())?)?;
        } else {
            changed.change(synod_codec::decode(command).map_err(|error| error.to_string())?)?;
            changed.etcd.revision += u64::from(changed.etcd.revision > 0);
        }
        *self = changed;
        Ok(())
    }

    fn read(&self, (): &()) -> Listing {
        let token =
            |token: &Token| ListedToken { name: token.name.clone(), expires_s: token.expires_s };
        let user = |account: &User| ListedUser {
            roles: account.roles.iter().cloned().collect(),
            has_password: account.password.is_some(),
            tokens: account.tokens.values().map(token).collect(),
        };
        Listing {
            users: self.users.iter().map(|(name, account)| (name.clone(), user(account))).collect(),
            roles: self
                .roles
                .iter()
                .map(|(name, rights)| (name.clone(), rights.iter().cloned().collect()))
                .collect(),
            key_grants: self.key_grants.clone().into_iter().collect(),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.used_bytes()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        // A failed command changes nothing, and its caller gets the reason from the log.
        let mut changed = self.clone();
        changed.apply(Index::ZERO, command).ok();
        changed.used_bytes().saturating_sub(self.used_bytes())
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        match command.split_first() {
            Some((&batch::MARK, batch)) => synod_codec::decode::<batch::Batch>(batch)
                .is_ok_and(|batch| batch.changes.iter().all(batch::Change::uses_disk_reserve)),
            // A full disk must not block a revocation, or the admission of a replacement machine.
            Some((&crate::trust::MARK, _)) => true,
            _ => synod_codec::decode(command)
                .is_ok_and(|command| batch::Change::Command(command).uses_disk_reserve()),
        }
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        let users = frozen.users.clone().into_iter().map(|(name, user)| Row::User(name, user));
        let roles = frozen.roles.clone().into_iter().map(|(name, role)| Row::Role(name, role));
        let etcd = (frozen.etcd.revision > 0).then_some(Row::Etcd(frozen.etcd));
        let grants = frozen.key_grants.clone().into_iter();
        let grants = grants.map(|(role, grants)| Row::KeyGrants(role, grants));
        let trust = frozen.trust.rows().map(Row::Trust);
        users
            .chain(roles)
            .chain(etcd)
            .chain(grants)
            .chain(trust)
            .map(|row| synod_codec::to_vec(&row).into())
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let mut rights = Self::default();
        for chunk in chunks {
            match synod_codec::decode(&chunk).map_err(|error| RestoreError(error.to_string()))? {
                Row::User(name, user) => {
                    rights
                        .bearers
                        .extend(user.tokens.values().map(|token| (token.digest, name.clone())));
                    rights.users.insert(name, user);
                }
                Row::Role(name, permissions) => drop(rights.roles.insert(name, permissions)),
                Row::Etcd(etcd) => rights.etcd = etcd,
                Row::KeyGrants(role, grants) => drop(rights.key_grants.insert(role, grants)),
                Row::Trust(row) => rights.trust.restore(row),
            }
        }
        Ok(rights)
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}
