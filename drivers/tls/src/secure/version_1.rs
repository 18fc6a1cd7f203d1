//! Certificates of X.509 version 1, which rustls refuses. `openssl x509 -req` has long made
//! them unless it was given an extension, and servers in Java accept them.
//!
//! Such a certificate has no extensions, so only its dates and its signature can be checked. It must be
//! signed by a trusted authority itself: chains are not followed. The same verifier applies the other
//! exceptions that a policy can make.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::der::{self, Version1};

/// Verifies certificates of version 1, and passes all others on.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) others: Arc<dyn ClientCertVerifier>,
    /// Verifies a caller again that `others` has refused.
    pub(super) servers: Option<Arc<WebPkiServerVerifier>>,
    pub(super) roots: Arc<RootCertStore>,
    /// Certificates that are valid until they expire.
    pub(super) pinned: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// Whether one of these algorithms suits the key, and accepts the signature.
fn is_signed<'a>(
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    key_info: &[u8],
    message: &[u8],
    signature: &[u8],
) -> bool {
    der::public_key(key_info).is_some_and(|(kind, key)| {
        algorithms.any(|algorithm| {
            *algorithm.public_key_alg_id() == *kind
                && algorithm.verify_signature(key, message, signature).is_ok()
        })
    })
}

impl Verifier {
    /// The verdict on a certificate that is pinned or of version 1. `None` for any other.
    pub(super) fn decide(&self, own: &CertificateDer<'_>) -> Option<Result<(), Error>> {
        if self.pinned.iter().any(|pinned| **pinned == **own) {
            let is_valid = der::certificate(own)?.expires > SystemTime::now();
            return Some(if is_valid { Ok(()) } else { Err(CertificateError::Expired.into()) });
        }
        let Version1 { signed, algorithm, signature, issuer, validity, .. } = der::version_1(own)?;

        // An authority's constraints on names cannot be checked without extensions.
        let roots = self.roots.roots.iter();
        let is_trusted = roots
            .filter(|root| *root.subject == *issuer && root.name_constraints.is_none())
            .any(|root| {
                let named = self
                    .algorithms
                    .all
                    .iter()
                    .filter(|known| *known.signature_alg_id() == *algorithm);
                is_signed(named, &root.subject_public_key_info, signed, signature)
            });
        Some(match SystemTime::now() {
            _ if !is_trusted => Err(CertificateError::UnknownIssuer.into()),
            now if now < validity.start => Err(CertificateError::NotValidYet.into()),
            now if now > validity.end => Err(CertificateError::Expired.into()),
            _ => Ok(()),
        })
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.others.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.others.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.others.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(verdict) = self.decide(own) {
            return verdict.map(|()| ClientCertVerified::assertion());
        }
        self.others.verify_client_cert(own, above, now).or_else(|error| {
            let Some(servers) = &self.servers else { return Err(error) };
            // rustls checks the host name last, so the chain is valid if only that is wrong.
            let any = ServerName::try_from(crate::NODE).expect("it is a name");
            match servers.verify_server_cert(own, above, &any, &[], now) {
                Ok(_)
                | Err(Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                )) => Ok(ClientCertVerified::assertion()),
                Err(_) => Err(error),
            }
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = der::version_1(certificate) else {
            return self.others.verify_tls12_signature(message, certificate, signature);
        };
        let schemes =
            self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        match is_signed(
            schemes.flat_map(|(_, algorithms)| *algorithms),
            own.key_info,
            message,
            signature.signature(),
        ) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match der::version_1(certificate) {
            Some(own) => verify_tls13_signature_with_raw_key(
                message,
                &own.encoded_key_info.into(),
                signature,
                &self.algorithms,
            ),
            None => self.others.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.others.supported_verify_schemes()
    }
}
