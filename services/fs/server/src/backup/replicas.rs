//! Reads the chunks of a stopped node. After a power cut, the newest may be only in its journal.

use std::ops::Range;

use bytes::Bytes;
use synod_fs_core::server::journal::Record;
use synod_fs_namespace::chunks::{Fault, Handle, Stamp};

use crate::Store;

pub(super) struct StoppedReplicas {
    store: Store,
    journaled: Vec<Record>,
}

impl StoppedReplicas {
    pub(super) fn new(store: Store) -> std::io::Result<Self> {
        Ok(Self { journaled: store.journal().records()?, store })
    }

    pub(super) fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        self.store.read(handle, stamp, range.clone()).or_else(|fault| {
            let is_wanted = |record: &&Record| (record.0, record.1) == (handle, stamp);
            let mut contents = self.journaled.iter().find(is_wanted).ok_or(fault)?.2.to_vec();
            // Beyond its end, a chunk reads as zeros.
            contents.resize(range.end as usize, 0);
            Ok(Bytes::from(contents).slice(range.start as usize..))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::journal::tests::{empty, start, write};

    #[test]
    fn a_chunk_that_is_only_in_the_journal_is_read_without_a_change() {
        let dir = tempfile::tempdir().unwrap();
        let store = start(dir.path());
        let chunk = write(&store, empty(1), b"contents");
        let path = store.directory().path_of(chunk.handle);
        std::fs::remove_file(&path).unwrap();
        drop(store);

        let store = Store::lock(&Config::read(dir.path()).unwrap()).unwrap();
        store.accept_provenance();
        let replicas = StoppedReplicas::new(store).unwrap();
        assert_eq!(replicas.read(chunk.handle, chunk.stamp, 3..9).unwrap(), "tents\0");
        assert_eq!(replicas.read(Handle(2), chunk.stamp, 0..1), Err(Fault::Stale));
        assert!(!path.exists());
    }
}
