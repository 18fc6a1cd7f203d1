//! A connection that is plain or TLS, for tasks and for threads.

use std::io::{self, IoSlice, Read, Write};
#[cfg(unix)]
use std::os::fd::AsFd;
#[cfg(windows)]
use std::os::windows::io::AsSocket;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::secure::Session;
use crate::{Certificate, Provenance, Source};

/// Size of a read that [`Stream::peek`] makes.
const PEEK_BYTES: usize = 64;

/// A connection. Over TLS a write may leave up to 64 KiB behind in the stream: they are sent by a flush, or while
/// a read is pending.
#[derive(Debug)]
pub struct Stream {
    kind: Kind,
    /// Bytes that [`peek`](Self::peek) has received, and that no read has returned yet.
    peeked: Vec<u8>,
    pub(crate) distrust: Option<Box<str>>,
    source: OnceLock<Source>,
}

#[derive(Debug)]
enum Kind {
    Plain(TcpStream),
    Secure(Box<Session>),
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self::new(Kind::Plain(socket))
    }
}

impl Stream {
    fn new(kind: Kind) -> Self {
        Self { kind, peeked: Vec::new(), distrust: None, source: OnceLock::new() }
    }

    pub(crate) fn secure(session: Session) -> Self {
        Self::new(Kind::Secure(Box::new(session)))
    }

    /// Waits for `count` bytes, and returns at least that many without consuming them. Returns
    /// fewer at the end of the stream. Cancel safe.
    pub async fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        let mut chunk = [0; PEEK_BYTES];
        while self.peeked.len() < count {
            let received = match &mut self.kind {
                Kind::Plain(socket) => socket.read(&mut chunk).await?,
                Kind::Secure(session) => session.read(&mut chunk).await?,
            };
            if received == 0 {
                break;
            }
            self.peeked.extend_from_slice(&chunk[..received]);
        }
        Ok(&self.peeked)
    }

    /// Registers the socket with the current runtime, so that the runtime that accepted it is no
    /// longer woken by its traffic.
    /// Fails if the process has no free file descriptor. The stream stays usable.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let socket = match &mut self.kind {
            Kind::Plain(socket) => socket,
            Kind::Secure(session) => session.socket_mut(),
        };
        #[cfg(unix)]
        let handle = socket.as_fd();
        #[cfg(windows)]
        let handle = socket.as_socket();
        *socket = TcpStream::from_std(handle.try_clone_to_owned()?.into())?;
        Ok(())
    }

    /// The underlying socket, for its options and addresses.
    pub fn socket(&self) -> &TcpStream {
        match &self.kind {
            Kind::Plain(socket) => socket,
            Kind::Secure(session) => session.socket(),
        }
    }

    /// The other side's user or machine. The first call asks the system.
    pub fn source(&self) -> Source {
        *self.source.get_or_init(|| Source::of(self.socket()))
    }

    pub fn is_secure(&self) -> bool {
        matches!(self.kind, Kind::Secure(_))
    }

    /// The certificate that the other side has proved to be its own.
    pub fn certificate(&self) -> Option<&Certificate> {
        match &self.kind {
            Kind::Plain(_) => None,
            Kind::Secure(session) => session.certificate(),
        }
    }

    /// Further facts about [that certificate](Self::certificate).
    pub fn provenance(&self) -> Option<Provenance> {
        match &self.kind {
            Kind::Plain(_) => None,
            Kind::Secure(session) => session.provenance(),
        }
    }

    /// The subject of the other side's certificate in the notation of RFC 2253, as in `CN=ann,O=Shop`.
    pub fn subject(&self) -> Option<String> {
        match &self.kind {
            Kind::Plain(_) => None,
            Kind::Secure(session) => session.subject(),
        }
    }

    /// The reason why the caller is untrusted, if [`Connector::screen`](crate::Connector::screen) has found one.
    pub fn distrust(&self) -> Option<&str> {
        self.distrust.as_deref()
    }

    pub(crate) fn shown_chain(&self) -> Vec<Vec<u8>> {
        match &self.kind {
            Kind::Plain(_) => Vec::new(),
            Kind::Secure(session) => session.shown_chain(),
        }
    }

    /// Writes as much as possible without waiting.
    /// Fails with [`io::ErrorKind::WouldBlock`] if nothing can be written, or an error of the connection.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Kind::Plain(socket) = &self.kind {
            return socket.try_write(bytes);
        }
        match Pin::new(self).poll_write(&mut Context::from_waker(Waker::noop()), bytes) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Converts the stream to blocking I/O.
    /// Errors: any error from the socket, or if [peeked](Self::peek) bytes have not been read.
    pub fn into_blocking(self) -> io::Result<Blocking> {
        if !self.peeked.is_empty() {
            return Err(io::Error::other("the peer has sent unexpected bytes"));
        }
        let (socket, secure) = match self.kind {
            Kind::Plain(socket) => (socket.into_std()?, None),
            Kind::Secure(session) => {
                session.into_blocking().map(|(socket, tls)| (socket, Some(tls)))?
            }
        };
        socket.set_nonblocking(false)?;
        Ok(Blocking { socket, secure })
    }
}

/// Calls the same method of whatever the stream is.
macro_rules! either {
    ($stream:ident.$method:ident($($argument:expr),+)) => {
        match &mut $stream.get_mut().kind {
            Kind::Plain(socket) => Pin::new(socket).$method($($argument),+),
            Kind::Secure(session) => Pin::new(&mut **session).$method($($argument),+),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.peeked.is_empty() {
            let count = self.peeked.len().min(buffer.remaining());
            buffer.put_slice(self.peeked.drain(..count).as_slice());
            return Poll::Ready(Ok(()));
        }
        either!(self.poll_read(context, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.poll_shutdown(context))
    }
}

/// A blocking stream for reading and writing.
pub(crate) trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

pub struct Blocking {
    pub(crate) socket: std::net::TcpStream,
    /// TLS, over a copy of the socket.
    pub(crate) secure: Option<Box<dyn Duplex>>,
}

impl Blocking {
    /// The underlying socket, for its timeouts.
    pub fn socket(&self) -> &std::net::TcpStream {
        &self.socket
    }

    pub fn is_secure(&self) -> bool {
        self.secure.is_some()
    }

    /// Hands all of `bytes` to the system.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(secure) = &mut self.secure else { return self.socket.write_all(bytes) };
        secure.write_all(bytes)?;
        secure.flush()
    }
}

impl Read for Blocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.secure {
            Some(secure) => secure.read(buffer),
            None => self.socket.read(buffer),
        }
    }
}
