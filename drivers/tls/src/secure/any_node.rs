//! The verifier with which a node checks the nodes that it dials.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::config::is_allowed;
use super::{der, version_1};
use crate::{Certificate, Policy, worker_service};

/// Accepts any node's certificate regardless of host name, because nodes move and learn addresses
/// from each other. A worker has fewer rights, and is accepted only at its own host.
#[derive(Debug)]
pub(super) struct AnyNode {
    pub(super) verifier: Arc<WebPkiServerVerifier>,
    /// Decides first, if the policy accepts certificates that `verifier` refuses.
    pub(super) lenient: Option<Arc<version_1::Verifier>>,
    pub(super) accepts_any_name: bool,
    pub(super) has_workers: bool,
    pub(super) policy: Policy,
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // rustls checks the host name last, after the chain, the validity period and revocation.
        let usual = || self.verifier.verify_server_cert(own, above, host, ocsp, now).map(drop);
        let verdict = self.lenient.as_ref().and_then(|lenient| lenient.decide(own));
        let is_for_host = match verdict.unwrap_or_else(usual) {
            Ok(()) => true,
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => false,
            Err(error) => return Err(error),
        };
        let is_expected = |shown: Certificate| {
            shown.is_node()
                || self.has_workers && is_for_host && worker_service(&shown.name).is_some()
        };
        let is_node = self.accepts_any_name || der::certificate(own).is_some_and(is_expected);
        match is_node && is_allowed(Some(own), &self.policy) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match &self.lenient {
            Some(lenient) => lenient.verify_tls12_signature(message, certificate, signature),
            None => self.verifier.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match &self.lenient {
            Some(lenient) => lenient.verify_tls13_signature(message, certificate, signature),
            None => self.verifier.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
