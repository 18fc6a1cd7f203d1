//! The newest revision that a client has received on any of its connections.

use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use synod_api::message::Revision;
use synod_io::sync::lock;

use crate::connection::Connection;
use crate::lineage::Lineage;

#[derive(Debug, Default)]
pub(crate) struct Seen {
    revision: AtomicU64,
    /// The cluster that issued the revision.
    lineage: Mutex<Lineage>,
}

impl Seen {
    pub(crate) fn revision(&self) -> Revision {
        self.revision.load(Relaxed)
    }

    pub(crate) fn raise(&self, revision: Revision) {
        self.revision.fetch_max(revision, Relaxed);
    }

    pub(crate) fn on_connected(&self, connection: &Connection) {
        // A new cluster counts from 1. Stale reads and new watches would wait for the old revision.
        if lock(&self.lineage).is_replaced_by(connection) {
            self.revision.store(0, Relaxed);
        }
    }
}
