//! The known peers and their incarnations, stored in `identity.toml`. A peer that lost its data
//! cannot pass for its earlier incarnation, which made promises.
//!
//! Writes block on the disk, so they run on threads that may block. They delay neither the core nor
//! the handshake of a known peer.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use synod_engine::{Incarnation, NodeId};
use synod_io::sync::lock;

use crate::Identity;

#[derive(Debug)]
pub(crate) struct KnownPeers {
    dir: PathBuf,
    folder_id: Option<(u64, u64)>,
    /// The contents of the file. Never locked during disk I/O.
    known: Mutex<Identity>,
    /// Locked while the file is written. True once the directory is released.
    writing: Mutex<bool>,
}

/// The result of [`KnownPeers::meet`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerMatch {
    /// The peer has its recorded incarnation, or is new and was just recorded.
    Known,
    /// The peer's incarnation changed: its directory was replaced.
    Replaced {
        /// The recorded incarnation.
        known: Incarnation,
    },
}

impl KnownPeers {
    /// Starts with the peers in `identity`, which was read from `dir`.
    pub(crate) fn new(dir: PathBuf, identity: Identity) -> Self {
        Self {
            folder_id: folder_id(&dir),
            dir,
            known: Mutex::new(identity),
            writing: Mutex::new(false),
        }
    }

    /// Compares `peer` with its recorded incarnation. A new peer is recorded durably, which may
    /// block.
    pub(crate) fn meet(&self, peer: NodeId, incarnation: Incarnation) -> io::Result<PeerMatch> {
        if let Some(peer_match) = self.recall(peer, incarnation) {
            return Ok(peer_match);
        }
        let closed = lock(&self.writing);
        if *closed {
            return Err(io::Error::other("the node stops"));
        }
        if let Some(peer_match) = self.recall(peer, incarnation) {
            return Ok(peer_match);
        }
        let next = self.known().with_peer(peer, incarnation);
        // A volume that was missing may have been mounted over the directory.
        if folder_id(&self.dir) != self.folder_id {
            return Err(io::Error::other("the data directory was exchanged"));
        }
        next.write(&self.dir)?;
        *self.known() = next;
        Ok(PeerMatch::Known)
    }

    /// The first incarnation of `peer` that this node saw. Does not block.
    pub(crate) fn first(&self, peer: NodeId) -> Option<Incarnation> {
        self.known().peer(peer)
    }

    /// Waits for a running write and forbids further ones. Called before the directory is unlocked.
    pub(crate) fn close(&self) {
        *lock(&self.writing) = true;
    }

    fn recall(&self, peer: NodeId, incarnation: Incarnation) -> Option<PeerMatch> {
        let known = self.known().peer(peer)?;
        let same = known == incarnation;
        Some(if same { PeerMatch::Known } else { PeerMatch::Replaced { known } })
    }

    fn known(&self) -> MutexGuard<'_, Identity> {
        lock(&self.known)
    }
}

/// The device and inode of `dir`.
fn folder_id(dir: &Path) -> Option<(u64, u64)> {
    dir.metadata().map(|metadata| (metadata.dev(), metadata.ino())).ok()
}

#[cfg(test)]
mod tests {
    use synod_engine::ClusterId;

    use super::*;
    use crate::Lock;

    fn known_peers(dir: &Path) -> (Lock, KnownPeers) {
        let lock = Lock::take(dir).unwrap();
        let identity = lock.identity(ClusterId(1), NodeId(1), None, false).unwrap();
        (lock, KnownPeers::new(dir.to_owned(), identity))
    }

    #[test]
    fn a_known_peer_does_not_wait_for_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let (_lock, known_peers) = known_peers(dir.path());
        assert_eq!(known_peers.meet(NodeId(2), Incarnation(7)).unwrap(), PeerMatch::Known);
        let slow_disk = known_peers.writing.lock().unwrap();
        assert_eq!(known_peers.meet(NodeId(2), Incarnation(7)).unwrap(), PeerMatch::Known);
        let replaced = PeerMatch::Replaced { known: Incarnation(7) };
        assert_eq!(known_peers.meet(NodeId(2), Incarnation(8)).unwrap(), replaced);
        drop(slow_disk);
    }

    #[test]
    fn no_peer_is_recorded_in_a_volume_that_was_mounted_later() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("node");
        let (_lock, known_peers) = known_peers(&dir);
        std::fs::rename(&dir, parent.path().join("hidden")).unwrap();
        std::fs::create_dir(&dir).unwrap();
        assert!(known_peers.meet(NodeId(2), Incarnation(7)).is_err());
        assert!(!dir.join("identity.toml").exists());
    }

    #[test]
    fn no_peer_is_recorded_after_the_directory_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let (_lock, known_peers) = known_peers(dir.path());
        let before = std::fs::read(dir.path().join("identity.toml")).unwrap();
        known_peers.close();
        assert!(known_peers.meet(NodeId(2), Incarnation(7)).is_err());
        assert_eq!(std::fs::read(dir.path().join("identity.toml")).unwrap(), before);
    }
}
