//! The identity and permissions of a caller. Each caller has a copy of its permissions, so requests
//! are checked without a lock. One atomic load detects changes.

mod anonymous;
mod forwarded;
mod revocation;

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::clock;
use synod_io::sync::lock;
use synod_rights::{Digest, KeySet, Kind, NODE, Need, Permission, Proof, Rights, Standing};
use synod_tls::{DENIED, Relation};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::callers::Presence;
use crate::{Gate, Origin, Security, Unidentified};
use anonymous::Anonymous;
pub(crate) use forwarded::CALLER;
use revocation::Grants;

/// Longest wait for a token's expiry before the clock, which may be set meanwhile, is read again.
const MAX_EXPIRY_WAIT: Duration = Duration::from_secs(60);

/// An identified caller. HTTP routes receive it as an `Extension`.
#[derive(Clone)]
pub struct Caller {
    security: Arc<Security>,
    address: IpAddr,
    is_secure: bool,
    is_forwarded: bool,
    identity: Identity,
    /// Exists in the caller [of a request](Self::for_request).
    grants: Option<Arc<Mutex<Grants>>>,
    /// Keeps the connection in the list of callers, also after an upgrade.
    pub(crate) presence: Option<Arc<Presence>>,
}

#[derive(Clone)]
enum Identity {
    /// An anonymous caller, on a node that allows them.
    Anonymous(Anonymous),
    /// A caller that [one service's own rule](Security::client_of) has let in.
    ClientOf(&'static str),
    /// A caller of a protocol whose login is [disabled](Security::without_login).
    Unchecked {
        rights: watch::Receiver<Option<Rights>>,
        /// `false` once the login is enabled.
        is_valid: bool,
    },
    /// Root or a node, identified by a certificate. This needs no log, so it works without a majority.
    Superuser(Arc<str>),
    User(User),
    /// A machine that works for one service, named `SERVICE:ID`. It has no right, but acts as a node
    /// in that service's [routes for workers](crate::Service::is_for_workers).
    Worker(Arc<str>),
    /// A caller without any right, with the reason. It may still ask for the status, as a node does
    /// before it is admitted.
    Untrusted(Arc<str>),
}

#[derive(Clone)]
struct User {
    name: Arc<str>,
    proof: Proof,
    rights: watch::Receiver<Option<Rights>>,
    /// `None` once the proof is no longer valid.
    standing: Option<Arc<Standing>>,
}

/// An error that names the caller and the missing right.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Denial(String);

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{DENIED}: {}", self.0)
    }
}

impl Caller {
    fn new(security: &Arc<Security>, origin: &Origin, identity: Identity) -> Self {
        let caller = Self {
            security: security.clone(),
            address: origin.address,
            is_secure: origin.is_secure,
            is_forwarded: false,
            identity,
            grants: None,
            presence: origin.presence.clone(),
        };
        origin.report_user(caller.name());
        caller
    }

    pub(crate) fn worker(security: &Arc<Security>, origin: &Origin, name: &str) -> Self {
        Self::new(security, origin, Identity::Worker(name.into()))
    }

    /// The service for which the caller works, if it is a storage node or the like.
    pub fn worker_service(&self) -> Option<&str> {
        let Identity::Worker(name) = &self.identity else { return None };
        synod_tls::worker_service(name)
    }

    /// This caller in a route for the workers of `service`.
    pub(crate) fn working_for(mut self, service: &str) -> Self {
        if self.worker_service() == Some(service) {
            self.identity = Identity::Superuser(NODE.into());
        }
        self
    }

    pub(crate) fn anonymous(
        security: &Arc<Security>,
        origin: &Origin,
        relation: Relation,
        enforced: Option<watch::Receiver<bool>>,
    ) -> Self {
        let anonymous = Anonymous::new(origin.source, relation, enforced);
        Self::new(security, origin, Identity::Anonymous(anonymous))
    }

    pub(crate) fn client_of(
        security: &Arc<Security>,
        origin: &Origin,
        service: &'static str,
    ) -> Self {
        Self::new(security, origin, Identity::ClientOf(service))
    }

    pub(crate) fn superuser(security: &Arc<Security>, origin: &Origin, name: &str) -> Self {
        Self::new(security, origin, Identity::Superuser(name.into()))
    }

    pub(crate) fn untrusted(security: &Arc<Security>, origin: &Origin, why: Arc<str>) -> Self {
        Self::new(security, origin, Identity::Untrusted(why))
    }

    pub(crate) fn distrust(&self) -> Option<&str> {
        if let Identity::Untrusted(why) = &self.identity { Some(why) } else { None }
    }

    /// Returns `None` unless the login is known to be disabled.
    pub(crate) fn unchecked(
        security: &Arc<Security>,
        origin: &Origin,
        mut rights: watch::Receiver<Option<Rights>>,
    ) -> Option<Self> {
        is_login_disabled(&mut rights)
            .then(|| Self::new(security, origin, Identity::Unchecked { rights, is_valid: true }))
    }

    /// Returns `None` if the proof is not valid.
    pub(crate) fn user(
        security: &Arc<Security>,
        origin: &Origin,
        name: &str,
        proof: Proof,
        mut rights: watch::Receiver<Option<Rights>>,
    ) -> Option<Self> {
        let standing = Some(Arc::new(rights.borrow_and_update().as_ref()?.standing(name, &proof)?));
        let mut caller = Self::new(
            security,
            origin,
            Identity::User(User { name: name.into(), proof, rights, standing }),
        );
        caller.refresh();
        caller.is_valid().then_some(caller)
    }

    /// The same caller on another connection.
    pub(crate) fn at(self, origin: &Origin) -> Self {
        origin.report_user(self.name());
        Self { address: origin.address, presence: origin.presence.clone(), ..self }
    }

    /// Identifies a client of this caller, which must be a node without a list of users. The
    /// arguments are those of [`Security::identify`].
    /// Fails if this caller is not a node, or this node would refuse the client.
    pub async fn identify_client(
        &self,
        origin: &Origin,
        authorization: Option<&[u8]>,
    ) -> Result<Self, Unidentified> {
        if !self.is_trusted_as_node() {
            return Err(Unidentified::Denied(self.deny("only nodes speak for others".into()).0));
        }
        self.security.identify(origin, authorization).await
    }

    /// The user's name; `None` for an anonymous caller.
    pub fn name(&self) -> Option<&str> {
        match &self.identity {
            Identity::Anonymous(_)
            | Identity::ClientOf(_)
            | Identity::Unchecked { .. }
            | Identity::Untrusted(_) => None,
            Identity::Superuser(name)
            | Identity::Worker(name)
            | Identity::User(User { name, .. }) => Some(name),
        }
    }

    pub fn address(&self) -> IpAddr {
        self.address
    }

    pub fn is_secure(&self) -> bool {
        self.is_secure
    }

    /// Whether the caller may make the requests that are reserved for nodes.
    pub fn is_trusted_as_node(&self) -> bool {
        match &self.identity {
            Identity::Anonymous(anonymous) => anonymous.is_trusted_as_node(&self.security),
            _ => self.name() == Some(NODE),
        }
    }

    /// Whether the caller's requests need permission checks. Root by certificate, nodes, and
    /// anonymous callers from whom nothing is guarded need none.
    pub fn is_restricted(&self) -> bool {
        match self.identity {
            Identity::Anonymous(ref anonymous) => anonymous.is_restricted(&self.security),
            Identity::Unchecked { is_valid, .. } => !is_valid,
            // Only that service's own port has such a caller.
            Identity::ClientOf(_) | Identity::Superuser(_) => false,
            Identity::User(_) | Identity::Worker(_) | Identity::Untrusted(_) => true,
        }
    }

    /// Whether the caller has no login, and is neither the node's own user nor a member.
    pub fn is_stranger(&self) -> bool {
        matches!(self.identity, Identity::Anonymous(Anonymous { relation: Relation::Stranger, .. }))
    }

    pub fn is_by_password(&self) -> bool {
        matches!(self.identity, Identity::User(User { proof: Proof::Password(_), .. }))
    }

    pub fn is_valid(&self) -> bool {
        !matches!(
            self.identity,
            Identity::User(User { standing: None, .. })
                | Identity::Unchecked { is_valid: false, .. }
        )
    }

    /// The caller's permissions. Those of an anonymous caller do not show the services that it has
    /// lost to a login. It never reaches their routes.
    pub fn permissions(&self) -> Vec<Permission> {
        match &self.identity {
            Identity::Unchecked { is_valid: false, .. }
            | Identity::Worker(_)
            | Identity::Untrusted(_) => Vec::new(),
            Identity::ClientOf(service) => {
                vec![Permission { service: (*service).into(), ..Permission::everything() }]
            }
            Identity::Anonymous(_) | Identity::Unchecked { .. } | Identity::Superuser(_) => {
                vec![Permission::everything()]
            }
            Identity::User(user) => {
                user.standing.iter().flat_map(|standing| standing.permissions.clone()).collect()
            }
        }
    }

    /// Whether the etcd API has let the caller write keys that [`permissions`](Self::permissions)
    /// does not cover.
    pub fn writes_key_ranges(&self) -> bool {
        let Identity::User(User { standing: Some(standing), .. }) = &self.identity else {
            return false;
        };
        standing.writable != KeySet::allowed(Kind::Write, &standing.permissions, &[])
    }

    /// Reloads the caller's rights and returns whether they may have changed. Call it before each
    /// batch of requests.
    pub fn refresh(&mut self) -> bool {
        if let Identity::Anonymous(anonymous) = &mut self.identity {
            return anonymous.refresh();
        }
        if let Identity::Unchecked { rights, is_valid } = &mut self.identity
            && rights.has_changed().unwrap_or(false)
        {
            *is_valid &= is_login_disabled(rights);
            return true;
        }
        let Identity::User(user) = &mut self.identity else { return false };
        let Some(standing) = &user.standing else { return false };
        if standing.expires_s.is_some_and(|expires_s| expires_s <= clock::now_s()) {
            user.standing = None;
            return true;
        }
        if !user.rights.has_changed().unwrap_or(true) {
            return false;
        }
        let now = user
            .rights
            .borrow_and_update()
            .as_ref()
            .and_then(|rights| rights.standing(&user.name, &user.proof));
        // A different key means a new user with the same name.
        user.standing = now.filter(|now| now.key == standing.key).map(Arc::new);
        true
    }

    /// Whether the caller can ever lose a right. A revoked certificate ends its connection instead.
    pub(crate) fn can_change(&self) -> bool {
        !matches!(
            self.identity,
            Identity::Superuser(_)
                | Identity::Worker(_)
                | Identity::Untrusted(_)
                | Identity::ClientOf(_)
                | Identity::Anonymous(Anonymous { enforced: None, .. })
        )
    }

    /// Waits until there may be something to [refresh](Self::refresh): a change of rights, or the
    /// expiry of the caller's token. Safe to cancel.
    pub async fn changed(&mut self) {
        if let Identity::User(User { rights, standing: Some(standing), .. }) = &mut self.identity {
            let Some(expires_s) = standing.expires_s else { return next_change(rights).await };
            let remaining = Duration::from_secs(expires_s).saturating_sub(clock::now());
            timeout(remaining.min(MAX_EXPIRY_WAIT), next_change(rights)).await.ok();
            return;
        }
        if let Identity::Anonymous(Anonymous { enforced: Some(enforced), .. }) = &mut self.identity
        {
            return next_change(enforced).await;
        }
        if let Identity::Unchecked { rights, .. } = &mut self.identity {
            return next_change(rights).await;
        }
        std::future::pending::<()>().await;
    }

    /// Whether the caller has a right.
    pub fn has(&self, need: Need<'_>) -> bool {
        match &self.identity {
            Identity::Anonymous(anonymous) => anonymous.obstacle(&self.security, need).is_none(),
            Identity::ClientOf(service) => need.service == *service,
            Identity::Unchecked { is_valid, .. } => *is_valid,
            Identity::Superuser(_) => true,
            Identity::Worker(_) | Identity::Untrusted(_) => false,
            Identity::User(user) => {
                user.standing.as_ref().is_some_and(|standing| standing.allows(need))
            }
        }
    }

    /// Checks that the caller has a right.
    /// Fails with [`Denial`], which leaves a line in the audit log.
    pub fn may(&self, need: Need<'_>) -> Result<(), Denial> {
        if self.has(need) {
            if let Some(grants) = &self.grants {
                lock(grants).record(need);
            }
            return Ok(());
        }
        Err(self.deny(match &self.identity {
            _ if !self.is_valid() => self.why_invalid(),
            Identity::Untrusted(why) => why.to_string(),
            Identity::Anonymous(anonymous) => anonymous.explain(&self.security, need),
            _ => format!("{} lacks {need}", self.name().unwrap_or("the caller")),
        }))
    }

    fn why_invalid(&self) -> String {
        let Some(name) = self.name() else { return "authentication was enabled".into() };
        format!("{name} was removed, or the password or token is no longer valid")
    }

    /// Denies a request for another reason, and leaves a line in the audit log.
    pub fn deny(&self, why: String) -> Denial {
        self.security.audit(self.name().unwrap_or_default(), self.address, &why);
        Denial(why)
    }

    /// The permutation that hides this user's numbers from others. Root and nodes have none.
    pub fn id_permutation(&self) -> Option<IdPermutation> {
        let Identity::User(user) = &self.identity else { return None };
        Some(IdPermutation {
            gate: self.security.gate.get()?.clone(),
            key: user.standing.as_ref()?.key?,
        })
    }
}

fn is_login_disabled(rights: &mut watch::Receiver<Option<Rights>>) -> bool {
    rights.borrow_and_update().as_ref().is_some_and(|rights| rights.enforced_since().is_none())
}

/// Waits for a new value, and leaves it unseen for [`Caller::refresh`].
async fn next_change<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
    receiver.mark_changed();
}

/// A secret permutation of numbers, one per user. A service with sequential session ids exposes
/// them through it. Another user's guess then maps to a random number, which is not a session.
#[derive(Clone)]
pub struct IdPermutation {
    gate: Arc<dyn Gate>,
    key: Digest,
}

/// Rounds of the Feistel network. It runs once per session, so many are affordable.
const ROUNDS: u8 = 10;

impl IdPermutation {
    /// Maps an internal number to the one that the user sees.
    pub fn hide(&self, number: u64) -> u64 {
        self.permute(number, 0..ROUNDS)
    }

    /// Maps a user's number back to the internal one.
    pub fn reveal(&self, number: u64) -> u64 {
        self.permute(number, (0..ROUNDS).rev())
    }

    fn permute(&self, number: u64, rounds: impl Iterator<Item = u8>) -> u64 {
        let (left, right) =
            rounds.fold(((number >> 32) as u32, number as u32), |(left, right), round| {
                let [a, b, c, d] = right.to_le_bytes();
                (right, left ^ self.gate.keyed_hash(&self.key, &[round, a, b, c, d]))
            });
        u64::from(right) << 32 | u64::from(left)
    }
}

impl fmt::Debug for IdPermutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdPermutation")
    }
}
