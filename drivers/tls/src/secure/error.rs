//! The reasons why certificates cannot be loaded or issued.

use std::fmt;
use std::path::{Path, PathBuf};

use synod_error::ErrorMessage;

use super::explain;
use crate::NODE;

#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, ErrorMessage),
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, ErrorMessage),
    /// The file's contents cannot be used.
    #[error("{0}: {1}")]
    File(PathBuf, Defect),
    /// A program's own source of certificates has failed.
    #[error("{0}")]
    Source(ErrorMessage),
    #[error("the allowed TLS versions and cipher suites leave no cipher suite")]
    NoCipherSuite,
    #[error("a node needs a certificate and a key")]
    NoOwnCertificate,
    #[error("{0:?} is not a valid name: use 1 to 64 letters, digits and - _ . @")]
    BadName(String),
    #[error("the name {0:?} is reserved")]
    ReservedName(String),
    #[error("{0:?} is neither the name nor the address of a host; give it without a port")]
    BadHost(String),
    #[error("no certificate has the name or the serial number {0:?}")]
    UnknownCertificate(String),
    #[error(
        "the authority's certificate has expired, so clients would refuse what it issues; replace \
         the authority"
    )]
    AuthorityExpired,
    /// The cryptography library has failed.
    #[error("cannot create a certificate: {0}")]
    Signing(ErrorMessage),
}

/// The fault of one file.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Defect {
    TooLarge,
    BadPem(ErrorMessage),
    /// The file has no PEM object of this kind.
    Lacks(&'static str),
    DamagedCertificate,
    DamagedList,
    Version1,
    EncryptedKey,
    UnsupportedKey,
    /// The key does not belong to the certificate in this file.
    WrongKey(PathBuf),
    /// The certificate has this common name instead of a node's.
    NotOfNode(String),
    /// A peer would refuse the certificate.
    Refused(rustls::Error),
    /// rustls cannot use the authorities or the revocation lists.
    Unusable(ErrorMessage),
    HasAuthority,
    LacksAuthority,
    ForeignAuthority,
}

impl Defect {
    pub(super) fn of(self, path: &Path) -> Error {
        Error::File(path.into(), self)
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge => f.write_str("it has more than 8 MiB"),
            Self::BadPem(why) => write!(f, "it is damaged: {why}"),
            Self::Lacks(what) => write!(f, "it has no {what} in PEM"),
            Self::DamagedCertificate => f.write_str("a certificate in it is damaged"),
            Self::DamagedList => f.write_str("it is damaged"),
            Self::Version1 => f.write_str(
                "it is an X.509 version 1 certificate, and version 3 is needed; issue it with an \
                 extension, such as extendedKeyUsage or subjectAltName",
            ),
            Self::EncryptedKey => f.write_str(
                "the key is encrypted, and synod asks for no passphrase; decrypt it with `openssl \
                 pkey -in FILE -out NEW.key`",
            ),
            Self::UnsupportedKey => {
                write!(f, "the key is damaged or unsupported; {}", explain::KEY_TYPES)
            }
            Self::WrongKey(path) => write!(f, "it is not the key of {}", path.display()),
            Self::NotOfNode(name) => {
                write!(f, "its common name is {name:?}, and that of a node must be {NODE:?}")
            }
            Self::Refused(error) => f.write_str(&explain::words(error)),
            Self::Unusable(why) => why.fmt(f),
            Self::HasAuthority => f.write_str("there is an authority already"),
            Self::LacksAuthority => {
                f.write_str("there is no authority with its key; `synod certs init` makes one")
            }
            Self::ForeignAuthority => f.write_str(
                "another program created this authority: issue certificates with that program",
            ),
        }
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::Signing(ErrorMessage::new(error))
    }
}

impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

impl From<Error> for ErrorMessage {
    fn from(error: Error) -> Self {
        Self::new(error)
    }
}
