//! Refuses the requests that some node of the cluster could not read.

use std::fs::File;
use std::path::Path;

use synod_lifecycle::FeatureLevel;
use synod_store_core::Error;

use crate::server::Mail;
use crate::tables::swap;

/// The level from which rows may have deadlines.
pub(crate) const EXPIRY: FeatureLevel = FeatureLevel::OBJECTS;

/// The level from which an author returns its row before its sync, and writes under aliases.
/// The journal is then filled with zeros in advance, too.
const EARLY_RELEASE: FeatureLevel = FeatureLevel::FOUNDING;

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
        // A folder without the database is the mount point of a volume that has been taken away.
        let is_present = || swap::entries(store_dir).is_ok_and(|entries| !entries.is_empty());

        // After a failure, the next call tries again.
        if is_new && is_present() && File::create(store_dir.join(EXPIRY_FILE)).is_ok() {
            self.lock().recorded_level = EXPIRY;
        }
    }

    /// Whether the cluster is known to have reached [`EARLY_RELEASE`].
    pub(crate) fn allows_early_release(&self) -> bool {
        self.lock().cluster.as_ref().is_some_and(|cluster| cluster.level >= EARLY_RELEASE)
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

#[cfg(test)]
mod tests {
    use synod_lifecycle::ClusterState;

    use super::*;

    #[test]
    fn the_level_is_recorded_only_beside_the_database() {
        let (dir, mail) = (tempfile::tempdir().unwrap(), Mail::default());
        mail.lock().cluster.insert(ClusterState::default()).level = EXPIRY;
        mail.record_level(dir.path());
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);

        File::create(dir.path().join("version")).unwrap();
        mail.record_level(dir.path());
        assert_eq!(recorded(dir.path()), EXPIRY);
    }
}
