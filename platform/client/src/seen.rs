//! The newest revision that a client has received on any of its connections.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use synod_api::message::Revision;
use synod_engine::ClusterId;

#[derive(Debug, Default)]
pub(crate) struct Seen {
    revision: AtomicU64,
    /// The id of the cluster that issued the revision.
    cluster: AtomicU64,
}

impl Seen {
    pub(crate) fn revision(&self) -> Revision {
        self.revision.load(Relaxed)
    }

    pub(crate) fn raise(&self, revision: Revision) {
        self.revision.fetch_max(revision, Relaxed);
    }

    pub(crate) fn on_connected(&self, cluster: ClusterId) {
        // A new cluster counts from 1. Stale reads and new watches would wait for the old revision.
        if self.cluster.swap(cluster.0, Relaxed) != cluster.0 {
            self.revision.store(0, Relaxed);
        }
    }
}
