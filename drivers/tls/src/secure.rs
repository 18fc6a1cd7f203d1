//! TLS through rustls, from files that may change while in use.
//!
//! Next: `texts` and `reload` (the files), `config` (builds configurations from them), `screen`
//! (revocations and recorded keys), `session` (one connection), `explain` and `error` (messages), `der`
//! (certificate fields), `group` (certificates from a shared secret), [`authority`] and `issuing`.

mod any_node;
pub mod authority;
mod config;
mod der;
mod error;
mod explain;
mod group;
pub mod issuing;
mod read_ahead;
mod reload;
mod screen;
mod session;
#[cfg(test)]
mod tests;
mod texts;
mod version_1;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use synod_error::ErrorMessage;
use synod_io::sync::lock;

use crate::{Certificate, CertificateId, Files, Mode, Pem, Policy};
use config::{Configs, Link};
use reload::Current;
use screen::Screen;
pub(crate) use session::Session;

/// Age after which a client reloads its files before connecting.
const STALE: Duration = Duration::from_secs(5);

/// The certificates of a client or a node. Clones share them.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

/// The use of a set of certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Client,
    /// A client that accepts any server.
    Unverified,
    Node,
    /// Accepts clients, with a certificate of any name.
    Server {
        asks_for_certificates: bool,
    },
    /// Connects nodes, and takes every certificate of the authority for a node's.
    Peer,
}

/// Returns the certificates that are valid now.
type Source = Box<dyn Fn() -> Result<Pem, ErrorMessage> + Send + Sync>;

struct Shared {
    files: Files,
    /// The source of the certificates, if it is not `files`.
    source: Option<Source>,
    usage: Usage,
    policy: Policy,
    /// The node's mode; `None` for a client.
    mode: Option<Mode>,
    current: Mutex<Current>,
    screen: Arc<Screen>,
    /// Rises whenever open connections are to be checked again.
    generation: AtomicU64,
}

impl Tls {
    /// Loads the TLS settings of a client.
    ///
    /// # Errors
    /// If a file cannot be used. The error names it.
    pub fn client(files: Files) -> io::Result<Self> {
        Self::open(files, Usage::Client, None, Policy::default())
    }

    /// Loads the TLS settings of a node. A node accepts connections, and dials only nodes, without
    /// checking host names.
    ///
    /// # Errors
    /// If a file cannot be used, or other nodes would refuse this certificate.
    pub fn node(files: Files, mode: Mode) -> io::Result<Self> {
        Self::open(files, Usage::Node, Some(mode), Policy::default())
    }

    /// Like [`node`](Self::node), under a policy.
    ///
    /// # Errors
    /// As [`node`](Self::node).
    pub fn node_with(files: Files, mode: Mode, policy: Policy) -> io::Result<Self> {
        Self::open(files, Usage::Node, Some(mode), policy)
    }

    /// The settings of a client without a certificate, from the text of a file of authorities.
    ///
    /// # Errors
    /// If the text has no usable authority.
    pub fn trusting(authorities: String) -> io::Result<Self> {
        Self::in_memory(authorities, Usage::Client)
    }

    /// The settings of a client that accepts any server. It must send no secret, and must
    /// authenticate the answer by other means.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn unverified() -> io::Result<Self> {
        // rustls checks the signatures of a handshake with a verifier, which needs some authority.
        let unused = issuing::Signer::found(&issuing::Key::generate()?, Duration::ZERO)?;
        Self::in_memory(unused, Usage::Unverified)
    }

    fn in_memory(authorities: String, usage: Usage) -> io::Result<Self> {
        let pem = Pem { authorities, chain: String::new(), key: String::new() };
        let source = Box::new(move || Ok(pem.clone()));
        let names = Files::trusting("the authority");
        Self::open_with(names, Some(source), usage, None, Policy::default())
    }

    /// Loads a certificate of any name for accepting clients, such as one that was issued for etcd.
    /// The authorities are used only if it `asks_for_certificates`.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn server(files: Files, mode: Mode, asks_for_certificates: bool) -> io::Result<Self> {
        Self::open(files, Usage::Server { asks_for_certificates }, Some(mode), Policy::default())
    }

    /// Like [`server`](Self::server) with [`Mode::Accept`], under a policy. It asks for certificates
    /// if the policy requires or requests them.
    ///
    /// # Errors
    /// If a file cannot be used, or the policy leaves no cipher suite.
    pub fn server_with(files: Files, policy: Policy) -> io::Result<Self> {
        let asks_for_certificates = policy.requires_certificate || policy.asks_for_certificate;
        let usage = Usage::Server { asks_for_certificates };
        Self::open(files, usage, Some(Mode::Accept), policy)
    }

    /// Loads certificates for connections between nodes under etcd's rule: every certificate of the
    /// authority is that of a node, whatever its name.
    ///
    /// # Errors
    /// If a file cannot be used, or other nodes would refuse this certificate.
    pub fn peer(files: Files) -> io::Result<Self> {
        Self::peer_with(files, Policy::default())
    }

    /// Like [`peer`](Self::peer), under a policy.
    ///
    /// # Errors
    /// As [`peer`](Self::peer), or if the policy leaves no cipher suite.
    pub fn peer_with(files: Files, policy: Policy) -> io::Result<Self> {
        Self::open(files, Usage::Peer, Some(Mode::Require), policy)
    }

    /// Like [`server_with`](Self::server_with), with the certificates that `source` returns at each
    /// [refresh](Self::refresh). The paths in `names` only appear in messages.
    ///
    /// # Errors
    /// If the source fails, or as [`server_with`](Self::server_with).
    pub fn server_from(
        names: Files,
        policy: Policy,
        source: impl Fn() -> Result<Pem, ErrorMessage> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let asks_for_certificates = policy.requires_certificate || policy.asks_for_certificate;
        let usage = Usage::Server { asks_for_certificates };
        Self::open_with(names, Some(Box::new(source)), usage, Some(Mode::Accept), policy)
    }

    /// Like [`peer_with`](Self::peer_with), with a source as in [`server_from`](Self::server_from).
    ///
    /// # Errors
    /// If the source fails, or as [`peer_with`](Self::peer_with).
    pub fn peer_from(
        names: Files,
        mode: Mode,
        policy: Policy,
        source: impl Fn() -> Result<Pem, ErrorMessage> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::open_with(names, Some(Box::new(source)), Usage::Peer, Some(mode), policy)
    }

    /// Whether these are the settings of a [node](Self::node).
    pub fn is_node(&self) -> bool {
        self.0.usage == Usage::Node
    }

    fn open(files: Files, usage: Usage, mode: Option<Mode>, policy: Policy) -> io::Result<Self> {
        Self::open_with(files, None, usage, mode, policy)
    }

    fn open_with(
        files: Files,
        source: Option<Source>,
        usage: Usage,
        mode: Option<Mode>,
        policy: Policy,
    ) -> io::Result<Self> {
        let screen = Arc::default();
        let texts = reload::load(&files, source.as_ref(), &policy);
        let configs = Configs::of(&files, &texts, (usage, &policy), &screen)?;
        let current = Mutex::new(Current::new(configs, texts.clone()));
        let generation = AtomicU64::new(0);
        let shared = Shared { files, source, usage, policy, mode, current, screen, generation };
        shared.update_screen(&texts);
        Ok(Self(Arc::new(shared)))
    }

    /// The policy for plain connections.
    pub fn mode(&self) -> Mode {
        self.0.mode.unwrap_or_default()
    }

    pub(crate) fn files(&self) -> &Files {
        &self.0.files
    }

    /// The certificate that expires first, among the authorities' and all in this side's chains. One
    /// that renews itself counts only if its renewal is overdue.
    pub fn first_to_expire(&self) -> Certificate {
        first_to_expire(&self.configs()).certificate.clone()
    }

    /// Whether [that certificate](Self::first_to_expire) is an authority's, or an intermediate one.
    pub fn authority_expires_first(&self) -> bool {
        first_to_expire(&self.configs()).is_authority
    }

    /// Whether the [public certificate](Policy::public) is for this host name.
    pub fn has_public_for(&self, host: &str) -> bool {
        self.configs().has_public_for(host)
    }

    /// Refuses these certificates from now on, also on open connections.
    pub fn revoke(&self, ids: impl IntoIterator<Item = CertificateId>) {
        if self.0.screen.revoke(ids) {
            self.0.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// All certificates that a node has found in its lists since its start, or [was given](Self::revoke).
    pub fn revocations(&self) -> Vec<CertificateId> {
        self.0.screen.revoked(|revoked| revoked.iter().copied().collect())
    }

    /// The number of [revocations](Self::revocations). It never falls.
    pub fn revocation_count(&self) -> usize {
        self.0.screen.revoked(std::collections::BTreeSet::len)
    }

    /// Whether clients accept its own certificate for this host name or IP address.
    pub fn is_for(&self, host: &str) -> bool {
        self.configs().is_for(host)
    }

    /// The number of certificates in the revocation lists.
    pub fn revoked(&self) -> usize {
        self.configs().revoked
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        lock(&self.0.current)
    }

    fn configs(&self) -> Arc<Configs> {
        if self.0.mode.is_none() && self.current().read_at.elapsed() > STALE {
            // If the new files are invalid, the old ones stay in use.
            self.refresh();
        }
        self.current().configs.clone()
    }

    fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }
}

fn first_to_expire(configs: &Configs) -> &Link {
    let counts = |link: &&Link| link.overdue_at.is_none_or(|at| at < SystemTime::now());
    let first = configs.chains.iter().filter(counts).min_by_key(|link| link.certificate.expires);
    first.expect("there is an authority")
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.files.fmt(f)
    }
}
