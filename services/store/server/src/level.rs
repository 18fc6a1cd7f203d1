//! Refuses the requests that some node of the cluster could not read.

use std::fs::File;
use std::path::Path;

use synod_lifecycle::FeatureLevel;
use synod_store_core::Error;

use crate::server::Mail;

/// The level from which rows may have deadlines.
pub(crate) const EXPIRY: FeatureLevel = FeatureLevel::OBJECTS;

/// An empty file in the store's directory, which records that the cluster has reached [`EXPIRY`].
/// A node learns the level from a majority, but must take writes after a restart without one.
const EXPIRY_FILE: &str = "expiry-allowed";

/// The level that an earlier run has recorded in `store_dir`.
pub(crate) fn recorded(store_dir: &Path) -> FeatureLevel {
    if store_dir.join(EXPIRY_FILE).exists() { EXPIRY } else { FeatureLevel::INITIAL }
}

impl Mail {
    /// Records the cluster's level in `store_dir`, once it allows expiry.
    pub(crate) fn record_level(&self, store_dir: &Path) {
        let is_new = self.lock().recorded_level < EXPIRY && self.require(EXPIRY, "").is_ok();
        // After a failure, the next call tries again.
        if is_new && File::create(store_dir.join(EXPIRY_FILE)).is_ok() {
            self.lock().recorded_level = EXPIRY;
        }
    }

    /// Checks that every node supports `feature`, which came with the level `needed`.
    pub(crate) fn require(&self, needed: FeatureLevel, feature: &str) -> Result<(), Error> {
        let shared = self.lock();
        let why = match shared.cluster.as_ref().map(|cluster| cluster.require(needed)) {
            Some(Ok(())) => return Ok(()),
            Some(Err(not_upgraded)) => not_upgraded.to_string(),
            // The level never falls.
            None if shared.recorded_level >= needed => return Ok(()),
            None => "this node has not caught up with the cluster yet".into(),
        };
        Err(Error::Unavailable(format!("{feature} is not available yet: {why}")))
    }
}
