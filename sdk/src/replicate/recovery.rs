//! Makes the survivor of a lost majority a group of its own.

use std::io;

use synod_consensus::Index;
use synod_hosted_logs::Recovery;
use synod_runtime::survivor::{Survivor, rejection_marker};

use super::Config;
use super::directory::{self, STATE_DIR};
use super::disk::Open;
use crate::peers::invalid;

/// `open` is present for a state on disk.
pub(super) fn recover(config: &Config, open: Option<Open>) -> io::Result<()> {
    let refused = |why: &str| invalid(format!("{} {why}", config.dir.display()));
    let (identity, record) = directory::inspect(config)?.ok_or_else(|| refused("has no data"))?;
    if identity.node != config.id {
        return Err(refused(&format!("belongs to node {}", identity.node.0)));
    }
    match (record.is_some_and(|record| record.last.state.is_none()), open) {
        (true, None) => return Err(refused("has a `DiskService`, which needs `recover_on_disk`")),
        (false, Some(_)) => return Err(refused("has a `Service`, which needs `recover`")),
        _ => {}
    }
    if let Some(marker) = rejection_marker(&config.dir, None) {
        return Err(refused(&format!(
            "has a state that differs from the majority's; use another node, or delete {} to keep that state",
            marker.display()
        )));
    }

    let survivor = Survivor::read(&config.dir).map_err(io::Error::other)?;
    let progress = open.map(|open| open(&config.dir.join(STATE_DIR))?.progress()).transpose()?;
    let applied = Index(progress.unwrap_or_default().applied);
    let recovery = Recovery::plan_up_to(&survivor, &[], applied).map_err(io::Error::other)?;
    recovery.execute().map(drop).map_err(io::Error::other)
}
