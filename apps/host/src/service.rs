//! An entry of the table of services, and the questions that need the whole table.

use std::path::Path;

use synod_cluster::config::Node;
use synod_engine::GroupId;
use synod_http::backup::external::ExternalData;
use synod_runtime::Identity;

use crate::SERVICES;

/// A service that a node can host.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// The name used in configuration files and commands.
    pub name: &'static str,
    /// The service's group id. It is unique, equal on all nodes, and never changes.
    pub group: GroupId,
    /// Example HTTP requests for trying the service, as path and body.
    pub tries: &'static [(&'static str, &'static str)],
    /// Commands that `synod up` prints: `{synod}` is the program, `{cluster}` the flag that names the
    /// cluster if one is needed, `{http}` the address of a node.
    pub hints: &'static [&'static str],
    pub(crate) declaration: &'static synod_service::Service,
}

impl Service {
    pub(crate) const fn of(declaration: &'static synod_service::Service) -> Self {
        let synod_service::Service { profile, group, tries, hints, .. } = *declaration;
        Self { name: profile.name, group, tries, hints, declaration }
    }

    /// Everything that the service declares.
    pub fn declaration(&self) -> &'static synod_service::Service {
        self.declaration
    }

    /// The name of another service that a node must host together with this one.
    pub fn requires(&self) -> Option<&'static str> {
        self.declaration.profile.requires
    }

    pub fn named(name: &str) -> Option<Self> {
        SERVICES.iter().copied().find(|service| service.name == name)
    }

    /// The way to save and write back the service's data outside the log, if it has any.
    pub fn external_data(&self) -> Option<ExternalData> {
        (self.declaration.offline.external_data)()
    }

    /// The services that the node with this file hosts.
    /// Fails if the file names one that this program lacks, or omits one that another requires.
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
    pub fn check(&self, file: &Node) -> Result<(), String> {
        self.declaration.check(file)
    }
}

/// Makes the tables and ports of all [`SERVICES`] known. Call this before reading a node's file.
pub fn declare_services() {
    SERVICES.iter().for_each(|service| service.declaration.profile.declare());
}

/// Makes the data of every service in `dir` usable under the directory's new identity.
pub fn adopt_identity(dir: &Path, identity: &Identity) -> Result<(), String> {
    SERVICES.iter().try_for_each(|service| {
        let adopted =
            (service.declaration.offline.adopt_identity)(dir, identity.cluster, identity.node);
        adopted.map_err(|why| format!("{}: {why}", service.name))
    })
}
