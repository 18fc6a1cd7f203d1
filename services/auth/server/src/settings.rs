//! The table `[auth]` of a node's file, and the node's TLS that results from it.

use std::path::PathBuf;

use serde::Deserialize;
use synod_cluster::config::Node;
use synod_error::{ErrorMessage, bail};
use synod_rights::AUTH;
use synod_tls::address::host;
use synod_tls::{Connector, Policy, issuing};

use crate::folder::Folder;
use crate::keeper::revocations;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Settings {
    /// Further hosts in a certificate that renews itself.
    pub(crate) names: Vec<String>,
    /// A certificate chain for clients that ask for one of its names.
    public_cert: Option<PathBuf>,
    /// The certificate's key. Defaults to the `.key` file beside it.
    public_key: Option<PathBuf>,
}

impl Settings {
    pub(crate) fn of(node: &Node) -> Result<Self, ErrorMessage> {
        let settings: Self = node.settings(AUTH)?;
        let mut paths = settings.public_cert.iter().chain(&settings.public_key);
        if let Some(path) = paths.find(|path| path.is_relative()) {
            bail!("[auth] {}: write the full path", path.display());
        }
        if settings.public_cert.is_none() && settings.public_key.is_some() {
            bail!("[auth] public_key needs public_cert");
        }
        if settings.public_cert.is_some() && node.tls.is_none() {
            bail!("[auth] public_cert needs a [tls] section");
        }
        if let Some(name) = settings.names.iter().find(|name| !issuing::is_host(name)) {
            bail!("[auth] names: {name:?} is neither the name nor the address of a host");
        }
        if !settings.names.is_empty() && Folder::of(node).is_none() {
            bail!("[auth] names is for a node from `synod init` or `synod join`");
        }
        Ok(settings)
    }

    /// The hosts in the node's own certificate.
    pub(crate) fn hosts(&self, node: &Node) -> Vec<String> {
        let me = node.me();
        let addresses = [&me.client, &me.peer].into_iter().chain(&me.http);
        let hosts =
            addresses.map(|address| host(address)).chain(self.names.iter().map(|name| &**name));
        let mut hosts = Vec::from_iter(hosts.map(str::to_lowercase));
        hosts.sort();
        hosts.dedup();
        hosts
    }

    /// The node's connector; `None` if `[tls]` itself is at fault, which the caller reports.
    fn connector(&self, node: &Node) -> Result<Option<Connector>, ErrorMessage> {
        let mut policy = Policy::default();
        policy.public = self.public_cert.clone().map(|cert| {
            let key = self.public_key.clone().unwrap_or_else(|| cert.with_extension("key"));
            (cert, key)
        });
        match node.connector_with(policy) {
            Ok(connector) => Ok(Some(connector)),
            Err(_) if node.connector().is_err() => Ok(None),
            Err(error) => bail!("[auth] public_cert: {error}"),
        }
    }
}

pub(crate) fn check(node: &Node) -> Result<(), ErrorMessage> {
    let settings = Settings::of(node)?;
    if settings.public_cert.is_some() {
        settings.connector(node)?;
    }
    Ok(())
}

/// Prepares the TLS of a node, before its first connection.
pub(crate) fn connector(node: &Node) -> Result<Option<Connector>, ErrorMessage> {
    if node.tls.is_none() {
        return Ok(None);
    }
    let settings = Settings::of(node)?;

    // The machine may have been off beyond the expiry, or its hosts may have changed. After a failure,
    // the running node tries again and reports it.
    if let Some(folder) = Folder::of(node)
        && let Ok(Some(roster)) = folder.roster()
    {
        folder.renew_member(&roster, node.id, &settings.hosts(node)).ok();
    }

    let Some(connector) = settings.connector(node)? else { return Ok(None) };
    let tls = connector.tls().expect("the file has [tls]");
    tls.revoke(revocations::read(&node.dir)?);
    for host in settings.hosts(node).iter().filter(|host| tls.has_public_for(host)) {
        tracing::warn!("clients of {host} get the node's own certificate, and not public_cert");
    }
    Ok(Some(connector))
}
