//! The file `rejected-GROUP`, which exists while the snapshot or the log of a group may rebuild a state
//! that differs from the majority's. A node that starts with it does not serve that state. The file
//! `disputed-GROUP` likewise records a dispute, and `copied-GROUP` that the replica is a copy.
//!
//! Each holds one frame: the cluster, the directory's incarnation, and the other members concerned.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::BytesMut;
use synod_codec::{decode, encode, frame};
use synod_engine::{ClusterId, GroupId, Incarnation, NodeId};
use synod_io::file::write_durably;

use crate::Identity;

/// The kind of the frame.
const MARKER: u8 = 1;
const MAX_BYTES: usize = 64 << 10;

type Owner = (ClusterId, Incarnation);

#[derive(Clone)]
pub(crate) struct Marker {
    path: PathBuf,
    owner: Owner,
}

impl Marker {
    pub(super) fn new(dir: &Path, name: &str, group: GroupId, identity: &Identity) -> Self {
        let path = dir.join(format!("{name}-{}", group.0));
        Self { path, owner: (identity.cluster, identity.incarnation) }
    }

    /// The members in the file, if it exists. There are none if it is damaged.
    pub(super) fn read(&self) -> io::Result<Option<Vec<NodeId>>> {
        let mut bytes = match fs::read(&self.path) {
            Ok(bytes) => BytesMut::from(&bytes[..]),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let frame = frame::read(&mut bytes, MAX_BYTES).ok().flatten();
        match frame.and_then(|frame| decode::<(Owner, Vec<NodeId>)>(&frame.payload).ok()) {
            Some((owner, majority)) if owner == self.owner => Ok(Some(majority)),
            // The node has rejoined without that state, or an operator has founded a cluster on it.
            Some(_) => self.remove().map(|()| None),
            None => Ok(Some(Vec::new())),
        }
    }

    pub(super) fn write(&self, majority: &[NodeId]) -> io::Result<()> {
        let mut bytes = Vec::new();
        frame::write(MARKER, 0, &mut bytes, |out| encode(&(self.owner, majority), out));
        write_durably(&self.path, &bytes)
    }

    /// The removal is not synced. If it is lost, the replica is only replaced once more.
    pub(super) fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
