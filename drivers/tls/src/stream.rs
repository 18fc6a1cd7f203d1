//! A connection that is plain or TLS, for tasks and for threads.

use std::io::{self, IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::Certificate;
use crate::secure::Session;

/// A connection. Over TLS a write may leave up to 64 KiB behind in the stream: they are sent by a flush, or while
/// a read is pending.
#[derive(Debug)]
pub struct Stream(Kind);

#[derive(Debug)]
enum Kind {
    Plain(TcpStream),
    Secure(Box<Session>),
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self(Kind::Plain(socket))
    }
}

impl Stream {
    pub(crate) fn secure(session: Session) -> Self {
        Self(Kind::Secure(Box::new(session)))
    }

    /// The underlying socket, for its options and addresses.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match &self.0 {
            Kind::Plain(socket) => socket,
            Kind::Secure(session) => session.socket(),
        }
    }

    /// Whether the connection uses TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        matches!(self.0, Kind::Secure(_))
    }

    /// The certificate that the other side has proved to be its own.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        match &self.0 {
            Kind::Plain(_) => None,
            Kind::Secure(session) => session.certificate(),
        }
    }

    /// Writes as much as possible without waiting.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if nothing can be written, or an error of the connection.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Kind::Plain(socket) = &self.0 {
            return socket.try_write(bytes);
        }
        match Pin::new(self).poll_write(&mut Context::from_waker(Waker::noop()), bytes) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Converts the stream to blocking I/O.
    ///
    /// # Errors
    /// Any error from the socket.
    pub fn into_blocking(self) -> io::Result<Blocking> {
        let (socket, secure) = match self.0 {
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
        match &mut $stream.get_mut().0 {
            Kind::Plain(socket) => Pin::new(socket).$method($($argument),+),
            Kind::Secure(session) => Pin::new(&mut **session).$method($($argument),+),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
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

/// A blocking connection.
pub struct Blocking {
    pub(crate) socket: std::net::TcpStream,
    /// TLS, over a copy of the socket.
    pub(crate) secure: Option<Box<dyn Duplex>>,
}

impl Blocking {
    /// The underlying socket, for its timeouts.
    #[must_use]
    pub fn socket(&self) -> &std::net::TcpStream {
        &self.socket
    }

    /// Hands all of `bytes` to the system.
    ///
    /// # Errors
    /// An I/O error of the connection.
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
