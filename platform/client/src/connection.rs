//! A connection to one server: handshake and buffered I/O.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::Poll;

use bytes::BytesMut;
use synod_api::wire::{Affiliation, Garbled, Goodbye, Limits, Welcome};
use synod_engine::{ClusterId, FoundingId};
use synod_net::hello::{Mismatch, Version};
use synod_tls::{Connector, Denial, Stream};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::options::Options;
use crate::wire::{FromServer, HELLO, release_0_1_6};

const READ_BYTES: usize = 64 << 10;
/// Bytes that wait to be sent before more calls are held back.
const MAX_UNSENT_BYTES: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// No connection, or it broke.
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Denied(Denial),
    #[error("no answer in time")]
    Timeout,
    #[error("{0}")]
    Goodbye(Goodbye),
    #[error("the server belongs to cluster {id:016x}", id = .0.0)]
    OtherCluster(ClusterId),
    /// Client and server have no version of the protocol in common.
    #[error("{0}")]
    Version(#[from] Mismatch),
    #[error("not a server of this protocol: {0}")]
    Garbled(#[from] Garbled),
    /// The server sent an unexpected message, such as a second welcome.
    #[error("not a server of this protocol: it sent its welcome out of order")]
    NoWelcome,
}

impl From<Goodbye> for OpenError {
    fn from(goodbye: Goodbye) -> Self {
        match goodbye {
            Goodbye::Denied { reason, is_lasting: true } => Self::Denied(Denial::Rejected(reason)),
            Goodbye::Denied { reason, is_lasting: false } => Self::Denied(Denial::ForNow(reason)),
            Goodbye::OtherCluster { cluster } => Self::OtherCluster(cluster),
            goodbye => Self::Goodbye(goodbye),
        }
    }
}

impl OpenError {
    /// The server's cluster, if it is not the one that was asked for.
    pub fn other_cluster(&self) -> Option<ClusterId> {
        match self {
            Self::OtherCluster(cluster) => Some(*cluster),
            _ => None,
        }
    }

    /// Whether access was denied because of a certificate, a password or a missing permission.
    pub fn is_denial(&self) -> bool {
        match self {
            Self::Denied(_) => true,
            // The TLS handshake reports a refused certificate in this way.
            Self::Io(error) => error.kind() == io::ErrorKind::PermissionDenied,
            _ => false,
        }
    }

    /// Whether the server rejected the credentials.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(self, Self::Denied(Denial::Rejected(_)))
    }

    /// Whether a retry would be denied too. A node that has not loaded its users yet denies
    /// credentials only for the time being.
    pub fn is_lasting_denial(&self) -> bool {
        self.is_denial() && !matches!(self, Self::Denied(Denial::ForNow(_)))
    }
}

/// The treatment of an empty server that has neither founded nor joined a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pending {
    /// For a lasting connection, during which the server could found another cluster.
    Refuse,
    /// For one request, such as for the status of a node that is to be admitted.
    Accept,
}

/// A connection that a server has welcomed.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Stream,
    input: BytesMut,
    output: Vec<u8>,
    /// Bytes of `output` already written to the socket.
    taken: usize,
    /// Total bytes written to the socket.
    sent: u64,
    pub(crate) welcome: Welcome,
    pub(crate) version: Version,
    pub(crate) address: String,
    /// Time of the last input from the server, or of the first request after an idle period.
    pub(crate) last_received: Instant,
    /// Whether the connection has ended without a goodbye.
    pub(crate) has_broken: bool,
}

impl Connection {
    /// Connects and waits for the welcome.
    pub(crate) async fn open(address: String, options: &Options) -> Result<Self, OpenError> {
        let handshake = Self::shake_hands(address, options.cluster);
        timeout(options.open_timeout(), handshake).await.unwrap_or(Err(OpenError::Timeout))
    }

    async fn shake_hands(address: String, cluster: Option<ClusterId>) -> Result<Self, OpenError> {
        let connector = Connector::current();
        let cluster = cluster.or(connector.cluster().map(ClusterId));
        let mut stream = connector.connect(&address).await?;
        let mut output = Vec::new();
        connector.credential().inspect(|credential| credential.write(&mut output));
        release_0_1_6::write_greeting(cluster, &mut output);
        stream.write_all(&output).await?;
        output.clear();
        let mut input = BytesMut::with_capacity(READ_BYTES);
        let mut reader = release_0_1_6::WelcomeReader::default();
        let mut version = Version::WITHOUT_HELLO;
        let welcome = loop {
            if input.starts_with(b"HTTP/") {
                let what = "this address speaks HTTP; clients have one of their own";
                return Err(io::Error::new(io::ErrorKind::InvalidData, what).into());
            }
            match reader.read(&mut input)? {
                Some(FromServer::Hello(hello)) => version = HELLO.agree(Some(hello))?,
                Some(FromServer::Welcome(welcome)) => break welcome,
                Some(FromServer::Goodbye(goodbye)) => return Err(goodbye.into()),
                Some(_) => return Err(OpenError::NoWelcome),
                None if stream.read_buf(&mut input).await? == 0 => {
                    return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
                }
                None => {}
            }
        };
        if cluster.is_some_and(|cluster| cluster != welcome.cluster) {
            return Err(OpenError::OtherCluster(welcome.cluster));
        }
        let last_received = Instant::now();
        Ok(Self {
            stream,
            input,
            output,
            taken: 0,
            sent: 0,
            welcome,
            version,
            address,
            last_received,
            has_broken: false,
        })
    }

    /// Refuses a server outside the founding that the current connector is bound to, if any.
    pub(crate) fn check_founding(self, pending: Pending) -> Result<Self, OpenError> {
        let Some(own) = Connector::current().founding().map(FoundingId) else { return Ok(self) };
        let why = match self.affiliation().id() {
            _ if self.affiliation().serves(own) => return Ok(self),
            None if pending == Pending::Accept => return Ok(self),
            None => "the server is empty, and belongs to no founding yet".into(),
            Some(other) => format!("the server belongs to founding {other}, not to {own}"),
        };
        Err(io::Error::other(why).into())
    }

    /// The server's founding at the time of the welcome.
    pub(crate) fn affiliation(&self) -> Affiliation {
        self.welcome.affiliation
    }

    pub(crate) fn limits(&self) -> Limits {
        self.welcome.limits
    }

    /// Whether more may be written before what waits has been sent.
    pub(crate) fn has_room(&self) -> bool {
        self.output.len() - self.taken < MAX_UNSENT_BYTES
    }

    /// Appends a request. Returns the stream offset of its end.
    pub(crate) fn write(&mut self, request: impl FnOnce(&mut Vec<u8>)) -> u64 {
        if self.taken >= MAX_UNSENT_BYTES {
            self.output.drain(..self.taken);
            self.taken = 0;
        }
        request(&mut self.output);
        self.sent + (self.output.len() - self.taken) as u64
    }

    /// Whether the kernel has taken everything up to `ends_at`. If not, the server cannot have got
    /// the request that ends there.
    pub(crate) fn has_sent(&self, ends_at: u64) -> bool {
        ends_at <= self.sent
    }

    /// Writes as much as the socket accepts without blocking.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while self.taken < self.output.len() {
            match self.stream.try_write(&self.output[self.taken..]) {
                Ok(count) => self.took(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Waits until bytes came in or went out. Safe to cancel.
    pub(crate) async fn progress(&mut self) -> io::Result<()> {
        if self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
        poll_fn(|context| {
            if let Poll::Ready(count) = pin!(self.stream.read_buf(&mut self.input)).poll(context) {
                if count? == 0 {
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
                self.last_received = Instant::now();
                return Poll::Ready(Ok(()));
            }
            let unsent = &self.output[self.taken..];
            if unsent.is_empty() {
                return Poll::Pending;
            }
            let written = Pin::new(&mut self.stream).poll_write(context, unsent);
            written.map_ok(|count| self.took(count))
        })
        .await
    }

    /// The next message that has come in whole.
    pub(crate) fn read(&mut self) -> Result<Option<FromServer>, Garbled> {
        let message = FromServer::read(&mut self.input);
        if self.version == Version::WITHOUT_HELLO {
            return Ok(message?.map(release_0_1_6::with_denial));
        }
        message
    }

    fn took(&mut self, count: usize) {
        self.taken += count;
        self.sent += count as u64;
        if self.taken == self.output.len() {
            self.output.clear();
            self.taken = 0;
        }
    }
}
