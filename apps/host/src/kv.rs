//! The key-value store in a backup. Its state includes that of the whole cluster.

use synod_consensus::RestoreError;
use synod_kv_core::Store;
use synod_lifecycle::{ClusterState, FeatureLevel};
use synod_runtime::Frozen;

use crate::backup::{Beginning, Chunks, Facts, StateBackup, load};

pub(crate) const BACKUP: StateBackup = StateBackup { load: restore, facts, hint: None };

fn restore(chunks: Chunks<'_>, at: Beginning<'_>) -> Result<Frozen, RestoreError> {
    // Drains and restarts concerned the old cluster's nodes. The new nodes all run this program.
    let mut cluster = ClusterState::default();
    cluster.level = FeatureLevel::SUPPORTED;
    cluster.unrestored = at.unrestored.iter().cloned().collect();
    load(chunks, at, |store: &mut Store, index| {
        store.resume_beyond(index);
        *store.cluster_mut() = cluster;
    })
}

fn facts(frozen: &Frozen) -> Option<Facts> {
    let store = frozen.state::<Store>()?;
    let counts = [("keys", store.keys() as u64), ("revision", store.revision())];
    Some(counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect())
}
