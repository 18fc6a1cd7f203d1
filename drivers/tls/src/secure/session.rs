//! A TLS connection: the handshake, and I/O with as few system calls as a plain connection needs.

use std::io::{self, Cursor, ErrorKind, IoSlice, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::pki_types::{ServerName, UnixTime};
use rustls::{ClientConnection, CommonState, StreamOwned};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::config::HTTP2;
use super::read_ahead::{READ_BYTES, ReadAhead};
use super::{Tls, Usage, der, explain, issuing};
use crate::stream::Duplex;
use crate::{Certificate, NODE, Provenance, Refused, send_and_close};

/// The certificates that the other side has shown, in DER.
type Chain = Vec<Vec<u8>>;

#[derive(Debug)]
pub(crate) struct Session {
    stream: TlsStream<ReadAhead>,
    certificate: Option<Certificate>,
    tls: Tls,
    /// The generation of the files by which the other side's certificate was judged.
    checked: u64,
    /// Whether the other side has sent data, which shows that it accepted this side.
    is_accepted: bool,
}

impl Tls {
    pub(crate) async fn accept(&self, socket: TcpStream) -> Result<Session, Refused> {
        let checked = self.generation();
        let configs = self.configs();
        let Some((config, _)) = configs.server.clone() else { return Err(Refused::Gone) };
        let socket = ReadAhead::new(socket);
        match TlsAcceptor::from(config).accept(socket).into_fallible().await {
            Ok(mut stream) => {
                let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                if let Err(why) = configs.check_caller(chain, &self.0.policy) {
                    send_and_close(&mut stream, &[]).await;
                    return Err(Refused::Handshake(why.into()));
                }
                Ok(self.session(stream.into(), checked))
            }
            Err((error, mut socket)) => {
                send_and_close(&mut socket, &[]).await;
                let error = explain::refusal(error);
                // Clients that ask several servers at a time hang up on the slower ones.
                Err(match error.kind() {
                    ErrorKind::PermissionDenied => Refused::Handshake(error.to_string()),
                    _ => Refused::Gone,
                })
            }
        }
    }

    pub(crate) async fn connect(
        &self,
        host: &str,
        socket: TcpStream,
        offers_http2: bool,
    ) -> io::Result<Session> {
        let (checked, mut config) = (self.generation(), self.configs().client.clone());
        if offers_http2 {
            Arc::make_mut(&mut config).alpn_protocols = vec![HTTP2.into()];
        }
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let socket = ReadAhead::new(socket);
        let stream =
            TlsConnector::from(config).connect(host, socket).await.map_err(explain::refusal)?;
        Ok(self.session(stream.into(), checked))
    }

    pub(crate) fn connect_blocking(
        &self,
        socket: std::net::TcpStream,
    ) -> io::Result<(Box<dyn Duplex>, Chain)> {
        let host = socket.peer_addr()?.ip().into();
        let connection = ClientConnection::new(self.configs().client.clone(), host);
        let mut stream = StreamOwned::new(
            connection.map_err(io::Error::other)?,
            Buffered::new(Vec::new(), socket),
        );
        stream.conn.complete_io(&mut stream.sock).map_err(explain::refusal)?;
        let chain = chain_of(&stream.conn);
        Ok((Box::new(stream), chain))
    }

    fn session(&self, stream: TlsStream<ReadAhead>, checked: u64) -> Session {
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let mut certificate = shown.and_then(|shown| der::certificate(shown));
        match (self.0.usage, &mut certificate) {
            (Usage::Peer, Some(certificate)) => certificate.name = NODE.into(),
            // The authority of the clients cannot make a node.
            (Usage::Server { .. }, Some(certificate)) if certificate.name == NODE => {
                certificate.name = format!("{NODE} (client)");
            }
            _ => {}
        }
        Session { stream, certificate, tls: self.clone(), checked, is_accepted: false }
    }
}

fn chain_of(connection: &CommonState) -> Vec<Vec<u8>> {
    let chain = connection.peer_certificates().unwrap_or_default();
    chain.iter().map(|certificate| certificate.to_vec()).collect()
}

impl Session {
    pub(crate) fn socket(&self) -> &TcpStream {
        &self.stream.get_ref().0.socket
    }

    pub(crate) fn socket_mut(&mut self) -> &mut TcpStream {
        &mut self.stream.get_mut().0.socket
    }

    pub(crate) fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref()
    }

    pub(crate) fn provenance(&self) -> Option<Provenance> {
        let chain = self.stream.get_ref().1.peer_certificates()?;
        let own = chain.first()?;
        let ends = chain.iter().filter_map(|link| Some(der::certificate(link)?.expires));
        Some(Provenance {
            id: der::id(own)?,
            issued_at: issuing::issued_at(own),
            chain_expires: ends.min()?,
            is_recorded: self.tls.0.screen.has_roster(),
        })
    }

    pub(crate) fn shown_chain(&self) -> Vec<Vec<u8>> {
        chain_of(self.stream.get_ref().1)
    }

    pub(crate) fn subject(&self) -> Option<String> {
        der::subject(self.stream.get_ref().1.peer_certificates()?.first()?)
    }

    pub(crate) fn into_blocking(self) -> io::Result<(std::net::TcpStream, Box<dyn Duplex>)> {
        let unwrap = |reader: ReadAhead| {
            let (read, socket) = (reader.unread().to_vec(), reader.socket.into_std()?);
            io::Result::Ok((socket.try_clone()?, Buffered::new(read, socket)))
        };
        Ok(match self.stream {
            TlsStream::Client(stream) => {
                let (reader, connection) = stream.into_inner();
                let (socket, buffered) = unwrap(reader)?;
                (socket, Box::new(StreamOwned::new(connection, buffered)))
            }
            TlsStream::Server(stream) => {
                let (reader, connection) = stream.into_inner();
                let (socket, buffered) = unwrap(reader)?;
                (socket, Box::new(StreamOwned::new(connection, buffered)))
            }
        })
    }

    /// At a node: fails once the other side's certificate is revoked, has expired, or has lost its authority.
    fn check(&mut self) -> io::Result<()> {
        let generation = self.tls.generation();
        if generation == self.checked {
            return Ok(());
        }
        let configs = self.tls.configs();
        if let Some((_, clients)) = &configs.server
            && let Some(chain @ [own, above @ ..]) = self.stream.get_ref().1.peer_certificates()
        {
            let screen = &self.tls.0.screen;
            let verified = match self.stream {
                // A recorded key outlasts its certificates, so a renewal ends no connection.
                _ if screen.has_roster() => screen.check(own, above),
                // A peer may listen with a certificate that is not valid for a client.
                TlsStream::Client(_) => configs.check_server(chain),
                TlsStream::Server(_) => {
                    clients.verify_client_cert(own, above, UnixTime::now()).map(drop)
                }
            };
            verified.map_err(|error| {
                io::Error::new(ErrorKind::ConnectionAborted, explain::words(&error))
            })?;
        }
        self.checked = generation;
        Ok(())
    }
}

impl AsyncRead for Session {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        if self.stream.get_ref().1.wants_write() {
            // If that fails, so does the read, after what has come before.
            let _: Poll<_> = Pin::new(&mut self.stream).poll_flush(context);
        }
        // Read all available records, so that the caller gets a batch.
        let before = buffer.filled().len();
        while buffer.remaining() > 0 {
            let filled = buffer.filled().len();
            match Pin::new(&mut self.stream).poll_read(context, buffer) {
                Poll::Ready(Ok(())) if buffer.filled().len() > filled => self.is_accepted = true,
                Poll::Ready(Ok(())) => break,
                _ if filled > before => break,
                Poll::Pending => return Poll::Pending,
                // Every protocol above knows the length of its messages, and sees for itself when one is cut short.
                Poll::Ready(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => break,
                Poll::Ready(Err(error)) if self.is_accepted => return Poll::Ready(Err(error)),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(explain::verdict(error))),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Session {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A blocking socket that is read in large pieces, after what was read from it before.
struct Buffered(io::Chain<Cursor<Vec<u8>>, io::BufReader<std::net::TcpStream>>);

impl Buffered {
    fn new(read: Vec<u8>, socket: std::net::TcpStream) -> Self {
        Self(Read::chain(Cursor::new(read), io::BufReader::with_capacity(READ_BYTES, socket)))
    }
}

impl Read for Buffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Buffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().1.get_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
