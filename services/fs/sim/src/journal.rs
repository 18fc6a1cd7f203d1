//! Drives a chunk server's journal on the simulated disk.

use std::rc::Rc;

use bytes::Bytes;
use synod_fs_core::server::journal::Shape;
use synod_fs_core::server::replicas::{Directory, Mode};
use synod_fs_namespace::chunks::{Fault, Handle, Medium, Stamp};

use crate::server::ChunkServer;

/// A half takes a few chunks, so that the journal is often full.
pub(crate) const SHAPE: Shape = Shape { page_bytes: 256, half_bytes: 1_024 };
const CHECKPOINT_INTERVAL_MS: u64 = 1_500;

impl ChunkServer {
    pub(crate) fn replay_journal(&self) {
        let count = || self.world.disk(self.id).handles().count();
        let count_before = count();
        let file = self.world.disk(self.id).journal();
        self.journal.borrow_mut().replay(&file, self).expect("simulated writes do not fail");
        self.world.cover(count() > count_before, "chunk restored from the journal");
    }

    pub(crate) fn append_to_journal(&self, handle: Handle, stamp: Stamp, contents: &Bytes) -> bool {
        let mut file = self.world.disk(self.id).journal();
        let is_appended = self.journal.borrow_mut().append(&mut file, handle, stamp, contents);
        self.world.cover(is_appended == Ok(false), "journal full");
        is_appended == Ok(true) && file.sync().is_ok()
    }

    pub(crate) fn sync_chunks(&self, handles: &[Handle]) -> Result<(), Fault> {
        // A chunk that was deleted needs no sync.
        for mut file in handles.iter().flat_map(|handle| self.open(*handle, Mode::Write)) {
            file.sync()?;
        }
        if handles.is_empty() { Ok(()) } else { self.sync() }
    }

    /// Other tasks and crashes come between the steps of a checkpoint.
    pub(crate) async fn make_checkpoints(self: Rc<Self>) {
        loop {
            self.world.sleep_ms(CHECKPOINT_INTERVAL_MS).await;
            let handles = self.journal.borrow_mut().begin_checkpoint();
            let Some(handles) = handles else { continue };
            self.world.sleep_ms(100).await;
            if self.sync_chunks(&handles).is_ok() {
                self.world.sleep_ms(100).await;
                let mut file = self.world.disk(self.id).journal();
                let ended = self.journal.borrow_mut().end_checkpoint(&mut file);
                ended.expect("simulated writes do not fail");
            }
        }
    }
}
