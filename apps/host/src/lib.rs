//! A node that hosts the services named in its configuration file, all on the configured replicated
//! log.
//!
//! Each service declares itself with the types of [`synod_service`]. `table.rs` registers it in one
//! line, behind a feature if it takes long to build.

pub mod backup;
mod registration;
mod rejected;
mod service;
mod table;
mod volumes;

use synod_cluster::config::Node;
use synod_cluster::gate;
use synod_kv_server::{ReplyTo, Watched};
use synod_runtime::{
    AnyNode, AnySeed, DiskReserve, Endpoints, NodeConfig, StartError, start_on_volumes,
};
use synod_service::{Base, Open};

pub use rejected::check_not_rejected;
pub use service::{Service, adopt_identity, declare_services};
pub use table::SERVICES;
pub use volumes::{check_volumes, volumes_in, volumes_of};

/// Starts the node with this `file`, which hosts `services`. The key-value store starts as `store`.
/// The caller opens the services' fronts, and the [gate](synod_cluster::gate).
/// Errors: as [`synod_runtime::start_mixed`]; [`StartError::Io`] if a service cannot use what it finds in the
/// node's directory.
pub fn start(
    file: &Node,
    node: &NodeConfig,
    endpoints: Endpoints,
    services: &[Service],
    store: Watched,
) -> Result<(AnyNode, Vec<Open>), StartError> {
    let mut fronts = Vec::new();
    let mut failure = None;
    let volumes = volumes_in(&node.dir, services);
    let started = start_on_volumes(node, endpoints.with_founding(), volumes.clone(), |identity| {
        let base = Base {
            node,
            file: Some(file),
            engine: file.engine,
            part: file.part_as(identity),
            settings: &file.log_settings(),
            reserve: DiskReserve::of(node),
            hosted: services.iter().map(Service::declaration).collect(),
            known: SERVICES.iter().map(|service| service.name).collect(),
            members_group: SERVICES[0].group,
            members_state: Some(Box::new(store)),
            backup_sources: |node, file| {
                Ok(backup::sources(node, file.engine, &Service::hosted_by(file)?))
            },
            fronts: &mut fronts,
        };
        match base.seed_all() {
            Ok(seeds) if gate::has_opened(&node.dir, identity.incarnation) => seeds,
            Ok(seeds) => seeds.into_iter().map(AnySeed::gated).collect(),
            Err(why) => {
                let error = std::io::Error::other(why);
                failure = Some(StartError::Io { path: node.dir.clone(), error });
                // Without groups, the start ends before the log is touched.
                Vec::new()
            }
        }
    });
    let started = failure.map_or(started, Err)?;

    // All groups share the quota and the node, so any handle reaches them.
    if let Some(store) = started.group::<Watched, ReplyTo>(SERVICES[0].group) {
        store.memory().set_limit_bytes(file.limits.memory_quota_bytes());
        store.node().watch_volumes(&volumes);
    }
    Ok((started, fronts))
}
