//! Turns etcd's credentials into a [`Caller`], and that caller's denials into etcd's errors.
//!
//! | the node | a call without a token or certificate |
//! |---|---|
//! | has etcd's command line | may do everything until `auth enable`, and is refused afterwards |
//! | has no `[tls]` | the same, if the node admits its user or address |
//! | has `[tls]` with `accept_plain` | the same, except that it never manages users |
//! | has `[tls]` | is refused |
//!
//! Next: `tokens`, and `manage`, which has the methods of the Auth service.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_http::{Accounts, Caller, Gate, Unidentified};
use synod_kv_core::mvcc::{Configure, Write};
use synod_rights::{AUTH, KV, Kind, Names, Need, Proof, Rights};
use synod_tls::{Credential, Mode, Relation};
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

/// The entry of the store's metadata with which an import announces that etcd had authentication.
/// The command can enable that only after its switch, so the keys stay closed in between.
pub const AWAITS_AUTHENTICATION: &str = "import/awaits-authentication";

const NOT_ENABLED_YET: Status = Status::constant(
    Code::Unavailable,
    "synod: the imported keys need authentication, as in etcd; run `etcdctl auth enable`",
);

/// The permissions of a caller at one moment.
#[derive(Clone)]
pub(crate) struct Permissions(Caller);

/// The caller's current permissions. Every handler checks them before it acts.
pub(crate) async fn permissions(call: &Call) -> Result<Permissions, Status> {
    if let Some(mut known) = call.permissions.as_deref().cloned()
        && !known.0.refresh()
    {
        return Ok(known);
    }
    // Boxed, so that its size does not add to the cost of every handler.
    Box::pin(identify_request(call)).await
}

async fn identify_request(call: &Call) -> Result<Permissions, Status> {
    match identify(call, Purpose::Request).await {
        // The token may be newer than this node's rights, or than its copy of the issuer's key.
        Err(status) if status == INVALID_TOKEN && accounts(&call.api)?.catch_up().await => {
            tokens::catch_up(&call.api).await;
            identify(call, Purpose::Request)
                .await
                .inspect_err(|_| audit(call, "", "the token is invalid"))
        }
        outcome => outcome,
    }
}

/// The use for which a caller is identified.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Request,
    /// An open call counts as a use of a login's token, so the idle time of that token is not
    /// checked.
    OpenCall,
}

/// Follows the permissions of a call that stays open, such as a watch.
pub(crate) struct OpenCall {
    call: Call,
    pub(crate) permissions: Permissions,
    /// The revision since which authentication was enabled when the caller was identified.
    enforced_since: Option<u64>,
}

impl OpenCall {
    pub(crate) async fn new(call: &Call) -> Result<Self, Status> {
        let enforced_since = enforced_since(&call.api);
        let permissions = identify(call, Purpose::OpenCall).await?;
        Ok(Self { call: call.clone(), permissions, enforced_since })
    }

    /// Waits until there may be something to refresh. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        self.permissions.0.changed().await;
    }

    /// Returns whether the permissions may have changed.
    pub(crate) async fn refresh(&mut self) -> Result<bool, Status> {
        if !self.permissions.0.refresh() {
            return Ok(false);
        }
        // Enabling or disabling authentication changes which credential counts.
        let is_same_user = self.permissions.name().is_some()
            && self.permissions.0.is_valid()
            && self.enforced_since == enforced_since(&self.call.api);
        if !is_same_user {
            *self = Self::new(&self.call).await?;
        }
        Ok(true)
    }
}

fn enforced_since(api: &Api) -> Option<u64> {
    gate(api).ok()?.rights().borrow().as_ref()?.enforced_since()
}

/// Fails when the call's user or credential ends. Never succeeds.
pub(crate) async fn follow(call: &Call) -> Result<(), Status> {
    let mut open = OpenCall::new(call).await?;
    loop {
        open.changed().await;
        open.refresh().await?;
    }
}

async fn identify(call: &Call, purpose: Purpose) -> Result<Permissions, Status> {
    check_admission(call)?;
    // Until etcd's users have arrived, authentication only seems to be disabled.
    if call.api.adoption.check().is_err() {
        Box::pin(call.api.adoption.wait()).await?;
    }
    let (api, security) = (&call.api, call.api.http.security());
    let mut rights = gate(api)?.rights();
    if rights.borrow().is_none() {
        let loaded = Box::pin(timeout(START_TIMEOUT, rights.wait_for(Option::is_some))).await;
        loaded.ok().and_then(Result::ok).ok_or(Status::NO_LEADER)?;
    }
    let origin = &call.peer.origin;
    if let Some(unchecked) = security.without_login(origin) {
        // The addresses of etcd's command line serve everyone, as etcd does.
        if call.peer.is_owner
            || !api.options.listeners.is_empty()
            || security.plain_access().admits_as_node(Relation::Stranger)
        {
            return Ok(Permissions(unchecked));
        }

        // A snapshot, a new member or a root user would get a stranger around the login of another
        // service. The anonymous caller has the keys, and none of these.
        let anonymous = Box::pin(security.anonymous(origin)).await.map_err(|why| refusal(&why))?;
        return Ok(Permissions(if anonymous.is_stranger() { anonymous } else { unchecked }));
    }

    let is_secure_cluster = security.has_node_certificate();
    let rights = rights.borrow().clone().ok_or(Status::NO_LEADER)?;
    let names_user = is_secure_cluster || api.options.admission == Admission::CertificateAsUser;
    let takes_token = !is_secure_cluster || has_logins(call, &rights);
    let token = call.token.as_ref().filter(|token| takes_token && !token.is_empty());
    let caller = match (token, origin.certificate_name().filter(|_| names_user)) {
        (Some(token), _) => {
            let token = token.to_str().map_err(|_| INVALID_TOKEN)?;
            let token = token.strip_prefix("Bearer ").unwrap_or(token);
            let checks_age = purpose == Purpose::Request;
            let (name, mut proof) = match api.tokens.verify(api, &rights, token, checks_age) {
                Some(verified) => verified,
                None => {
                    gate(api)?.verify(Credential::Token(token.into())).await.ok_or(INVALID_TOKEN)?
                }
            };
            // As in etcd, a new password leaves open calls alone. The proof of a certificate lasts
            // as long as the user. A secure cluster ends the calls, as on all its other protocols.
            if !checks_age && !is_secure_cluster && matches!(proof, Proof::Password(_)) {
                proof = Proof::Certificate;
            }
            security.logged_in(origin, &name, proof).ok_or(INVALID_TOKEN)?
        }
        (None, None) if is_enabled(api, &rights) => return Err(USER_EMPTY),
        // Under etcd's command line, no name in a certificate has rights of its own.
        (None, Some(name)) if !is_secure_cluster => {
            security.logged_in(origin, name, Proof::Certificate).ok_or_else(|| {
                audit(call, name, "there is no such user");
                Status::PERMISSION_DENIED
            })?
        }
        (None, _) => {
            Box::pin(security.identify(origin, None)).await.map_err(|why| refusal(&why))?
        }
    };
    Ok(Permissions(caller))
}

/// Clients match etcd's own text. Only a stranger gets another one, since it has to learn the ways on.
fn refusal(why: &Unidentified) -> Status {
    match why {
        Unidentified::Stranger(_) => Status::new(Code::PermissionDenied, format!("synod: {why}")),
        Unidentified::Denied(_) | Unidentified::NotYet => Status::PERMISSION_DENIED,
    }
}

/// Warns if clients can get around authentication, once that is enabled.
pub(crate) async fn warn_of_shared_authority(api: &Api) {
    let Ok(accounts) = accounts(api) else { return };
    let mut enforced = accounts.enforced();
    if api.options.peers_trust_clients && enforced.wait_for(|is_on| *is_on).await.is_ok() {
        tracing::warn!(
            "authentication is enabled, but clients and peers have the same authority: a certificate \
             that is also valid for a server has all permissions at the peer port; set \
             --peer-cert-allowed-cn, or give the peers their own authority"
        );
    }
}

/// Refuses a connection that lacks the TLS or the certificate that the command line demands.
pub(crate) fn check_admission(call: &Call) -> Result<(), Status> {
    let admission = call.api.options.admission_of_calls();
    let missing = if admission >= Admission::Tls && !call.peer.origin.is_secure() {
        "synod: this member serves clients over TLS only"
    } else if admission >= Admission::Certificate && call.peer.origin.certificate_name().is_none() {
        "synod: this member requires a client certificate"
    } else {
        return Ok(());
    };
    audit(call, "", missing);
    Err(Status::constant(Code::Unauthenticated, missing))
}

fn awaits_authentication(api: &Api) -> bool {
    api.store.settings().metadata.contains_key(AWAITS_AUTHENTICATION)
}

/// Removes the entry of an import, once the operator has decided about authentication.
async fn end_wait_of_import(api: &Api) {
    if awaits_authentication(api) {
        // An entry that stays keeps out only anonymous callers, and the next decision removes it.
        api.write(&Write::Configure(Configure::Metadata(AWAITS_AUTHENTICATION.into(), None)))
            .await
            .ok();
    }
}

/// Whether a client of a secure cluster can log in. While the cluster accepts plain connections, they
/// keep the logins that they had without TLS.
fn has_logins(call: &Call, rights: &Rights) -> bool {
    call.peer.origin.is_secure() || rights.enforced_since().is_some()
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

pub(crate) fn accounts(api: &Api) -> Result<Arc<dyn Accounts>, Status> {
    gate(api)?.accounts().ok_or(Status::NOT_CAPABLE)
}

fn audit(call: &Call, user: &str, why: &str) {
    call.api.http.security().audit(user, call.peer.origin.address(), why);
}

impl Permissions {
    /// Whether every check of keys passes.
    pub(crate) fn is_root(&self) -> bool {
        self.0.has(Kind::Admin.on(KV, Names::All))
    }

    /// Refuses an anonymous caller while an import waits for authentication.
    pub(crate) fn check_import(&self, api: &Api) -> Result<(), Status> {
        let must_wait = self.name().is_none() && awaits_authentication(api);
        if must_wait { Err(NOT_ENABLED_YET) } else { Ok(()) }
    }

    /// Checks a read of a range in etcd's notation.
    pub(crate) fn check_read(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        self.check(Kind::Read.on(KV, names(key, range_end)))
    }

    /// Checks a write to a range in etcd's notation.
    pub(crate) fn check_write(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        self.check(Kind::Write.on(KV, names(key, range_end)))
    }

    /// Checks a read or a write of a lease with these keys.
    pub(crate) fn check_lease(&self, api: &Api, kind: Kind, keys: &[Bytes]) -> Result<(), Status> {
        if api.options.guards_leases {
            let decision = synod_kv_server::check_lease(&self.0, kind, keys);
            return decision.map_err(|_| Status::PERMISSION_DENIED);
        }
        keys.iter().try_for_each(|key| self.check(kind.on(KV, Names::One(key))))
    }

    /// Checks a request that etcd reserves for the role `root`. `service` is the part of synod that
    /// the request administers.
    pub(crate) fn check_admin(&self, service: &str) -> Result<(), Status> {
        self.check(Kind::Admin.on(service, Names::All))
    }

    fn name(&self) -> Option<&str> {
        self.0.name()
    }

    fn check(&self, need: Need<'_>) -> Result<(), Status> {
        self.0.may(need).map_err(|_| Status::PERMISSION_DENIED)
    }

    /// Checks the permission for a snapshot, and runs `send` for as long as the caller keeps it.
    pub(crate) async fn allow_snapshot(
        self,
        send: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        let permissions = Self(self.0.for_request());
        // A snapshot holds all services. Its password hashes are not for anonymous callers, even
        // where those may use all other data.
        permissions.check(synod_http::backup::PERMISSION)?;
        if permissions.name().is_none() {
            permissions.check_admin(AUTH)?;
        }
        tokio::select! {
            biased;
            _ = permissions.0.revoked() => Err(Status::PERMISSION_DENIED),
            outcome = send => outcome,
        }
    }
}

pub(crate) fn names<'a>(key: &'a [u8], range_end: &'a [u8]) -> Names<'a> {
    match range_end {
        [] => Names::One(key),
        [0] => Names::Range(key, None),
        end => Names::Range(key, Some(end)),
    }
}
