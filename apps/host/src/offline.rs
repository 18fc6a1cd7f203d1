//! The functions of a service's [`Lifecycle`] that need no running node.

use std::path::Path;

use synod_cluster::config::Node;
use synod_engine::{ClusterId, NodeId};
use synod_http::backup::external::ExternalData;
use synod_http::{Lifecycle, Setup};
use synod_runtime::Identity;

use crate::{SERVICES, Service};

/// The offline lifecycle functions as values, for the table of services.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offline {
    check: fn(&Setup<'_>) -> Result<(), String>,
    adopt_identity: fn(&Path, ClusterId, NodeId) -> Result<(), String>,
    external_data: fn() -> Option<ExternalData>,
    /// Checks the service's section of the node's file.
    check_settings: fn(&Node) -> Result<(), String>,
    /// The reason why backups leave the service out, if they do.
    pub(crate) left_out: Option<&'static str>,
}

impl Offline {
    pub(crate) const fn of<L: Lifecycle>() -> Self {
        Self {
            check: L::check,
            adopt_identity: L::adopt_identity,
            external_data: L::external_data,
            check_settings: |_| Ok(()),
            left_out: None,
        }
    }

    /// Adds the check of a service that has a section in the node's file.
    #[cfg(feature = "cache")]
    pub(crate) const fn with_settings(self, check: fn(&Node) -> Result<(), String>) -> Self {
        Self { check_settings: check, ..self }
    }

    /// Keeps the service out of backups, for this reason.
    #[cfg(feature = "cache")]
    pub(crate) const fn without_backup(self, why: &'static str) -> Self {
        Self { left_out: Some(why), ..self }
    }
}

impl Service {
    /// The way to save and write back the service's data outside the log, if it has any.
    #[must_use]
    pub fn external_data(&self) -> Option<ExternalData> {
        (self.offline.external_data)()
    }

    /// The services that the node with this file hosts.
    ///
    /// # Errors
    /// If the file names one that this program lacks, or omits one that another requires.
    pub fn hosted_by(file: &Node) -> Result<Vec<Self>, String> {
        if file.joins_all_services() {
            return Ok(SERVICES.to_vec());
        }
        let service = |name| {
            Self::named(name).ok_or_else(|| {
                let known: Vec<_> = SERVICES.iter().map(|service| service.name).collect();
                format!(
                    "there is no service {name:?}, but {}; nothing was changed",
                    known.join(", ")
                )
            })
        };
        let services = file.services.hosted().map(service).collect::<Result<Vec<_>, _>>()?;
        for service in &services {
            let is_hosted = |name: &&str| services.iter().any(|other| other.name == *name);
            if let Some(missing) = service.requires().filter(|name| !is_hosted(name)) {
                let name = service.name;
                return Err(format!("the service {name} needs {missing} too; nothing was changed"));
            }
        }
        Ok(services)
    }

    /// Validates the service's configuration on the node with this file. Changes nothing.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn check(&self, file: &Node) -> Result<(), String> {
        let mut setup = Setup::new(&file.dir, file.cluster(), file.id());
        setup.lacks_http = file.me().http.is_none() && !file.joins_all_services();
        (self.offline.check_settings)(file)?;
        (self.offline.check)(&setup)
    }
}

/// Makes the data of every service in `dir` usable under the directory's new identity.
///
/// # Errors
/// A message for the operator.
pub fn adopt_identity(dir: &Path, identity: &Identity) -> Result<(), String> {
    SERVICES.iter().try_for_each(|service| {
        let adopted = (service.offline.adopt_identity)(dir, identity.cluster, identity.node);
        adopted.map_err(|why| format!("{}: {why}", service.name))
    })
}
