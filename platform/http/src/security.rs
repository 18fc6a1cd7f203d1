//! The node's TLS and the authentication of callers. All protocols of a node share the [`Security`]
//! of its [`HttpServer`](crate::HttpServer).
//!
//! | the node's `[tls]` | anonymous caller | caller with a certificate, password or token |
//! |---|---|---|
//! | none | is [admitted](Security::admit) by its user or address | the same |
//! | `accept` | the same | has the rights of that user |
//! | `require` | is refused | has the rights of that user |
//!
//! An admitted caller may do all but change users, and get around [a service's login](Security::protect).
//! While the etcd API's authentication is enabled, only the node's own user needs no login for keys
//! and backups. Without TLS, the routes of backups then take a password, as that API does.
//!
//! A caller that fails [the connector's check](Security::screen_with) is untrusted, and has no right.
//!
//! Next: [`Caller`], which checks each request.

mod plain;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use synod_io::clock;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_net::{Arrival, Port, SharedPorts};
use synod_rights::{Digest, NODE, Proof, ROOT, Rights};
use synod_tls::{
    Connector, Credential, DENIED, Mode, PlainAccess, Refused, Stream, Tls, send_and_close,
};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use self::plain::Guarded;
use crate::callers::{Activity, Callers, Client, Presence};
use crate::certificates::{Gauges, reload_files};
use crate::origin::address_of;
use crate::owners::AppLister;
use crate::{Accounts, Caller, Origin};

/// Time that a caller waits for a starting node to load its users. Also the handshake timeout for a
/// client that is being turned away.
const WAIT_TIMEOUT: Duration = Duration::from_millis(800);
/// More denials in a second are counted and not logged, so that they cannot push changes of rights out of the log.
const MAX_DENIALS_LOGGED: u64 = 100;

pub(crate) const NO_CREDENTIAL: &str = "no certificate, password or token was presented";

/// A future of the user that a password or token belongs to, if any.
pub type Verified<'a> = Pin<Box<dyn Future<Output = Option<(String, Proof)>> + Send + 'a>>;

/// The service that knows the users. It is a trait so that a node can be built without cryptography.
pub trait Gate: Send + Sync + 'static {
    /// Follows the rights; `None` until this node has caught up with them after its start.
    fn rights(&self) -> watch::Receiver<Option<Rights>>;

    /// Finds out whose password or token this is.
    fn verify(&self, credential: Credential) -> Verified<'_>;

    /// A keyed hash: unpredictable without the key, and equal on every node.
    fn keyed_hash(&self, key: &Digest, bytes: &[u8]) -> u32;

    /// Access to the users for protocols that have their own login.
    fn accounts(&self) -> Option<Arc<dyn Accounts>> {
        None
    }
}

/// The authentication state shared by a node's protocols.
#[derive(Default)]
pub struct Security {
    tls: OnceLock<Tls>,
    /// Decides which callers at the shared ports are nodes.
    screen: OnceLock<Connector>,
    plain_access: OnceLock<PlainAccess>,
    pub(crate) guarded: Mutex<Guarded>,
    /// Whether `guarded` has a login. Every request of a stranger reads it.
    pub(crate) has_secrets: AtomicBool,
    pub(crate) are_metrics_open: AtomicBool,
    pub(crate) gate: OnceLock<Arc<dyn Gate>>,
    pub(crate) app_lister: OnceLock<AppLister>,
    /// The time at which the first anonymous caller arrived.
    first_anonymous: OnceLock<Instant>,
    /// Whether anonymous callers never have access to keys.
    pub(crate) are_keys_closed: AtomicBool,
    /// Whether anonymous callers have no access to keys until the node has loaded its users.
    is_authentication_presumed: AtomicBool,
    /// Whether a client's certificate only admits the connection, and names no user.
    are_certificate_names_ignored: AtomicBool,
    /// Whether anonymous callers may administer nothing.
    pub(crate) is_administration_closed: AtomicBool,
    ports: Arc<SharedPorts>,
    denied: Counter,
    plain: Counter,
    refused: Counter,
    pub(crate) gauges: Gauges,
    callers: Arc<Callers>,
    /// The weaknesses that services have found in their settings.
    pub(crate) warnings: Mutex<Vec<Problem>>,
    /// Denials since the last refresh.
    logged: AtomicU64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unidentified {
    /// The credential is missing or invalid.
    Denied(String),
    /// The node serves no strangers, or does not accept a forwarded caller. No login would help.
    Stranger(String),
    /// This node has not loaded its users yet. Another node may have.
    NotYet,
}

impl fmt::Display for Unidentified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Denied(why) | Self::Stranger(why) => write!(f, "{DENIED}: {why}"),
            Self::NotYet => write!(
                f,
                "{DENIED} for now: this node has not reached a majority since it started, so its list of \
                 users may be out of date"
            ),
        }
    }
}

impl Security {
    /// Enables TLS, and starts the thread that reloads its files.
    pub(crate) fn begin(self: &Arc<Self>, tls: Tls, registry: &mut Registry) -> io::Result<()> {
        for (name, help, counter) in [
            ("synod_requests_denied", "Requests and callers that lacked a right", &self.denied),
            (
                "synod_plain_connections",
                "Connections of clients that were served without TLS",
                &self.plain,
            ),
            (
                "synod_tls_refused",
                "Connections of clients that ended before or in the handshake",
                &self.refused,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        self.gauges.register(registry);
        self.update_gauges(&tls);
        let (security, tls) = (Arc::downgrade(self), self.tls.get_or_init(|| tls).clone());
        thread::Builder::new()
            .name("synod-tls".into())
            .spawn(move || reload_files(&security, &tls))
            .map(drop)
    }

    /// The service that knows the users, if the node hosts it.
    pub fn gate(&self) -> Option<&Arc<dyn Gate>> {
        self.gate.get()
    }

    /// The policy for plain connections; `None` if the node has no TLS.
    pub fn tls_mode(&self) -> Option<Mode> {
        self.tls.get().map(Tls::mode)
    }

    /// Whether the node's TLS is that of a secure cluster, in which users always count.
    pub fn has_node_certificate(&self) -> bool {
        self.tls.get().is_some_and(Tls::is_node)
    }

    /// Denies anonymous callers all access to keys and backups. Call it before the node serves.
    pub fn close_keys(&self) {
        self.are_keys_closed.store(true, Ordering::Relaxed);
        self.plain_access().protect("the certificates of clients", true);
    }

    /// Denies anonymous callers access to keys until the node has loaded its users.
    pub fn presume_authentication(&self) {
        self.is_authentication_presumed.store(true, Ordering::Relaxed);
    }

    /// Makes clients with a certificate anonymous unless they log in. Call it before the node serves.
    pub fn ignore_certificate_names(&self) {
        self.are_certificate_names_ignored.store(true, Ordering::Relaxed);
    }

    /// Denies anonymous callers all administration. The nodes must have certificates, because they
    /// administer each other. Call it before the node serves.
    pub fn close_administration(&self) {
        self.is_administration_closed.store(true, Ordering::Relaxed);
    }

    /// Applies [the check](Connector::checking) of `connector` to the callers at the shared ports.
    /// Call it before the node serves.
    pub fn screen_with(&self, connector: Connector) {
        self.plain_access.get_or_init(|| connector.plain_access());
        self.screen.get_or_init(|| connector);
    }

    /// Sends `message` to a client that gets no slot, over TLS if the client uses it.
    pub async fn turn_away(&self, mut socket: TcpStream, message: &[u8]) {
        if self.tls.get().is_none() {
            return send_and_close(&mut socket, message).await;
        }
        match timeout(WAIT_TIMEOUT, self.accept(socket)).await {
            Ok(Ok(mut stream)) => send_and_close(&mut stream, message).await,
            Ok(Err(Refused::Plain(mut socket))) => send_and_close(&mut socket, message).await,
            Ok(Err(Refused::Gone | Refused::Handshake(_))) | Err(_) => {}
        }
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.tls.get()
    }

    /// Reads the origin of a stream. In a secure cluster, [`callers`](Self::callers) lists the
    /// connection from its caller's identification until the last clone is dropped.
    pub fn origin(&self, protocol: &'static str, stream: &Stream) -> Origin {
        self.speaking(protocol, Origin::of(stream))
    }

    /// The same origin for the requests of another protocol on its connection.
    pub fn speaking(&self, protocol: &'static str, origin: Origin) -> Origin {
        let presence = || Arc::new(Presence::new(&self.callers, protocol));
        Origin { presence: self.has_node_certificate().then(presence), ..origin }
    }

    /// The clients since the node's start.
    pub fn callers(&self) -> Vec<(Client, Activity)> {
        self.callers.list()
    }

    /// Has `synod doctor` report a weakness in the node's settings.
    pub fn warn(&self, problem: Problem) {
        tracing::warn!("{}; {}", problem.what, problem.advice);
        lock(&self.warnings).push(problem);
    }

    /// Accepts a client's stream. Waits for its first bytes, so apply a timeout.
    /// Fails with [`Refused`], which is logged.
    pub async fn accept(&self, socket: TcpStream) -> Result<Stream, Refused> {
        let accepted = self.handshake(socket).await;
        self.plain.inc_by(accepted.as_ref().is_ok_and(|stream| !stream.is_secure()).into());
        accepted
    }

    /// Like [`accept`](Self::accept), at one of the node's [shared ports](Self::ports). Returns the
    /// connection if `port` is to answer it. The protocol that serves it calls [`count`](Self::count).
    pub async fn accept_at(&self, port: Port, socket: TcpStream) -> Option<Arrival> {
        let mut arrival = Arrival::of(self.handshake(socket).await)?;
        if let Some(connector) = self.screen.get() {
            connector.screen(arrival.stream()).await;
        }
        self.ports.route(port, arrival).await
    }

    /// The listeners of the node, which serve each other's clients.
    pub fn ports(&self) -> &Arc<SharedPorts> {
        &self.ports
    }

    /// Counts a connection in the metrics if it is served without TLS.
    pub fn count(&self, arrival: &Arrival) {
        let is_plain = matches!(arrival, Arrival::Accepted(stream) if !stream.is_secure());
        self.plain.inc_by(is_plain.into());
    }

    async fn handshake(&self, socket: TcpStream) -> Result<Stream, Refused> {
        let address = address_of(&socket);
        let accepted = synod_tls::accept(self.tls.get(), socket).await;
        if let Some(why) = accepted.as_ref().err().and_then(Refused::why) {
            self.refused.inc();
            tracing::warn!(%address, "refused a client: {why}");
        }
        accepted
    }

    /// Identifies the caller. `authorization` is the value of that header, and takes precedence
    /// over a certificate.
    /// Fails with [`Unidentified`], which leaves a line in the audit log.
    pub async fn identify(
        self: &Arc<Self>,
        origin: &Origin,
        authorization: Option<&[u8]>,
    ) -> Result<Caller, Unidentified> {
        self.identify_by(origin, authorization.filter(|_| origin.is_secure)).await
    }

    /// Whether the node's TLS leaves room for callers without a login.
    pub(crate) fn accepts_anonymous(&self) -> bool {
        self.tls_mode() != Some(Mode::Require)
    }

    /// Whether a password without TLS is the only way to the keys: the etcd API's authentication is
    /// enabled, and the node neither has TLS nor demands certificates of that API's clients.
    pub(crate) fn has_plain_logins(&self) -> bool {
        let accounts = self.gate().and_then(|gate| gate.accounts());
        self.tls.get().is_none()
            && !self.are_keys_closed.load(Ordering::Relaxed)
            && accounts.is_some_and(|accounts| *accounts.enforced().borrow())
    }

    /// Like [`identify`](Self::identify), and uses `authorization` also on a plain connection.
    pub(crate) async fn identify_by(
        self: &Arc<Self>,
        origin: &Origin,
        authorization: Option<&[u8]>,
    ) -> Result<Caller, Unidentified> {
        if let Some(why) = &origin.distrust {
            return Ok(Caller::untrusted(self, origin, why.clone()));
        }
        let deny = |user: &str, why: &str| {
            self.audit(user, origin.address, why);
            Unidentified::Denied(why.into())
        };
        let ignores_names = self.are_certificate_names_ignored.load(Ordering::Relaxed);
        let name = origin.name.as_deref().filter(|name| !ignores_names || *name == NODE);
        let credential = match (authorization, name) {
            (None, None) if self.accepts_anonymous() => {
                return self.anonymous(origin).await.map_err(|refusal| match refusal {
                    // Over TLS, the stranger is asked for a login.
                    Unidentified::Stranger(_) if origin.is_secure => {
                        Unidentified::Denied(NO_CREDENTIAL.into())
                    }
                    refusal => refusal,
                });
            }
            (None, None) => return Err(deny("", NO_CREDENTIAL)),
            (None, Some(name @ (ROOT | NODE))) => return Ok(Caller::superuser(self, origin, name)),
            (None, Some(name)) if origin.worker_service().is_some() => {
                return Ok(Caller::worker(self, origin, name));
            }
            (None, Some(_)) => None,
            (Some(header), _) => {
                let why = "the header Authorization is neither Basic nor Bearer";
                Some(Credential::from_header(header).ok_or_else(|| deny("", why))?)
            }
        };
        let gate = self.gate.get().ok_or(Unidentified::NotYet)?;
        let mut rights = gate.rights();
        if !timeout(WAIT_TIMEOUT, rights.wait_for(Option::is_some))
            .await
            .is_ok_and(|loaded| loaded.is_ok())
        {
            return Err(Unidentified::NotYet);
        }
        let (claimed, why) = match &credential {
            Some(Credential::Password(user, _)) => {
                (user.chars().take(64).collect(), "wrong user or password".into())
            }
            Some(Credential::Token(_)) => {
                (String::new(), "the token is unknown, revoked or expired".into())
            }
            None => {
                let name = origin.name.clone().unwrap_or_default();
                let why = format!("the certificate is for {name:?}, and there is no such user");
                (name, why)
            }
        };
        if credential.is_none() && is_of_former_user(origin, rights.borrow().as_ref()) {
            let why = format!("the certificate was issued before a user {claimed:?} was removed");
            return Err(deny(&claimed, &why));
        }
        let verified = match credential {
            Some(credential) => gate.verify(credential).await,
            None => Some((claimed.clone(), Proof::Certificate)),
        };
        let caller =
            verified.and_then(|(user, proof)| Caller::user(self, origin, &user, proof, rights));
        caller.ok_or_else(|| deny(&claimed, &why))
    }

    /// The caller of a protocol with [its own login](Accounts), while that login is disabled. It
    /// may do everything, including enabling the login, so [admit](Self::admit) it first. A secure
    /// cluster has no such caller.
    pub fn without_login(self: &Arc<Self>, origin: &Origin) -> Option<Caller> {
        let gate = self.gate().filter(|_| !self.has_node_certificate())?;
        Caller::unchecked(self, origin, gate.rights())
    }

    /// The caller whose proof a protocol with [its own login](Accounts) has verified. `None` if the
    /// user or the proof has ended.
    pub fn logged_in(
        self: &Arc<Self>,
        origin: &Origin,
        user: &str,
        proof: Proof,
    ) -> Option<Caller> {
        Caller::user(self, origin, user, proof, self.gate()?.rights())
    }

    /// Writes a denial to the audit log.
    pub fn audit(&self, user: &str, address: IpAddr, why: &str) {
        self.denied.inc();
        if self.logged.fetch_add(1, Ordering::Relaxed) < MAX_DENIALS_LOGGED {
            tracing::warn!(target: "audit", user, %address, "denied: {why}");
        }
    }

    /// Call this every second.
    pub(crate) fn report_unlogged_denials(&self) {
        let unlogged = self.logged.swap(0, Ordering::Relaxed).saturating_sub(MAX_DENIALS_LOGGED);
        if unlogged > 0 {
            tracing::warn!(target: "audit", "{unlogged} more denials in the last second");
        }
    }
}

/// Whether the name in a certificate has passed to a new user since its issue.
fn is_of_former_user(origin: &Origin, rights: Option<&Rights>) -> bool {
    let (Some(name), Some(provenance), Some(rights)) = (&origin.name, origin.provenance, rights)
    else {
        return false;
    };
    let issued_s = provenance.issued_at.map(|at| clock::since_epoch(at).as_secs());
    let is_older =
        issued_s.zip(rights.removed_at_s(name)).is_some_and(|(at, removal)| at < removal);

    // A roster drops the keys of a removed user by itself.
    is_older && !provenance.is_recorded && rights.roles_of(name).is_some()
}
