//! The volumes that the services of a node declare.

use std::path::Path;

use synod_cluster::config::Node;
use synod_runtime::volumes::{VolumeFault, Volumes};

use crate::Service;

pub fn volumes_in(dir: &Path, services: &[Service]) -> Volumes {
    let declared = services.iter().flat_map(|service| {
        (service.declaration.volumes)(dir).into_iter().map(|volume| volume.used_by(service.name))
    });
    Volumes::new(dir, declared.collect())
}

pub fn volumes_of(file: &Node) -> Volumes {
    // The check of the services reports an unknown one.
    volumes_in(&file.dir, &Service::hosted_by(file).unwrap_or_default())
}

/// Checks the volumes of the node with this file, as its start does. Changes nothing.
/// Errors: the first volume that prevents the start.
pub fn check_volumes(file: &Node) -> Result<(), VolumeFault> {
    volumes_of(file).check_start(file.cluster(), file.id(), file.join)
}
