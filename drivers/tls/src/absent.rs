//! Stubs for builds without TLS: types that have no values.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use synod_error::ErrorMessage;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::stream::Duplex;
use crate::{Certificate, CertificateId, Files, Mode, Pem, Policy, Provenance, Refused};

type Chain = Vec<Vec<u8>>;

/// A stub that cannot be constructed without the feature `rustls`.
#[derive(Clone, Debug)]
pub struct Tls(Infallible);

#[derive(Debug)]
pub(crate) enum Session {}

impl Pem {
    pub fn of_group(_: &[[u8; 32]]) -> Result<Self, ErrorMessage> {
        Err("this program was built without TLS".into())
    }
}

impl Tls {
    pub fn client(_: Files) -> io::Result<Self> {
        let why = "this program was built without TLS; `cargo build --release -p synod` has it";
        Err(io::Error::new(io::ErrorKind::Unsupported, why))
    }

    pub fn node(files: Files, _: Mode) -> io::Result<Self> {
        Self::client(files)
    }

    pub fn node_with(files: Files, _: Mode, _: Policy) -> io::Result<Self> {
        Self::client(files)
    }

    pub fn server(files: Files, _: Mode, _: bool) -> io::Result<Self> {
        Self::client(files)
    }

    pub fn peer(files: Files) -> io::Result<Self> {
        Self::client(files)
    }

    pub fn server_with(files: Files, _: Policy) -> io::Result<Self> {
        Self::client(files)
    }

    pub fn peer_with(files: Files, _: Policy) -> io::Result<Self> {
        Self::client(files)
    }

    pub fn group(_: impl Fn() -> Vec<[u8; 32]> + Send + Sync + 'static) -> io::Result<Self> {
        Self::client(Files::trusting(""))
    }

    pub fn server_from(
        names: Files,
        _: Policy,
        _: impl Fn() -> Result<Pem, ErrorMessage> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::client(names)
    }

    pub fn peer_from(
        names: Files,
        _: Mode,
        _: Policy,
        _: impl Fn() -> Result<Pem, ErrorMessage> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::client(names)
    }

    pub fn is_node(&self) -> bool {
        match self.0 {}
    }

    pub fn mode(&self) -> Mode {
        match self.0 {}
    }

    pub fn refresh(&self) -> Option<io::Result<()>> {
        match self.0 {}
    }

    pub fn first_to_expire(&self) -> Certificate {
        match self.0 {}
    }

    pub fn rejection(&self) -> Option<io::Error> {
        match self.0 {}
    }

    pub fn authority_expires_first(&self) -> bool {
        match self.0 {}
    }

    pub fn revoke(&self, _: impl IntoIterator<Item = CertificateId>) {
        match self.0 {}
    }

    pub fn revocations(&self) -> Vec<CertificateId> {
        match self.0 {}
    }

    pub fn revocation_count(&self) -> usize {
        match self.0 {}
    }

    pub fn is_for(&self, _: &str) -> bool {
        match self.0 {}
    }

    pub fn revoked(&self) -> usize {
        match self.0 {}
    }

    pub(crate) fn files(&self) -> &Files {
        match self.0 {}
    }

    pub(crate) async fn accept(&self, _: TcpStream) -> Result<Session, Refused> {
        match self.0 {}
    }

    pub(crate) async fn connect(&self, _: &str, _: TcpStream, _: bool) -> io::Result<Session> {
        match self.0 {}
    }

    pub(crate) fn connect_blocking(
        &self,
        _: std::net::TcpStream,
    ) -> io::Result<(Box<dyn Duplex>, Chain)> {
        match self.0 {}
    }
}

impl Session {
    pub(crate) fn socket(&self) -> &TcpStream {
        match *self {}
    }

    pub(crate) fn socket_mut(&mut self) -> &mut TcpStream {
        match *self {}
    }

    pub(crate) fn certificate(&self) -> Option<&Certificate> {
        match *self {}
    }

    pub(crate) fn provenance(&self) -> Option<Provenance> {
        match *self {}
    }

    pub(crate) fn shown_chain(&self) -> Vec<Vec<u8>> {
        match *self {}
    }

    pub(crate) fn subject(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn into_blocking(self) -> io::Result<(std::net::TcpStream, Box<dyn Duplex>)> {
        match self {}
    }
}

impl AsyncRead for Session {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match *self {}
    }
}

impl AsyncWrite for Session {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        match *self {}
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }
}
