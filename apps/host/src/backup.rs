//! The state of each service in a backup, and founding a new cluster from it.
//!
//! [`synod_http::backup`] defines the format and the route. This module connects them to the types
//! of services and logs.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use serde_json::{Map, Value};
use synod_cluster::config::Node;
use synod_consensus::{Epoch, Index, Membership};
use synod_engine::{NodeId, SmallMap};
use synod_engines::{EngineName, Restorable, with_engine};
use synod_hosted_logs::restore_founder;
use synod_http::backup::Sources;
use synod_http::backup::external::ExternalData;
use synod_http::backup::format::{Held, LeftOut, Manifest};
use synod_runtime::restore::Restored;
use synod_runtime::{AnyNode, Frozen, NodeConfig, StartError};
use synod_service::backup::Beginning;
pub use synod_service::backup::Chunks;

use crate::{SERVICES, Service};

/// The services that a backup of this node includes or leaves out.
pub fn sources(node: &AnyNode, engine: EngineName, services: &[Service]) -> Sources {
    let held = services.iter().filter(|service| left_out(service).is_none());
    let held = held.filter_map(|service| Some((service.name, node.freezer(service.group)?)));
    let left_out = services.iter().filter_map(left_out).collect();
    Sources { engine: engine.name(), held: held.collect(), left_out, facts }
}

/// The manifest's entry for a service whose replicated state is not saved.
pub fn left_out(service: &Service) -> Option<LeftOut> {
    let instead = match service.declaration.without_backup {
        Some(why) => why.into(),
        None => {
            let ExternalData { items, .. } = service.external_data()?;
            format!("`synod backup` copies its {items}, unless --without excludes them")
        }
    };
    Some(LeftOut { name: service.name.into(), instead })
}

/// Returns summary figures of a state, such as its number of keys.
pub fn facts(frozen: &Frozen) -> Map<String, Value> {
    SERVICES
        .iter()
        .find_map(|service| (service.declaration.backup.facts)(frozen))
        .unwrap_or_default()
}

/// A service of a backup, read into memory.
pub struct Loaded {
    pub service: Service,
    /// The service's initial state in the new cluster.
    pub state: Frozen,
}

impl Loaded {
    /// Reads the chunks of a service, for a cluster that starts `now_us` microseconds after 1970,
    /// and must still get the data of the `unrestored` services.
    ///
    /// The log continues at index `now_us`. The old cluster, or an earlier restored one, may have
    /// advanced beyond the backup, but no cluster applies an entry every microsecond. No index or
    /// session is therefore issued twice.
    /// Fails if this program cannot decode the chunks.
    pub fn read(
        held: &Held,
        chunks: Chunks<'_>,
        now_us: u64,
        unrestored: &[String],
    ) -> Result<Self, String> {
        let name = &held.name;
        let Some(service) =
            Service::named(name).filter(|service| service.external_data().is_none())
        else {
            return Err(format!(
                "the backup holds the service {name}, which this program cannot restore"
            ));
        };
        let (index, epoch) = (Index(now_us.max(held.index + 1)), Epoch(held.epoch.max(1)));
        let state =
            (service.declaration.backup.load)(chunks, Beginning { index, epoch, unrestored });
        Ok(Self { service, state: state.map_err(|error| format!("{name}: {error}"))? })
    }

    /// A line for the operator who restores the service. `{synod}` stands for the program.
    pub fn hint(&self) -> Option<&'static str> {
        self.service.declaration.backup.hint
    }

    /// Whether the state's epoch is valid for this engine. The epochs of Multi-Paxos are large
    /// numbers, and those of ZAB small.
    pub fn fits(&self, engine: EngineName) -> bool {
        with_engine!(engine, Log => self.state.epoch <= Log::LATEST_EPOCH)
    }
}

/// The data of an etcd, in the form of a backup.
#[non_exhaustive]
pub struct Converted {
    pub manifest: Manifest,
    /// The state of each service of the manifest.
    pub states: Vec<Frozen>,
    /// A line for the operator about each thing that was left out.
    pub notes: Vec<String>,
}

/// Reads a snapshot file or a data directory of etcd itself.
#[cfg(feature = "etcd")]
pub fn convert_etcd(path: &Path) -> Result<Converted, String> {
    use synod_http::backup::WITHOUT_TLS;
    use synod_kv_etcd::files::{Contents, read_directory, read_snapshot};

    let changed = path.metadata().and_then(|metadata| metadata.modified());
    let mut manifest = Manifest {
        cluster: format!("{:016x}", 0),
        taken_ms: changed.map_or(0, |time| synod_io::clock::since_epoch(time).as_millis() as u64),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        engine: EngineName::default().name().to_owned(),
        voters: 1,
        ..Manifest::default()
    };
    let contents = match path.is_dir() {
        false => read_snapshot(path),
        true => read_directory(path, None).map(|directory| {
            manifest.cluster = format!("{:016x}", directory.cluster);
            manifest.taken_ms = synod_io::clock::now_ms();
            manifest.voters = directory.members.len() as u64;
            manifest.is_from_stopped_node = true;
            directory.contents
        }),
    };
    let Contents { store, rights, notes, is_corrupt, .. } =
        contents.map_err(|error| error.to_string())?;
    // A backup keeps no alarms, so nothing would show later that these keys are in doubt.
    if is_corrupt {
        return Err(format!(
            "{} has etcd's alarm CORRUPT, so its keys may be wrong; use an earlier snapshot, or \
             run `etcdctl alarm disarm` and take one from an intact member",
            path.display()
        ));
    }

    let at = (Index::ZERO, Epoch(0));
    let states = vec![Frozen::of(&store, at.0, at.1), Frozen::of(&rights, at.0, at.1)];
    for (name, state) in [synod_rights::KV, synod_rights::AUTH].into_iter().zip(&states) {
        let mut facts = facts(state);
        if name == synod_rights::AUTH {
            facts.insert(WITHOUT_TLS.into(), true.into());
        }
        manifest.services.push(Held { name: name.into(), index: 0, epoch: 0, facts });
    }
    Ok(Converted { manifest, states, notes })
}

/// Refuses the files of etcd, for which this program lacks the feature.
/// Errors: always.
#[cfg(not(feature = "etcd"))]
pub fn convert_etcd(path: &Path) -> Result<Converted, String> {
    Err(format!("{} is of etcd, and this program was built without `etcd`", path.display()))
}

/// Creates the data directory of a founding member whose services start with these states.
/// Errors: as [`restore_founder`].
pub fn found(file: &Node, loaded: &[Loaded]) -> Result<(), StartError> {
    let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let config = NodeConfig {
        limits: file.limits.runtime(),
        engine: file.engine.written(),
        ..NodeConfig::new(file.id(), file.cluster(), &file.dir, nowhere, SmallMap::new())
    };
    let founders = file.nodes.iter().map(|member| NodeId(member.id)).collect();
    let members = Arc::new(Membership::founded_by(&founders));
    let restored = loaded.iter().map(|Loaded { service, state }| Restored {
        group: service.group,
        service: service.name,
        state,
    });
    let restored: Vec<_> = restored.collect();
    restore_founder(file.engine, &config, &members, &restored)
}
