//! The dialler's side: a client's trusted authorities and identity, and how clients obtain these
//! settings.

use std::collections::BTreeMap;
use std::env;
use std::error::Error;
use std::fmt;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::address::{host, resolvable, without_scheme};
use crate::remote::Check;
use crate::{Blocking, Certificate, Credential, Files, Mode, PlainAccess, Remote, Stream, Tls};

/// Delay before the next address of a name is tried in parallel (RFC 8305, section 5).
const NEXT_AFTER: Duration = Duration::from_millis(250);

/// Maximum number of servers whose certificate is remembered.
const MAX_REMEMBERED: usize = 256;

static INSTALLED: Mutex<Option<Connector>> = Mutex::new(None);

tokio::task_local! {
    static SCOPED: Connector;
}

/// Makes connections. The default makes plain ones.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    tls: Option<Tls>,
    credential: Option<Credential>,
    met: Arc<Mutex<BTreeMap<String, Certificate>>>,
    /// An error in the environment's settings. Every connection fails with it.
    fault: Option<String>,
    check: Option<Check>,
    cluster: Option<u64>,
    named_founding: Option<u64>,
    founding: Option<FoundingSource>,
    plain_access: Option<PlainAccess>,
    is_for_restore: bool,
}

/// Returns the id of the dialler's founding, which may become known after the connector is made.
#[derive(Clone)]
struct FoundingSource(Arc<dyn Fn() -> Option<u64> + Send + Sync>);

impl fmt::Debug for FoundingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.0)().fmt(f)
    }
}

impl Connector {
    /// Creates a connector that uses TLS and presents the certificate of `tls`, if any.
    pub fn new(tls: Tls) -> Self {
        Self { tls: Some(tls), ..Self::default() }
    }

    /// Adds a password or token. It is never sent over a plain connection.
    pub fn with(self, credential: Credential) -> Self {
        Self { credential: Some(credential), ..self }
    }

    /// Adds a check that the other side is a node, which returns the reason if it is none. The
    /// check may block. It applies to servers that are dialled with TLS, and to callers that are
    /// [screened](Self::screen).
    pub fn checking(
        self,
        check: impl Fn(&Remote) -> Result<(), ErrorMessage> + Send + Sync + 'static,
    ) -> Self {
        Self { check: Some(Check(Arc::new(check))), ..self }
    }

    /// Gives the node that uses this connector its own rule for callers without a proof.
    pub fn admitting(self, access: PlainAccess) -> Self {
        Self { plain_access: Some(access), ..self }
    }

    /// The node's [own rule](Self::admitting), else that of the process.
    pub fn plain_access(&self) -> PlainAccess {
        self.plain_access.clone().unwrap_or_else(PlainAccess::current)
    }

    /// Lets the clients of this connector reach a service whose restore is unfinished. This is no
    /// right: they need the same permissions as any client.
    pub fn for_restore(self) -> Self {
        Self { is_for_restore: true, ..self }
    }

    /// Whether the clients of this connector are [part of a restore](Self::for_restore).
    pub fn is_for_restore(&self) -> bool {
        self.is_for_restore
    }

    /// Binds the clients of this connector to the cluster with this id, or to none. Nodes of another
    /// cluster then serve none of their requests.
    pub fn with_cluster(self, cluster: Option<u64>) -> Self {
        let named_founding = self.named_founding.filter(|_| cluster == self.cluster);
        Self { cluster, named_founding, ..self }
    }

    /// Narrows the [cluster](Self::with_cluster) to the founding that its file names. Clients then
    /// send both ids.
    pub fn with_named_founding(self, named_founding: Option<u64>) -> Self {
        Self { named_founding, ..self }
    }

    /// The founding that the cluster's file [names](Self::with_named_founding), if any.
    pub fn named_founding(&self) -> Option<u64> {
        self.named_founding
    }

    /// The id of the cluster that clients must ask for, if any.
    pub fn cluster(&self) -> Option<u64> {
        // A recovery changes the cluster's id and keeps the founding. Workers follow the founding.
        let followed = self.founding.as_ref().and_then(|source| (source.0)());
        self.cluster.filter(|_| followed.is_none())
    }

    /// Binds the clients of this connector to the founding whose id `source` returns. Nodes of
    /// another founding then serve none of their requests, even if the cluster id is the same.
    pub fn with_founding(self, source: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        Self { founding: Some(FoundingSource(Arc::new(source))), ..self }
    }

    /// The id of the founding that the connector is [bound](Self::with_founding) to, if any.
    /// Without such a source, it is the [named](Self::with_named_founding) one.
    pub fn founding(&self) -> Option<u64> {
        self.founding.as_ref().map_or(self.named_founding, |source| (source.0)())
    }

    /// Marks a caller that fails the [check](Self::checking) as [untrusted](Stream::distrust).
    pub async fn screen(&self, stream: &mut Stream) {
        if let Some(check) = &self.check {
            let remote = Remote::of(stream);
            stream.distrust = check.run(remote).await.err().map(|why| why.to_string().into());
        }
    }

    /// Creates a connector from environment variables, on top of `files`. An identity in the
    /// environment replaces the certificate in `files`.
    ///
    /// | variable | |
    /// |---|---|
    /// | `SYNOD_CA` | the authority's certificate |
    /// | `SYNOD_CERT`, `SYNOD_KEY` | a client certificate and its key (default: the `.key` beside it) |
    /// | `SYNOD_USER`, `SYNOD_PASSWORD` | a user with a password |
    /// | `SYNOD_TOKEN` | a token |
    /// Fails if a file cannot be used, or the variables contradict each other.
    pub fn from_environment(files: Option<Files>) -> io::Result<Self> {
        let path = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let text = |name| env::var(name).ok().filter(|value| !value.is_empty());
        let wrong = |why: &str| Err(io::Error::new(ErrorKind::InvalidInput, why));
        let credential = match (text("SYNOD_TOKEN"), text("SYNOD_USER"), text("SYNOD_PASSWORD")) {
            (None, None, None) => None,
            (Some(token), None, None) => Some(Credential::Token(token.trim().into())),
            (None, Some(user), Some(password)) => {
                Some(Credential::password(user, Credential::trimmed(&password)))
            }
            _ => return wrong("set either SYNOD_TOKEN, or both SYNOD_USER and SYNOD_PASSWORD"),
        };
        let own = path("SYNOD_CERT").map(|certificate| {
            let key = path("SYNOD_KEY").unwrap_or_else(|| certificate.with_extension("key"));
            (certificate, key)
        });
        let is_named = own.is_some() || credential.is_some();
        let Some(mut files) = files.or_else(|| path("SYNOD_CA").map(Files::trusting)) else {
            return match is_named {
                true => wrong(
                    "passwords, tokens and certificates need TLS: set SYNOD_CA, or use a cluster.toml with [tls]",
                ),
                false => Ok(Self::default()),
            };
        };
        files.ca = path("SYNOD_CA").unwrap_or(files.ca);
        if is_named {
            files.own = own;
        }
        Ok(Self { credential, ..Self::new(Tls::client(files)?) })
    }

    /// The connector for a new client: that of the [scope](Self::scope), else the
    /// [installed](Self::install) one, else that of the [environment](Self::from_environment).
    pub fn current() -> Self {
        SCOPED.try_with(Self::clone).unwrap_or_else(|_| {
            let faulty =
                |error: io::Error| Self { fault: Some(error.to_string()), ..Self::default() };
            let mut installed = lock(&INSTALLED);
            installed
                .get_or_insert_with(|| Self::from_environment(None).unwrap_or_else(faulty))
                .clone()
        })
    }

    /// Makes this the default connector of the process.
    pub fn install(self) {
        *lock(&INSTALLED) = Some(self);
    }

    /// Uses this connector for all clients that `work` creates, for their whole lifetime. Meant for
    /// programs with several users or clusters.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        SCOPED.scope(self, work)
    }

    /// Like [`scope`](Self::scope), for clients that a function creates on this thread.
    pub fn sync_scope<T>(self, work: impl FnOnce() -> T) -> T {
        SCOPED.sync_scope(self, work)
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The [variables](Self::from_environment) with which a child process trusts and shows the same certificates.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        let Some(Files { ca, own, .. }) = self.tls.as_ref().map(|tls| tls.files().clone()) else {
            return Vec::new();
        };
        let own =
            own.into_iter().flat_map(|(cert, key)| [("SYNOD_CERT", cert), ("SYNOD_KEY", key)]);
        own.chain([("SYNOD_CA", ca)]).collect()
    }

    /// The password or token, if there is one and TLS is required.
    pub fn credential(&self) -> Option<&Credential> {
        let is_safe = self.tls.as_ref().is_some_and(|tls| tls.mode() == Mode::Require);
        self.credential.as_ref().filter(|_| is_safe)
    }

    /// The certificate that the server at `address` showed last.
    pub fn met(&self, address: &str) -> Option<Certificate> {
        lock(&self.met).get(without_scheme(address)).cloned()
    }

    /// Returns the `host:port` of an address that may be a URL.
    /// Fails with [`ErrorKind::PermissionDenied`] for an `https://` URL if this connector has no TLS.
    pub fn host_and_port<'a>(&self, address: &'a str) -> io::Result<&'a str> {
        if self.tls.is_none() && address.trim_start().starts_with("https://") {
            let why = "https:// needs the certificate of the cluster's authority: set SYNOD_CA, or \
                       use a cluster.toml with [tls]";
            return Err(io::Error::new(ErrorKind::PermissionDenied, why));
        }
        Ok(without_scheme(address))
    }

    /// Connects to `host:port` or `http[s]://host:port/`, whose certificate must be for that host.
    /// Small writes are sent at once.
    /// Errors: a network error, or [`ErrorKind::PermissionDenied`] if either side does not accept the
    /// other, which may only be reported by the first read.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.open_boxed(address, false).await
    }

    /// Like [`connect`](Self::connect), and announces HTTP/2 in the TLS handshake, as gRPC requires.
    /// Errors: as [`connect`](Self::connect).
    pub async fn connect_http2(&self, address: &str) -> io::Result<Stream> {
        self.open_boxed(address, true).await
    }

    /// Boxes the future, so that it is compiled here and not in each crate that connects.
    #[inline(never)]
    fn open_boxed<'a>(
        &'a self,
        address: &'a str,
        offers_http2: bool,
    ) -> Pin<Box<dyn Future<Output = io::Result<Stream>> + Send + 'a>> {
        Box::pin(self.open(address, offers_http2))
    }

    async fn open(&self, address: &str, offers_http2: bool) -> io::Result<Stream> {
        if let Some(fault) = &self.fault {
            return Err(io::Error::new(ErrorKind::PermissionDenied, fault.clone()));
        }
        let address = self.host_and_port(address)?;
        let socket = dial(address, self.bound_by()).await?;
        let Some(tls) = &self.tls else { return Ok(socket.into()) };
        let stream = match tls.connect(host(address), socket, offers_http2).await {
            Err(_) if tls.mode() == Mode::Accept => dial(address, self.bound_by()).await?.into(),
            session => Stream::secure(session?),
        };
        if let Some(check) = self.check.as_ref().filter(|_| stream.is_secure()) {
            let remote = Remote::of(&stream).map(|remote| Remote { is_dialled: true, ..remote });
            check.run(remote).await.map_err(denied)?;
        }
        let mut met = lock(&self.met);
        if let Some(certificate) = stream.certificate().filter(|_| met.len() < MAX_REMEMBERED) {
            met.insert(address.into(), certificate.clone());
        }
        Ok(stream)
    }

    /// The rule that chooses the source address. With TLS, a certificate identifies the node instead.
    fn bound_by(&self) -> Option<PlainAccess> {
        let requires_tls = self.tls.as_ref().is_some_and(|tls| tls.mode() == Mode::Require);
        (!requires_tls).then(|| self.plain_access())
    }

    /// Like `connect`, but blocking. `timeout` is the timeout of each step and of later reads.
    /// Errors: as [`connect`](Self::connect).
    pub fn connect_blocking(&self, address: SocketAddr, timeout: Duration) -> io::Result<Blocking> {
        let dial = || {
            let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
            if let Some(source) = self.bound_by().and_then(|access| access.source_for(address)) {
                socket.bind(&SocketAddr::new(source, 0).into())?;
            }
            socket.connect_timeout(&address.into(), timeout)?;
            let socket = std::net::TcpStream::from(socket);
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(timeout)).map(|()| socket)
        };
        let socket = dial()?;
        let Some(tls) = &self.tls else { return Ok(Blocking { socket, secure: None }) };
        let (secure, chain) = match tls.connect_blocking(socket.try_clone()?) {
            Err(_) if tls.mode() == Mode::Accept => {
                return Ok(Blocking { socket: dial()?, secure: None });
            }
            secure => secure?,
        };
        if let Some(Check(check)) = &self.check {
            let remote = Remote::new(socket.local_addr()?, address, chain);
            check(&Remote { is_dialled: true, ..remote }).map_err(denied)?;
        }
        Ok(Blocking { socket, secure: Some(secure) })
    }
}

fn denied(why: ErrorMessage) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why)
}

/// Finds the TLS refusal that caused `error`, if any. In that case no request was served.
pub fn refusal_behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    let mut causes = successors(Some(error), |&error| error.source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
    cause.filter(|cause| cause.kind() == ErrorKind::PermissionDenied)
}

/// Returns the first successful connection to any address of a name.
async fn dial(address: &str, access: Option<PlainAccess>) -> io::Result<TcpStream> {
    let mut addresses = lookup_host(resolvable(address).into_owned()).await?;
    let mut attempts = JoinSet::new();
    let mut last = io::Error::new(ErrorKind::NotFound, "the name resolves to no address");
    loop {
        match addresses.next() {
            Some(address) => {
                let source = access.as_ref().and_then(|access| access.source_for(address));
                attempts.spawn(connect_from(source, address));
            }
            None if attempts.is_empty() => return Err(last),
            None => {}
        }
        tokio::select! {
            Some(Ok(connected)) = attempts.join_next() => match connected {
                Ok(socket) => return socket.set_nodelay(true).map(|()| socket),
                Err(error) => last = error,
            },
            () = sleep(NEXT_AFTER) => {}
        }
    }
}

async fn connect_from(source: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(address).await };
    let socket = if source.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(source, 0))?;
    socket.connect(address).await
}
