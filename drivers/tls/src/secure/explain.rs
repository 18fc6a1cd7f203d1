//! Turns handshake failures into messages that name the likely cause.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error};

/// The keys that the cryptography library supports.
pub(super) const KEY_TYPES: &str =
    "use ECDSA P-256 or P-384 (not P-521), Ed25519, or RSA of 2048 to 4096 bits";

/// Rewords a TLS error and gives it the kind [`ErrorKind::PermissionDenied`].
pub(super) fn refusal(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(error) => io::Error::new(ErrorKind::PermissionDenied, words(error)),
        None => error,
    }
}

/// Like `refusal`, for the first read, where a TLS 1.3 client learns that its certificate was
/// rejected. Other failures may follow a served request, and stay unchanged.
pub(super) fn verdict(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::AlertReceived(_)) => refusal(error),
        _ => error,
    }
}

pub(super) fn words(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => format!("its certificate {}", certificate(error)),
        Error::AlertReceived(alert) => format!("the peer refuses {}", alerted(*alert)),
        Error::NoCertificatesPresented => "it has shown no certificate".into(),
        Error::InvalidMessage(_) => {
            "the peer does not use TLS: does its configuration have a [tls] section?".into()
        }
        Error::PeerIncompatible(why) => {
            format!(
                "the peer has no TLS version or cipher suite in common with this side ({why:?})"
            )
        }
        error => format!("TLS has failed: {error}"),
    }
}

fn certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: are both clocks right?".into()
        }
        CertificateError::Revoked => "is revoked".into(),
        CertificateError::UnknownIssuer => "is from another authority".into(),
        CertificateError::BadSignature => {
            "is from another authority, or an RSA key has fewer than 2048 bits".into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let hosts = presented
                .iter()
                .map(|name| name.split(['(', ')']).nth(1).unwrap_or(name).trim_matches('"'));
            let hosts: Vec<_> = hosts.map(|host| host.escape_default().to_string()).collect();
            format!("is not for {}, but for [{}]", expected.to_str(), hosts.join(", "))
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not for this use: a client's needs clientAuth, a node's serverAuth too".into()
        }
        CertificateError::ApplicationVerificationFailure => "is not a node's certificate".into(),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            format!("is signed with SHA-1 or with an unsupported key; {KEY_TYPES}")
        }
        CertificateError::Other(error) => format!(
            "is not supported ({error}): it must be X.509 version 3, and not that of an authority"
        ),
        error => format!("is not valid: {error}"),
    }
}

fn alerted(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateExpired => "has expired, or is not valid yet",
        AlertDescription::CertificateRevoked => "is revoked",
        AlertDescription::UnknownCA => "is from an authority that it does not know",
        AlertDescription::BadCertificate => "is for another host, or is damaged",
        AlertDescription::UnsupportedCertificate => "is not for this use",
        alert => return format!("the handshake ({alert:?})"),
    };
    format!("the certificate of this side, which {why}")
}
