//! The addresses, TLS settings and credentials that every client takes as its argument.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use synod_tls::{Connector, Credential, Files};

/// The way to reach one cluster, as one user. Environment variables play no part, so a process can
/// use several clusters and identities at once.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) addresses: Vec<String>,
    pub(crate) connector: Connector,
    pub(crate) timeout: Duration,
}

impl Cluster {
    /// A cluster without TLS that has nodes at these addresses, `host:port`. Name several, so that
    /// clients can connect while a node is down.
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            connector: Connector::default(),
            timeout: Duration::from_secs(30),
        }
    }

    /// Connects with TLS, in place of any earlier settings.
    ///
    /// # Errors
    /// If a file cannot be used. The error names it.
    pub fn with_tls(mut self, tls: Tls) -> io::Result<Self> {
        self.connector = Connector::new(synod_tls::Tls::client(tls.files)?);
        if let Some(credential) = tls.credential {
            self.connector = self.connector.with(credential);
        }
        Ok(self)
    }

    /// Sets the timeout of a call, including its retries: 30 s by default, and at most one day.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(Duration::from_hours(24));
        self
    }

    /// The addresses of the nodes.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }
}

/// A certificate authority to trust, and an identity to present. Files are in PEM format.
#[derive(Clone, Debug)]
pub struct Tls {
    pub(crate) files: Files,
    pub(crate) credential: Option<Credential>,
}

impl Tls {
    /// Trusts only the authorities in this file. Needs the feature `tls`.
    #[cfg(feature = "tls")]
    pub fn trusting(authority: impl Into<PathBuf>) -> Self {
        Self { files: Files::trusting(authority), credential: None }
    }

    /// Presents a certificate. Its common name is the user.
    #[must_use]
    pub fn with_certificate(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.files.own = Some((chain.into(), key.into()));
        self
    }

    /// Refuses the certificates in this revocation list.
    #[must_use]
    pub fn with_revoked(mut self, list: impl Into<PathBuf>) -> Self {
        self.files.revoked = Some(list.into());
        self
    }

    /// Logs in with a password, in place of a token.
    #[must_use]
    pub fn with_password(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { credential: Some(Credential::password(user, password)), ..self }
    }

    /// Logs in with a token, in place of a password.
    #[must_use]
    pub fn with_token(self, token: impl Into<String>) -> Self {
        Self { credential: Some(Credential::Token(token.into())), ..self }
    }
}
