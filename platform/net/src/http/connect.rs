//! Adapts the streams of `synod-tls` to hyper, and back after an upgrade.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::upgrade::Upgraded;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use synod_tls::{Connector, Stream};

use crate::Framed;

/// Opens the connections of a client's pool.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) connector: Connector,
    pub(super) timeout: Duration,
}

impl tower_service::Service<Uri> for Dialer {
    type Response = ClientStream;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<ClientStream>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { connector, timeout } = self.clone();
        Box::pin(async move {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            match tokio::time::timeout(timeout, connector.connect(address)).await {
                Ok(stream) => Ok(ClientStream(TokioIo::new(stream?))),
                Err(_) => Err(io::Error::new(ErrorKind::TimedOut, super::client::TIMED_OUT)),
            }
        })
    }
}

/// A stream in the pool. The wrapper exists only to implement [`Connection`].
pub(super) struct ClientStream(TokioIo<Stream>);

impl Connection for ClientStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Takes an upgraded connection back from hyper, with the bytes that hyper has read ahead. Works
/// on both sides: for a [`Client`](super::Client), and for a node's server or [`serve`](super::serve).
/// Fails if the connection was made in another way.
pub fn upgraded(connection: Upgraded) -> io::Result<Framed<Stream>> {
    let (stream, buffer) = match connection.downcast::<ClientStream>() {
        Ok(parts) => (parts.io.0, parts.read_buf),
        Err(connection) => match connection.downcast::<TokioIo<Stream>>() {
            Ok(parts) => (parts.io, parts.read_buf),
            Err(_) => return Err(io::Error::other("the upgraded stream has an unknown type")),
        },
    };
    // The copy releases hyper's larger buffer.
    Ok(Framed::with_buffer(stream.into_inner(), buffer[..].into()))
}
