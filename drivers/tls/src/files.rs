//! The paths of TLS files, and the fields of a certificate.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::NODE;

const DAY: Duration = Duration::from_secs(86_400);

/// Time before its expiry from which a certificate causes warnings.
const WARNING: Duration = Duration::from_secs(30 * 86_400);

/// The paths of the TLS files, all in PEM format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Files {
    /// The authorities that are trusted: one, or two while one replaces the other.
    pub ca: PathBuf,
    /// This side's certificate chain and key. Required for a node.
    pub own: Option<(PathBuf, PathBuf)>,
    /// Revocation lists.
    pub revoked: Option<PathBuf>,
}

impl Files {
    /// The files of a client without a certificate.
    pub fn trusting(ca: impl Into<PathBuf>) -> Self {
        Self { ca: ca.into(), own: None, revoked: None }
    }
}

/// Certificates and a key that are in memory, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The authorities that are trusted.
    pub authorities: String,
    /// This side's certificate chain.
    pub chain: String,
    /// The key of the chain's first certificate.
    pub key: String,
}

impl Pem {
    /// A first line for a client's file of authorities. With it, the client accepts servers as a
    /// [peer](crate::Tls::peer) does, whatever their host names.
    pub const ANY_HOST: &str = "# synod: these certificates are valid for any host\n";
}

/// The key stays out of logs.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").finish_non_exhaustive()
    }
}

/// A node's policy for plain connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// Accept them, and dial nodes without TLS in plain. Meant for migrating a cluster to TLS.
    Accept,
    /// Refuse them.
    #[default]
    Require,
}

/// The hash of a certificate's issuer and serial number.
pub type CertificateId = [u8; 32];

/// The facts about a certificate that the other side has shown, beyond its [main fields](Certificate).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Provenance {
    /// The id under which the certificate is revoked.
    pub id: CertificateId,
    /// The time of issue, if an authority of synod has issued it.
    pub issued_at: Option<SystemTime>,
    /// The earliest expiry in its chain.
    pub chain_expires: SystemTime,
    /// Whether its key is in the cluster's roster.
    pub is_recorded: bool,
}

/// The service in the name of a worker's certificate, `SERVICE:ID`. A worker is a machine with a
/// recorded key that is no member, such as a storage node.
pub fn worker_service(name: &str) -> Option<&str> {
    name.split_once(':').map(|(service, _)| service)
}

/// The main fields of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    /// The common name of the certificate's subject, or an empty string if there is none.
    pub name: String,
    /// The serial number, which revocation lists refer to.
    pub serial: Vec<u8>,
    pub expires: SystemTime,
}

impl Certificate {
    pub fn is_node(&self) -> bool {
        self.name == NODE
    }

    /// A warning if the certificate has expired or expires within 30 days.
    pub fn warning(&self) -> Option<String> {
        match self.expires.duration_since(SystemTime::now()) {
            Ok(left) if left > WARNING => None,
            Ok(left) if left < 2 * DAY => {
                Some(format!("{self} expires in {} hours", left.as_secs() / 3_600))
            }
            Ok(left) => Some(format!("{self} expires in {} days", left.as_secs() / DAY.as_secs())),
            Err(_) => Some(format!("{self} has expired")),
        }
    }
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the certificate of {:?}", self.name)
    }
}
