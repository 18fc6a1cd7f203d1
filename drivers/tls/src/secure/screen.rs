//! The checks of a certificate beyond its chain: revocations, and the roster of recorded keys.
//!
//! Both change without a new configuration, so that no bad file can hold them up.
//!
//! A roster is a part of the file of authorities, so neither can be lost without the other. Its lines
//! are comments to other programs. With a roster, a certificate counts only if its key is recorded
//! under its name, so the authority's key alone admits nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use synod_io::clock;
use synod_io::sync::lock;

use super::der;
use crate::CertificateId;

/// The first line of a file of authorities that has a roster.
pub(super) const ROSTER: &str = "# synod: only certificates for these keys are valid";
/// The start of a roster's line. The key, its expiry and its name follow.
pub(super) const ENTRY: &str = "# key ";

/// The name and the expiry in seconds since 1970 of each key, by the key in hexadecimal.
type Roster = BTreeMap<String, (String, u64)>;

#[derive(Debug, Default)]
pub(super) struct Screen {
    revoked: Mutex<BTreeSet<CertificateId>>,
    roster: Mutex<Option<Roster>>,
}

impl Screen {
    /// Takes the roster from a file of authorities, if it has one.
    pub(super) fn read_roster(&self, authorities: &[u8]) {
        let text = String::from_utf8_lossy(authorities);
        let entry = |line: &str| {
            let mut words = line.strip_prefix(ENTRY)?.split_whitespace();
            let key = words.next()?.to_owned();
            let expires_s = words.next()?.parse().ok()?;
            Some((key, (words.next()?.to_owned(), expires_s)))
        };
        let roster = Self::is_roster(authorities).then(|| text.lines().filter_map(entry).collect());
        *lock(&self.roster) = roster;
    }

    pub(super) fn is_roster(authorities: &[u8]) -> bool {
        String::from_utf8_lossy(authorities).lines().any(|line| line.trim() == ROSTER)
    }

    pub(super) fn has_roster(&self) -> bool {
        lock(&self.roster).is_some()
    }

    /// Adds revocations. Returns whether one was new.
    pub(super) fn revoke(&self, ids: impl IntoIterator<Item = CertificateId>) -> bool {
        let mut revoked = lock(&self.revoked);
        let before = revoked.len();
        revoked.extend(ids);
        revoked.len() > before
    }

    pub(super) fn revoked<T>(&self, read: impl FnOnce(&BTreeSet<CertificateId>) -> T) -> T {
        read(&lock(&self.revoked))
    }

    pub(super) fn check(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let mut ids = [own].into_iter().chain(above).filter_map(|shown| der::id(shown));
        if self.revoked(|revoked| !revoked.is_empty() && ids.any(|id| revoked.contains(&id))) {
            return Err(CertificateError::Revoked.into());
        }
        if !self.has_roster() {
            return Ok(());
        }

        // rustls reads the key, because it must be the one that has signed the handshake.
        let key = hex::encode(ParsedCertificate::try_from(own)?.subject_public_key_info());
        let name = der::certificate(own).map(|own| own.name);
        match lock(&self.roster).as_ref().and_then(|roster| roster.get(&key)) {
            Some((recorded, _)) if name.as_ref() != Some(recorded) => {
                Err(CertificateError::Revoked.into())
            }
            Some((_, expires_s)) if *expires_s < clock::now_s() => {
                Err(CertificateError::Expired.into())
            }
            Some(_) => Ok(()),
            None => Err(CertificateError::Revoked.into()),
        }
    }
}

/// A verifier whose certificates must also pass the screen.
#[derive(Debug)]
pub(super) struct Screened<V: ?Sized> {
    pub(super) verifier: Arc<V>,
    pub(super) screen: Arc<Screen>,
    /// Serial numbers that are revoked whatever their issuer, while this configuration is in use.
    pub(super) serials: BTreeSet<Vec<u8>>,
}

impl<V: ?Sized> Screened<V> {
    fn check(&self, own: &CertificateDer<'_>, above: &[CertificateDer<'_>]) -> Result<(), Error> {
        let mut chain = [own].into_iter().chain(above).filter_map(|shown| der::serial(shown));
        if chain.any(|serial| self.serials.contains(serial)) {
            return Err(CertificateError::Revoked.into());
        }
        self.screen.check(own, above)
    }
}

/// Implements the methods for signatures by those of the field `verifier`.
macro_rules! delegate_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verifier.verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verifier.verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.verifier.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for Screened<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.verifier.verify_server_cert(own, above, host, ocsp, now)?;
        self.check(own, above).map(|()| verified)
    }

    delegate_signatures!();
}

impl ClientCertVerifier for Screened<dyn ClientCertVerifier> {
    fn client_auth_mandatory(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.verifier.verify_client_cert(own, above, now)?;
        self.check(own, above).map(|()| verified)
    }

    delegate_signatures!();
}

/// Accepts any certificate, for the one request that fetches the authorities.
#[derive(Debug)]
pub(super) struct Unverified {
    pub(super) verifier: Arc<dyn ServerCertVerifier>,
}

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    delegate_signatures!();
}
