//! Tracks the blobs that the engine needs: those that a record names, until a later checkpoint is
//! durable.

use synod_engine::{Position, SmallMap};

use super::BlobPin;

/// Holds claims on the engine's current blobs and on those that a checkpoint is replacing.
#[derive(Default)]
pub(crate) struct Ledger {
    /// Blobs that the engine has learned of, and that no checkpoint has replaced since.
    known: SmallMap<u64, BlobPin>,
    /// Blobs that a checkpoint has replaced, each with the position of that checkpoint.
    replaced: Vec<(Position, BlobPin)>,
    /// Blobs received from peers in this turn. They are released unless a record names them in the
    /// same turn.
    offered: Vec<BlobPin>,
}

/// The error for a record that names a missing blob. This indicates a bug in the engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Missing(pub(crate) u64);

impl Ledger {
    /// Adds a blob that a record or a task gave to the engine.
    pub(crate) fn learned(&mut self, claim: BlobPin) {
        self.known.insert(claim.id(), claim);
    }

    /// Adds a blob from a peer, which the engine may not want.
    pub(crate) fn offered(&mut self, claim: Option<BlobPin>) {
        self.offered.extend(claim);
    }

    /// Releases the offered blobs at the end of a turn.
    pub(crate) fn decline(&mut self) {
        self.offered.clear();
    }

    /// The engine persisted a record that names `blob`.
    pub(crate) fn persisted(
        &mut self,
        position: Position,
        is_checkpoint: bool,
        blob: Option<u64>,
    ) -> Result<(), Missing> {
        if let Some(id) = blob {
            let claim = self.claim(id).ok_or(Missing(id))?;

            // A blob that is named again is needed again, even if a checkpoint had replaced it.
            self.replaced.retain(|(_, replaced)| replaced.id() != id);
            self.known.insert(id, claim);
        }

        // The other blobs stay claimed until this checkpoint is durable. After a crash before that,
        // the node starts from the previous one.
        if is_checkpoint {
            let replaced = self.known.extract_if(|id, _| Some(*id) != blob);
            self.replaced.extend(replaced.map(|(_, claim)| (position, claim)));
        }
        Ok(())
    }

    /// Returns another claim on a blob that the engine knows.
    pub(crate) fn claim(&self, id: u64) -> Option<BlobPin> {
        let mut others = self.replaced.iter().map(|(_, claim)| claim).chain(&self.offered);
        self.known.get(&id).or_else(|| others.find(|claim| claim.id() == id)).cloned()
    }

    /// Releases the blobs replaced by checkpoints up to position `durable`.
    pub(crate) fn durable(&mut self, durable: Position) {
        self.replaced.retain(|(position, _)| *position > durable);
    }
}

impl Drop for Ledger {
    /// Keeps all known blobs for the next start when the core exits or panics.
    fn drop(&mut self) {
        let replaced = self.replaced.drain(..).map(|(_, claim)| claim);
        std::mem::take(&mut self.known).into_values().chain(replaced).for_each(BlobPin::keep);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Instant;

    use super::*;
    use crate::blobs::Store;
    use crate::resources::disk::Room;

    fn store(dir: &Path) -> Store {
        Store::open(dir, Room::default(), |_| false).unwrap().0
    }

    fn blob(store: &Store, id: u64) -> BlobPin {
        let claim = store.part(id).unwrap();
        std::fs::write(claim.part_path(), "bytes").unwrap();
        claim.finish().unwrap();
        claim
    }

    fn left(store: &Store, dir: &Path) -> Vec<String> {
        store.sweep(Instant::now(), false);
        let names = std::fs::read_dir(dir).unwrap();
        let mut names: Vec<_> =
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.iter().map(|name| name.trim_start_matches('0').to_owned()).collect()
    }

    #[test]
    fn a_blob_goes_when_the_checkpoint_that_replaced_it_is_durable() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut ledger) = (store(dir.path()), Ledger::default());
        ledger.learned(blob(&store, 1));
        ledger.persisted(Position(1), true, Some(1)).unwrap();
        ledger.learned(blob(&store, 2));
        ledger.persisted(Position(2), true, Some(2)).unwrap();
        ledger.durable(Position(1));
        assert_eq!(left(&store, dir.path()), ["1", "2"]);
        ledger.durable(Position(2));
        assert_eq!(left(&store, dir.path()), ["2"]);
    }

    #[test]
    fn a_blob_that_a_record_of_the_same_batch_names_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut ledger) = (store(dir.path()), Ledger::default());
        ledger.learned(blob(&store, 1));
        ledger.learned(blob(&store, 2));
        ledger.persisted(Position(1), true, Some(1)).unwrap();
        ledger.persisted(Position(2), true, Some(2)).unwrap();
        ledger.durable(Position(2));
        assert_eq!(left(&store, dir.path()), ["2"]);
    }

    #[test]
    fn a_blob_that_is_offered_again_before_its_removal_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut ledger) = (store(dir.path()), Ledger::default());
        ledger.learned(blob(&store, 1));
        ledger.persisted(Position(1), true, Some(1)).unwrap();
        ledger.learned(blob(&store, 2));
        ledger.persisted(Position(2), true, Some(2)).unwrap();
        // A duplicate of the message: its blob is already stored, so no bytes are sent again.
        let again = store.whole(1).unwrap();
        ledger.durable(Position(2));
        assert_eq!(left(&store, dir.path()), ["1", "2"], "a message on its way needs it");
        ledger.learned(again);
        ledger.persisted(Position(3), true, Some(1)).unwrap();
        ledger.durable(Position(3));
        assert_eq!(left(&store, dir.path()), ["1"]);
    }

    #[test]
    fn a_blob_that_is_offered_and_not_wanted_goes() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut ledger) = (store(dir.path()), Ledger::default());
        ledger.offered(Some(blob(&store, 1)));
        ledger.offered(Some(blob(&store, 2)));
        ledger.persisted(Position(1), true, Some(2)).unwrap();
        ledger.decline();
        assert_eq!(left(&store, dir.path()), ["2"]);
    }

    #[test]
    fn current_blobs_outlive_the_ledger() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut ledger) = (store(dir.path()), Ledger::default());
        ledger.learned(blob(&store, 1));
        ledger.persisted(Position(1), true, Some(1)).unwrap();
        ledger.learned(blob(&store, 2));
        ledger.persisted(Position(2), true, Some(2)).unwrap();
        // The second checkpoint is not durable yet: the first counts for the next start.
        drop(ledger);
        assert_eq!(left(&store, dir.path()), ["1", "2"]);
    }

    #[test]
    fn a_record_that_names_a_missing_blob_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut ledger) = (store(dir.path()), Ledger::default());
        ledger.learned(blob(&store, 1));
        ledger.persisted(Position(1), true, None).unwrap();
        ledger.durable(Position(1));
        assert_eq!(ledger.persisted(Position(2), true, Some(1)), Err(Missing(1)));
        assert_eq!(left(&store, dir.path()), [""; 0]);
    }
}
