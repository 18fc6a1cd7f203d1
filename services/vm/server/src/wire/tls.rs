//! Encrypts and authenticates the connections between a guest's processes.
//!
//! The protocol is TLS 1.3 with raw public keys (RFC 7250). Every member derives the same Ed25519
//! key from the ticket's key, by HKDF, and accepts only a peer that signs the handshake with it.
//! The ticket's key is never sent.
//!
//! The session does no I/O of its own, so that a link can write without waiting.

use std::io::{self, BufRead, ErrorKind, Write};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use ring::hkdf;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, DistinguishedName,
    ServerConfig, ServerConnection, SignatureScheme,
};
use synod_io::sync::lock;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The version of the messages inside a connection, which the handshake compares (ALPN).
const PROTOCOL: &[u8] = b"synod-vm/4";
/// The PKCS #8 encoding of an Ed25519 key, up to its 32 bytes of seed (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The size of a read from the socket, and of the data that is encrypted in one step.
const PIECE_BYTES: usize = 64 << 10;

/// The reason why a peer that accepted the connection is no member.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the process there has another key; check that the ticket is of this run")]
    OtherKey,
    #[error(
        "the process there does not speak this version's encrypted protocol; it may be an older \
         synod, and all machines of a guest need the same version"
    )]
    OtherVersion,
}

/// The end of a connection that a process is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Dialing,
    Accepting,
}

/// The state of one connection, shared by its two directions.
#[derive(Clone)]
pub(super) struct Session(Arc<Mutex<rustls::Connection>>);

impl Session {
    /// Encrypts `plain`, and appends the records to `out`. They must be sent in this order.
    pub(super) fn seal(&self, plain: &[u8], out: &mut Vec<u8>) {
        let mut session = lock(&self.0);
        for piece in plain.chunks(PIECE_BYTES) {
            session.writer().write_all(piece).expect("the session's buffer has no limit");
            take_records(&mut session, out);
        }
    }

    /// A secret that only the two ends of this connection have (RFC 8446, section 7.5).
    pub(super) fn export(&self, label: &[u8]) -> [u8; 32] {
        let secret = lock(&self.0).export_keying_material([0; 32], label, None);
        secret.expect("the handshake is complete")
    }
}

fn take_records(session: &mut rustls::Connection, out: &mut Vec<u8>) {
    while session.wants_write() {
        session.write_tls(out).expect("writing to memory succeeds");
    }
}

/// The decrypted bytes of a connection.
pub(super) struct Decrypted {
    socket: BufReader<OwnedReadHalf>,
    session: Session,
}

impl AsyncRead for Decrypted {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, session } = self.get_mut();
        let mut session = lock(&session.0);
        loop {
            let mut reader = session.reader();
            match reader.fill_buf() {
                Ok(plain) => {
                    let size = plain.len().min(out.remaining());
                    out.put_slice(&plain[..size]);
                    reader.consume(size);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }

            let mut records = ready!(Pin::new(&mut *socket).poll_fill_buf(cx))?;
            // An end without TLS's closing alert is harmless, because values carry their length.
            if records.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let size = session.read_tls(&mut records)?;
            socket.consume(size);
            session
                .process_new_packets()
                .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
    }
}

/// Proves to each other that both ends have `key`. An error may wrap a [`Rejection`].
pub(super) async fn handshake(
    reader: OwnedReadHalf,
    writer: &mut OwnedWriteHalf,
    key: u128,
    side: Side,
) -> io::Result<(Decrypted, Session)> {
    let mut session = new_session(key, side).map_err(io::Error::other)?;
    session.set_buffer_limit(None);
    let mut socket = BufReader::with_capacity(PIECE_BYTES, reader);
    let mut failure = None;
    loop {
        // After a failure, these records are the alert for the peer.
        let mut records = Vec::new();
        take_records(&mut session, &mut records);
        let written = writer.write_all(&records).await;
        match failure {
            Some(rustls::Error::InvalidCertificate(_)) => return Err(reject(Rejection::OtherKey)),
            Some(_) => return Err(reject(Rejection::OtherVersion)),
            None => written?,
        }
        if !session.is_handshaking() {
            break;
        }

        // An earlier release takes the first record for an oversized frame, and closes the connection.
        let mut records = match socket.fill_buf().await {
            Ok([]) => return Err(reject(Rejection::OtherVersion)),
            records => records?,
        };
        let size = session.read_tls(&mut records)?;
        socket.consume(size);
        failure = session.process_new_packets().err();
    }
    let session = Session(Arc::new(Mutex::new(session)));
    Ok((Decrypted { socket, session: session.clone() }, session))
}

fn reject(why: Rejection) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn new_session(key: u128, side: Side) -> Result<rustls::Connection, rustls::Error> {
    let provider = provider();
    let identity = identity(key)?;
    let verifier =
        Arc::new(SameKey { public: identity.cert[0].clone(), provider: provider.clone() });

    // Sessions are never resumed, so every connection has a fresh key exchange.
    if side == Side::Dialing {
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(identity)));
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.resumption = Resumption::disabled();
        // The name is neither sent nor checked.
        let name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
        return Ok(ClientConnection::new(Arc::new(config), name)?.into());
    }
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(identity)));
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(ServerConnection::new(Arc::new(config))?.into())
}

/// The key pair of all members of the guest with this key.
fn identity(key: u128) -> Result<Arc<CertifiedKey>, rustls::Error> {
    let mut seed = [0; 32];
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"synod-vm").extract(&key.to_le_bytes());
    let expanded = secret.expand(&[b"member identity"], hkdf::HKDF_SHA256);
    expanded.and_then(|bytes| bytes.fill(&mut seed)).expect("SHA-256 has 32 bytes");

    let private =
        rustls::crypto::ring::sign::any_eddsa_type(&[PKCS8_PREFIX, &seed].concat().into())?;
    let public = private.public_key().expect("ring reports the public key").to_vec();
    Ok(Arc::new(CertifiedKey::new(vec![public.into()], private)))
}

/// Accepts the peers that have this member's own public key.
#[derive(Debug)]
struct SameKey {
    public: CertificateDer<'static>,
    provider: Arc<CryptoProvider>,
}

type Checked<T> = Result<T, rustls::Error>;

impl SameKey {
    fn check_key(&self, presented: &CertificateDer<'_>) -> Checked<()> {
        if *presented == self.public { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }

    fn check_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
    ) -> Checked<HandshakeSignatureValid> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &self.public[..].into(), signature, algorithms)
    }
}

/// The methods that the verifiers of both sides have in common.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Checked<HandshakeSignatureValid> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            _: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Checked<HandshakeSignatureValid> {
            self.check_signature(message, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for SameKey {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Checked<ServerCertVerified> {
        self.check_key(presented).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for SameKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Checked<ClientCertVerified> {
        self.check_key(presented).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A dialing member refuses another key first, so this client is built by hand.
    #[test]
    fn the_accepting_side_refuses_a_client_that_cannot_sign_with_the_key() {
        let (right, wrong) = (identity(7).unwrap(), identity(8).unwrap());
        let borrowed_public_key =
            Arc::new(CertifiedKey::new(right.cert.clone(), wrong.key.clone()));
        for (presented, is_accepted) in
            [(right.clone(), true), (wrong, false), (borrowed_public_key, false)]
        {
            let provider = provider();
            let verifier = SameKey { public: right.cert[0].clone(), provider: provider.clone() };
            let config = ClientConfig::builder_with_provider(provider)
                .with_protocol_versions(&[&TLS13])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
                .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                    presented,
                )));
            let name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
            let mut client = ClientConnection::new(Arc::new(config), name).unwrap().into();
            let mut server = new_session(7, Side::Accepting).unwrap();

            pass(&mut client, &mut server).unwrap();
            pass(&mut server, &mut client).unwrap();
            assert_eq!(pass(&mut client, &mut server).is_ok(), is_accepted);
            assert_eq!(server.is_handshaking(), !is_accepted);
        }
    }

    fn pass(from: &mut rustls::Connection, to: &mut rustls::Connection) -> Checked<()> {
        let mut records = Vec::new();
        take_records(from, &mut records);
        to.read_tls(&mut &records[..]).unwrap();
        to.process_new_packets().map(drop)
    }
}
