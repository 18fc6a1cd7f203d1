//! The identity and permissions of a caller. Each caller has a copy of its permissions, so requests
//! are checked without a lock. One atomic load detects changes.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use synod_auth::{AUTH, Digest, NODE, Need, Permission, Proof, Rights, Standing};
use synod_io::clock;
use synod_tls::DENIED;
use tokio::sync::watch;

use crate::{Gate, Origin, Security};

/// An identified caller. HTTP routes receive it as an `Extension`.
#[derive(Clone)]
pub struct Caller {
    security: Arc<Security>,
    address: IpAddr,
    is_secure: bool,
    who: Who,
}

#[derive(Clone)]
enum Who {
    /// An anonymous caller, on a node that allows them.
    Anybody,
    /// Root or a node, by a certificate. That needs no log, so it works while there is no majority.
    Almighty(Arc<str>),
    User(User),
}

#[derive(Clone)]
struct User {
    name: Arc<str>,
    proof: Proof,
    rights: watch::Receiver<Option<Rights>>,
    /// `None` once the proof counts no more.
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
    fn new(security: &Arc<Security>, origin: &Origin, who: Who) -> Self {
        Self {
            security: security.clone(),
            address: origin.address,
            is_secure: origin.is_secure,
            who,
        }
    }

    pub(crate) fn anybody(security: &Arc<Security>, origin: &Origin) -> Self {
        Self::new(security, origin, Who::Anybody)
    }

    pub(crate) fn almighty(security: &Arc<Security>, origin: &Origin, name: &str) -> Self {
        Self::new(security, origin, Who::Almighty(name.into()))
    }

    /// `None` if the proof does not count.
    pub(crate) fn user(
        security: &Arc<Security>,
        origin: &Origin,
        (name, proof): (&str, Proof),
        mut rights: watch::Receiver<Option<Rights>>,
    ) -> Option<Self> {
        let standing = Some(Arc::new(rights.borrow_and_update().as_ref()?.standing(name, &proof)?));
        let mut caller = Self::new(
            security,
            origin,
            Who::User(User { name: name.into(), proof, rights, standing }),
        );
        caller.refresh();
        caller.counts().then_some(caller)
    }

    /// The name of the user, if it is one.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match &self.who {
            Who::Anybody => None,
            Who::Almighty(name) | Who::User(User { name, .. }) => Some(name),
        }
    }

    /// The caller's IP address.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Whether it calls over TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        self.is_secure
    }

    /// Whether it may do what only nodes do among themselves.
    #[must_use]
    pub fn is_trusted_as_node(&self) -> bool {
        self.name().is_none_or(|name| name == NODE)
    }

    /// Whether its requests must be looked at: it is not root by certificate, a node, or anybody at an open node.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        matches!(self.who, Who::User(_))
    }

    /// Whether the caller's credential is still valid.
    #[must_use]
    pub fn counts(&self) -> bool {
        !matches!(self.who, Who::User(User { standing: None, .. }))
    }

    /// The caller's permissions.
    #[must_use]
    pub fn permissions(&self) -> Vec<Permission> {
        match &self.who {
            Who::Anybody | Who::Almighty(_) => vec![Permission::everything()],
            Who::User(user) => user.standing.iter().flat_map(|it| it.permissions.clone()).collect(),
        }
    }

    /// Reloads the caller's rights and returns whether they may have changed. Call it before each
    /// batch of requests.
    pub fn refresh(&mut self) -> bool {
        let Who::User(user) = &mut self.who else { return false };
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
            .and_then(|it| it.standing(&user.name, &user.proof));
        // With another key it is another user of the same name.
        user.standing = now.filter(|now| now.key == standing.key).map(Arc::new);
        true
    }

    /// Waits until there is something to [refresh](Self::refresh). Safe to cancel.
    pub async fn changed(&mut self) {
        if let Who::User(User { rights, standing: Some(_), .. }) = &mut self.who
            && rights.changed().await.is_ok()
        {
            return rights.mark_changed();
        }
        std::future::pending::<()>().await;
    }

    /// Whether it has a right.
    #[must_use]
    pub fn has(&self, need: Need<'_>) -> bool {
        match &self.who {
            // Anonymous callers may not add users, who would remain after anonymous access ends.
            Who::Anybody => need.service != AUTH,
            Who::Almighty(_) => true,
            Who::User(user) => {
                user.standing.iter().flat_map(|it| &it.permissions).any(|it| it.covers(need))
            }
        }
    }

    /// Checks that the caller has a right.
    ///
    /// # Errors
    /// [`Denial`], which leaves a line in the audit log.
    pub fn may(&self, need: Need<'_>) -> Result<(), Denial> {
        if self.has(need) {
            return Ok(());
        }
        Err(self.deny(match self.name() {
            None => {
                "users and roles are for who shows a certificate, a password or a token, over TLS"
                    .into()
            }
            Some(name) if self.counts() => format!("{name} lacks {need}"),
            Some(name) => format!("{name} was removed, or the password or token counts no more"),
        }))
    }

    /// Denies a request for another reason, and leaves a line in the audit log.
    #[must_use]
    pub fn deny(&self, why: String) -> Denial {
        self.security.audit(self.name().unwrap_or_default(), self.address, &why);
        Denial(why)
    }

    /// The permutation that hides this user's numbers from others. Root and nodes have none.
    #[must_use]
    pub fn veil(&self) -> Option<Veil> {
        let Who::User(user) = &self.who else { return None };
        Some(Veil { gate: self.security.gate.get()?.clone(), key: user.standing.as_ref()?.key? })
    }
}

/// A secret permutation of numbers, one per user. A service with sequential session ids exposes
/// them through it. Another user's guess then maps to a random number, which is not a session.
#[derive(Clone)]
pub struct Veil {
    gate: Arc<dyn Gate>,
    key: Digest,
}

/// Rounds of the Feistel network. It runs once per session, so many are affordable.
const ROUNDS: u8 = 10;

impl Veil {
    /// Maps an internal number to the one that the user sees.
    #[must_use]
    pub fn hide(&self, number: u64) -> u64 {
        self.permute(number, 0..ROUNDS)
    }

    /// Maps a user's number back to the internal one.
    #[must_use]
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

impl fmt::Debug for Veil {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Veil")
    }
}
