//! The known peers and their incarnations, stored in `identity.toml`. A peer that lost its data
//! cannot pass for its earlier incarnation, which made promises.
//!
//! Writes block on the disk, so they run on threads that may block. They delay neither the core nor
//! the handshake of a known peer.

use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use synod_engine::{Incarnation, NodeId};

use crate::Identity;

/// The peers that this node has met.
#[derive(Debug)]
pub(crate) struct Acquaintances {
    dir: PathBuf,
    /// The contents of the file. Never locked during disk I/O.
    known: Mutex<Identity>,
    /// Locked while the file is written. True once the directory is released.
    writing: Mutex<bool>,
}

/// The result of [`Acquaintances::meet`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Acquaintance {
    /// The peer has its recorded incarnation, or is new and was just recorded.
    Known,
    /// The peer's incarnation changed: its directory was replaced.
    Replaced {
        /// The recorded incarnation.
        known: Incarnation,
    },
}

impl Acquaintances {
    /// Starts with the peers in `identity`, which was read from `dir`.
    pub(crate) fn new(dir: PathBuf, identity: Identity) -> Self {
        Self { dir, known: Mutex::new(identity), writing: Mutex::new(false) }
    }

    /// Compares `peer` with its recorded incarnation. A new peer is recorded durably, which may
    /// block.
    pub(crate) fn meet(&self, peer: NodeId, incarnation: Incarnation) -> io::Result<Acquaintance> {
        if let Some(acquaintance) = self.recall(peer, incarnation) {
            return Ok(acquaintance);
        }
        let closed = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if *closed {
            return Err(io::Error::other("the node stops"));
        }
        if let Some(acquaintance) = self.recall(peer, incarnation) {
            return Ok(acquaintance);
        }
        let next = self.known().with_peer(peer, incarnation);
        next.write(&self.dir)?;
        *self.known() = next;
        Ok(Acquaintance::Known)
    }

    /// The first incarnation of `peer` that this node saw. Does not block.
    pub(crate) fn first(&self, peer: NodeId) -> Option<Incarnation> {
        self.known().peer(peer)
    }

    /// Waits for a running write and forbids further ones. Called before the directory is unlocked.
    pub(crate) fn close(&self) {
        *self.writing.lock().unwrap_or_else(PoisonError::into_inner) = true;
    }

    fn recall(&self, peer: NodeId, incarnation: Incarnation) -> Option<Acquaintance> {
        let known = self.known().peer(peer)?;
        let same = known == incarnation;
        Some(if same { Acquaintance::Known } else { Acquaintance::Replaced { known } })
    }

    fn known(&self) -> MutexGuard<'_, Identity> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::ClusterId;

    use super::*;
    use crate::Lock;

    fn acquaintances(dir: &std::path::Path) -> (Lock, Acquaintances) {
        let lock = Lock::take(dir).unwrap();
        let identity = lock.identity(ClusterId(1), NodeId(1), None, false).unwrap();
        (lock, Acquaintances::new(dir.to_owned(), identity))
    }

    #[test]
    fn who_is_known_need_not_wait_for_who_is_being_written_down() {
        let dir = tempfile::tempdir().unwrap();
        let (_lock, acquaintances) = acquaintances(dir.path());
        assert_eq!(acquaintances.meet(NodeId(2), Incarnation(7)).unwrap(), Acquaintance::Known);
        let slow_disk = acquaintances.writing.lock().unwrap();
        assert_eq!(acquaintances.meet(NodeId(2), Incarnation(7)).unwrap(), Acquaintance::Known);
        let replaced = Acquaintance::Replaced { known: Incarnation(7) };
        assert_eq!(acquaintances.meet(NodeId(2), Incarnation(8)).unwrap(), replaced);
        drop(slow_disk);
    }

    #[test]
    fn nobody_is_written_down_once_the_directory_is_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let (_lock, acquaintances) = acquaintances(dir.path());
        let before = std::fs::read(dir.path().join("identity.toml")).unwrap();
        acquaintances.close();
        assert!(acquaintances.meet(NodeId(2), Incarnation(7)).is_err());
        assert_eq!(std::fs::read(dir.path().join("identity.toml")).unwrap(), before);
    }
}
