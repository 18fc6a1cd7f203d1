//! TLS through rustls, from files that may change while in use.
//!
//! Next: `config` (builds configurations from files), `session` (one connection), `explain` (error
//! messages), `der` (certificate fields), `group` (certificates from a shared secret), [`authority`].

mod any_node;
pub mod authority;
mod config;
mod der;
mod explain;
mod group;
mod read_ahead;
mod session;
#[cfg(test)]
mod tests;
mod version_1;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fmt, io};

use synod_error::ErrorMessage;
use synod_io::sync::lock;

use crate::{Certificate, Files, Mode, Pem, Policy};
use config::{Configs, Texts};
pub(crate) use session::Session;

/// Age after which a client reloads its files before connecting.
const STALE: Duration = Duration::from_secs(5);

/// Interval between checks of open connections for expired certificates.
const RECHECK: Duration = Duration::from_secs(600);

/// The certificates of a client or a node. Clones share them.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

/// The use of a set of certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Client,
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
    /// Rises whenever open connections are to be checked again.
    generation: AtomicU64,
}

struct Current {
    configs: Arc<Configs>,
    /// The file contents last read, whether valid or not.
    texts: Result<Texts, ErrorMessage>,
    read_at: Instant,
    checked_at: Instant,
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
    #[must_use]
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
        let texts = load(&files, source.as_ref(), &policy).map_err(io::Error::other)?;
        let configs = Configs::of(&files, &texts, usage, &policy).map_err(io::Error::other)?;
        let now = Instant::now();
        let current =
            Current { configs: Arc::new(configs), texts: Ok(texts), read_at: now, checked_at: now };
        let (current, generation) = (Mutex::new(current), AtomicU64::new(0));
        Ok(Self(Arc::new(Shared { files, source, usage, policy, mode, current, generation })))
    }

    /// The policy for plain connections.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.0.mode.unwrap_or_default()
    }

    pub(crate) fn files(&self) -> &Files {
        &self.0.files
    }

    /// Reloads the files. Returns `None` if they are unchanged. On an error the old ones stay in
    /// use. A node calls this every second, which ends connections whose certificates are no longer
    /// valid.
    pub fn refresh(&self) -> Option<io::Result<()>> {
        let Shared { files, source, usage, policy, generation, .. } = &*self.0;
        let texts = load(files, source.as_ref(), policy);
        let mut current = self.current();
        current.read_at = Instant::now();
        let news = (texts != current.texts).then(|| {
            let configs =
                texts.clone().and_then(|texts| Configs::of(files, &texts, *usage, policy));
            current.texts = texts;
            configs.map(|configs| current.configs = Arc::new(configs)).map_err(io::Error::other)
        });
        if news.is_some() || current.checked_at.elapsed() > RECHECK {
            current.checked_at = Instant::now();
            generation.fetch_add(1, Ordering::Release);
        }
        news
    }

    /// The certificate that expires first, among this side's own and the authorities'.
    #[must_use]
    pub fn first_to_expire(&self) -> Certificate {
        self.configs().first_to_expire.clone()
    }

    /// Whether clients accept its own certificate for this host name or IP address.
    #[must_use]
    pub fn is_for(&self, host: &str) -> bool {
        self.configs().is_for(host)
    }

    /// The number of certificates in the revocation lists.
    #[must_use]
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

fn load(files: &Files, source: Option<&Source>, policy: &Policy) -> Result<Texts, ErrorMessage> {
    source.map_or_else(|| Texts::read(files, policy), |source| source().map(Texts::in_memory))
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.files.fmt(f)
    }
}
