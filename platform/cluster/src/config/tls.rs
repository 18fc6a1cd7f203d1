//! The section `[tls]` of a node's file and of `cluster.toml`.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_tls::address::host;
use synod_tls::{Connector, Files, Mode, PlainAccess, PlainSettings, Policy, Tls};

use super::{AUTH, Cluster, Node};
use crate::error::{Error, Kind, Result};

/// The TLS settings. Paths are relative to the configuration file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// The certificates of the authorities.
    pub ca: PathBuf,
    /// This side's certificate. Optional for a client.
    pub cert: Option<PathBuf>,
    /// The certificate's key. Defaults to the `.key` file beside it.
    pub key: Option<PathBuf>,
    /// Revocation lists.
    pub revoked: Option<PathBuf>,
    /// Whether a node also serves callers without TLS or a login, as it did before it had TLS. Meant
    /// for migrating a cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_plain: bool,
}

impl TlsSettings {
    /// Resolves relative paths against the directory of `file`.
    pub(super) fn resolve(&mut self, file: &Path) {
        let Self { ca, cert, key, revoked, accept_plain: _ } = self;
        for path in [Some(ca), cert.as_mut(), key.as_mut(), revoked.as_mut()].into_iter().flatten()
        {
            *path = file.parent().unwrap_or(Path::new(".")).join(&path);
        }
    }

    /// The paths of the certificates and keys.
    pub fn files(&self) -> Files {
        let with_key = |cert: PathBuf| {
            let key = self.key.clone().unwrap_or_else(|| cert.with_extension("key"));
            (cert, key)
        };
        Files {
            ca: self.ca.clone(),
            own: self.cert.clone().map(with_key),
            revoked: self.revoked.clone(),
        }
    }
}

fn unusable(error: impl std::fmt::Display) -> Error {
    Error::new(Kind::Usage, format!("{error}; nothing was changed"))
}

impl Cluster {
    /// The connector for clients, from `[tls]` and [the environment](Connector::from_environment).
    /// Nodes of other clusters, or of another founding than the file's, refuse its requests.
    /// Fails if a file cannot be used.
    pub fn connector(&self) -> Result<Connector> {
        let connector = Connector::from_environment(self.tls.as_ref().map(TlsSettings::files));
        let connector = connector.map_err(unusable)?.with_cluster(Some(self.cluster));
        Ok(connector.with_named_founding(self.founding.map(|id| id.0)))
    }

    /// The connector for the process that runs the cluster, from `[tls]` alone.
    pub(crate) fn own_connector(&self) -> Result<Connector> {
        let tls =
            self.tls.as_ref().map(|tls| Tls::client(tls.files())).transpose().map_err(unusable)?;
        Ok(tls.map(Connector::new).unwrap_or_default().with_cluster(Some(self.cluster)))
    }
}

impl Node {
    /// Whether the node hosts the user service.
    pub fn has_users(&self) -> bool {
        self.services.names().any(|name| name == AUTH)
    }

    /// Whether the node serves only callers with TLS and a login.
    pub fn requires_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.accept_plain)
    }

    /// The rule for callers without TLS, from the node's settings and those of the process.
    /// Fails if a user does not exist, or a host is malformed.
    pub fn plain_access(&self) -> Result<PlainAccess> {
        let own = PlainSettings {
            insecure: self.insecure,
            local_users: self.local_users.clone(),
            trusted_hosts: self.trusted_hosts.clone(),
        };
        PlainAccess::new(PlainAccess::current().settings().clone().and(own)).map_err(unusable)
    }

    /// Problems with the node's TLS files that do not prevent its start, each with advice.
    pub fn tls_warnings(&self, connector: &Connector) -> Vec<(String, String)> {
        let own = self.tls.as_ref().and_then(|settings| settings.files().own);
        let Some((tls, (certificate, key))) = connector.tls().zip(own) else { return Vec::new() };
        let addresses = [&self.me().client].into_iter().chain(&self.me().http);
        let hosts: BTreeSet<_> = addresses.map(|address| host(address)).collect();
        let missing_hosts = hosts.into_iter().filter(|host| !tls.is_for(host)).map(|host| {
            let certificate = certificate.display();
            (
                format!(
                    "{certificate} is not for {host}, so clients refuse this node at that address"
                ),
                format!("issue it again with all hosts: `synod certs node NAME {host}`"),
            )
        });
        let is_public = key.metadata().is_ok_and(|file| file.mode() & 0o004 != 0);
        let public = is_public.then(|| {
            let key = key.display();
            (format!("the mode of {key} lets every user read it"), format!("run `chmod 600 {key}`"))
        });
        missing_hosts.chain(public).collect()
    }

    /// The node's connector for other nodes. Its TLS settings, if any, are also used for accepting.
    /// Fails if a file cannot be used, or the node has users or a secured directory but no TLS.
    pub fn connector(&self) -> Result<Connector> {
        self.connector_with(Policy::default())
    }

    /// Like [`connector`](Self::connector), under a policy.
    /// Errors: as [`connector`](Self::connector).
    pub fn connector_with(&self, policy: Policy) -> Result<Connector> {
        crate::secured::check(self)?;
        let settings = match &self.tls {
            Some(settings) => settings,
            // A restore of a secure cluster must not start unprotected by accident.
            None if self.has_users() => {
                return Err(unusable(
                    "`services` has \"auth\", which needs a [tls] section: add one, or remove \"auth\"",
                ));
            }
            None => return Ok(Connector::default()),
        };
        let mode = if settings.accept_plain { Mode::Accept } else { Mode::Require };
        let tls = Tls::node_with(settings.files(), mode, policy)
            .map_err(|error| unusable(format!("[tls] {error}")))?;
        Ok(Connector::new(tls))
    }
}
