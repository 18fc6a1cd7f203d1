//! Identifies the caller, and checks its permissions against synod's users and roles.
//!
//! | the node | a call without a token or certificate |
//! |---|---|
//! | has no `[tls]` | may do everything until `auth enable`, and is refused afterwards |
//! | has `[tls]` with `accept_plain` | the same, except that it never manages users |
//! | has `[tls]` | is refused |
//!
//! Next: `tokens`, and `manage`, which has the methods of the Auth service.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_auth_core::{AUTH, KV, Kind, NODE, Names, Need, Proof, ROOT, Rights, Standing};
use synod_http::{Accounts, Gate, Security};
use synod_tls::{Connector, Credential, Mode};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::call::{Api, Call};
use crate::options::Admission;
use crate::{Code, Status};
pub(crate) use tokens::Tokens;

pub(crate) mod manage;
pub(crate) mod marker;
mod tokens;

/// Time that a call waits for a starting node to learn the current users.
const START_TIMEOUT: Duration = Duration::from_secs(7);

pub(crate) const USER_EMPTY: Status =
    Status::constant(Code::InvalidArgument, "etcdserver: user name is empty");
const INVALID_TOKEN: Status =
    Status::constant(Code::Unauthenticated, "etcdserver: invalid auth token");

/// The permissions of a caller at one moment.
pub(crate) enum Permissions {
    Everything,
    /// Everything except the management of users.
    Anonymous,
    User(Box<User>),
}

pub(crate) struct User {
    name: String,
    standing: Standing,
    /// The audit log, and the caller's address for it.
    audit: (Arc<Security>, IpAddr),
}

/// Identifies the caller. Every handler calls this before it acts.
pub(crate) async fn permissions(call: &Call) -> Result<Permissions, Status> {
    match identify(call, true).await {
        // The token may be newer than this node's rights.
        Err(status) if status == INVALID_TOKEN && accounts(&call.api)?.catch_up().await => {
            identify(call, true).await.inspect_err(|_| audit(call, "", "the token is invalid"))
        }
        outcome => outcome,
    }
}

/// Follows the permissions of a call that stays open, such as a watch.
pub(crate) struct OpenCall {
    call: Call,
    rights: watch::Receiver<Option<Rights>>,
}

impl OpenCall {
    pub(crate) fn new(call: &Call) -> Result<Self, Status> {
        let mut rights = gate(&call.api)?.rights();
        rights.mark_unchanged();
        Ok(Self { call: call.clone(), rights })
    }

    /// Waits until users or roles change. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        if self.rights.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The caller's current permissions. The age of its token does not count.
    pub(crate) async fn permissions(&self) -> Result<Permissions, Status> {
        identify(&self.call, false).await
    }
}

async fn identify(call: &Call, checks_age: bool) -> Result<Permissions, Status> {
    check_admission(call)?;
    let (api, security) = (&call.api, call.api.http.security());
    let mut rights = gate(api)?.rights();
    if rights.borrow().is_none() {
        let loaded = timeout(START_TIMEOUT, rights.wait_for(Option::is_some)).await;
        loaded.ok().and_then(Result::ok).ok_or(Status::NO_LEADER)?;
    }
    let is_secure_cluster = security.has_node_certificate();
    let is_required = rights.borrow().as_ref().is_none_or(|rights| is_enabled(api, rights));
    if !is_required && !is_secure_cluster {
        return Ok(Permissions::Everything);
    }
    let rights = rights.borrow().clone().ok_or(Status::NO_LEADER)?;
    let names_user = is_secure_cluster || api.options.admission == Admission::CertificateAsUser;
    let takes_token = !is_secure_cluster || call.peer.origin.is_secure();
    let token = call.token.as_ref().filter(|token| takes_token && !token.is_empty());
    let (name, proof) = match (token, call.peer.common_name.as_deref().filter(|_| names_user)) {
        (Some(token), _) => {
            let token = token.to_str().map_err(|_| INVALID_TOKEN)?;
            let token = token.strip_prefix("Bearer ").unwrap_or(token);
            match api.tokens.verify(api, &rights, token, checks_age) {
                Some(verified) => verified,
                None => {
                    gate(api)?.verify(Credential::Token(token.into())).await.ok_or(INVALID_TOKEN)?
                }
            }
        }
        (None, Some(ROOT | NODE)) if is_secure_cluster => return Ok(Permissions::Everything),
        (None, Some(name)) => (name.to_owned(), Proof::Certificate),
        (None, None) if is_required => return Err(USER_EMPTY),
        (None, None) => return Ok(Permissions::Anonymous),
    };
    let Some(standing) = rights.standing(&name, &proof) else {
        audit(call, &name, "there is no such user");
        return Err(Status::PERMISSION_DENIED);
    };
    if standing.expires_s.is_some_and(|expires_s| expires_s <= synod_io::clock::now_s()) {
        return Err(INVALID_TOKEN);
    }
    let audit = (security.clone(), call.peer.origin.address());
    Ok(Permissions::User(Box::new(User { name, standing, audit })))
}

/// Tells the operator what authentication does not protect, at each start and whenever it is enabled.
pub(crate) async fn warn_of_open_ports(api: &Api) {
    let Ok(accounts) = accounts(api) else { return };
    let mut enforced = accounts.enforced();
    let are_nodes_verified =
        Connector::current().tls().is_some_and(|tls| tls.mode() == Mode::Require);
    while !are_nodes_verified && enforced.wait_for(|is_enforced| *is_enforced).await.is_ok() {
        tracing::warn!(
            "authentication is enabled, but nodes do not authenticate each other: whoever reaches this \
             node's ports can change the members, and so obtain all keys; use TLS between the nodes"
        );
        enforced.wait_for(|is_enforced| !is_enforced).await.ok();
    }
}

/// Refuses a connection that lacks the TLS or the certificate that the command line demands.
fn check_admission(call: &Call) -> Result<(), Status> {
    let admission = call.api.options.admission;
    let missing = if admission >= Admission::Tls && !call.peer.origin.is_secure() {
        "synod: this member serves clients over TLS only"
    } else if admission >= Admission::Certificate && call.peer.common_name.is_none() {
        "synod: this member requires a client certificate"
    } else {
        return Ok(());
    };
    audit(call, "", missing);
    Err(Status::constant(Code::Unauthenticated, missing))
}

/// Whether every call needs a user.
fn is_enabled(api: &Api, rights: &Rights) -> bool {
    rights.enforced_since().is_some() || is_always_enabled(api)
}

fn is_always_enabled(api: &Api) -> bool {
    let security = api.http.security();
    security.has_node_certificate() && security.tls_mode() == Some(Mode::Require)
}

fn gate(api: &Api) -> Result<&Arc<dyn Gate>, Status> {
    api.http.security().gate().ok_or(Status::NOT_CAPABLE)
}

fn accounts(api: &Api) -> Result<Arc<dyn Accounts>, Status> {
    gate(api)?.accounts().ok_or(Status::NOT_CAPABLE)
}

fn audit(call: &Call, user: &str, why: &str) {
    call.api.http.security().audit(user, call.peer.origin.address(), why);
}

impl Permissions {
    /// Whether every check of keys passes.
    pub(crate) fn is_root(&self) -> bool {
        self.has(Kind::Admin.on(KV, Names::All))
    }

    /// Checks a read of a range in etcd's notation.
    pub(crate) fn check_read(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        self.check(Kind::Read.on(KV, names(key, range_end)))
    }

    /// Checks a write to a range in etcd's notation.
    pub(crate) fn check_write(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        self.check(Kind::Write.on(KV, names(key, range_end)))
    }

    /// Checks a request that etcd reserves for the role `root`. `service` is the part of synod that
    /// the request administers.
    pub(crate) fn check_admin(&self, service: &str) -> Result<(), Status> {
        self.check(Kind::Admin.on(service, Names::All))
    }

    fn name(&self) -> Option<&str> {
        match self {
            Self::Everything | Self::Anonymous => None,
            Self::User(user) => Some(&user.name),
        }
    }

    fn has(&self, need: Need<'_>) -> bool {
        match self {
            Self::Everything => true,
            // A snapshot holds all services, including the users.
            Self::Anonymous => ![AUTH, "*"].contains(&need.service),
            Self::User(user) => user.standing.allows(need),
        }
    }

    fn check(&self, need: Need<'_>) -> Result<(), Status> {
        if self.has(need) {
            return Ok(());
        }
        if let Self::User(user) = self {
            let User { name, audit: (security, address), .. } = &**user;
            security.audit(name, *address, &format!("{name} lacks {need}"));
        }
        Err(Status::PERMISSION_DENIED)
    }
}

fn names<'a>(key: &'a [u8], range_end: &'a [u8]) -> Names<'a> {
    match range_end {
        [] => Names::One(key),
        [0] => Names::Range(key, None),
        end => Names::Range(key, Some(end)),
    }
}
