//! The marker in each volume, and the node's record of its volumes.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_engine::{FoundingId, NodeId, SmallMap};
use synod_io::file::write_durably;

use crate::SealedFile;
use crate::storage::sealed;

/// The file that names the owner of a volume.
pub const MARKER_FILE: &str = "volume.toml";
const RECORD_FILE: &str = "volumes.toml";

/// The owner of a volume. A repair or a recovery changes none of these fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    pub volume: String,
    pub node: NodeId,
    /// The node's founding, once it is known.
    pub founding: Option<FoundingId>,
    /// Identifies the folder in which the marker was written. In another one, it is a copy.
    pub inode: Option<String>,
    /// The number of times that the volume was copied to another folder, and used there.
    pub moves: u32,
}

/// Ids are text, since TOML's integers end at 2^63.
#[derive(Serialize, Deserialize)]
struct WrittenMarker {
    volume: String,
    node: String,
    founding: Option<String>,
    inode: Option<String>,
    #[serde(default)]
    moves: u32,
}

impl Marker {
    /// Reads the marker in `folder`.
    ///
    /// # Errors
    /// If it is absent, inaccessible or damaged.
    pub fn read(folder: &Path) -> io::Result<Self> {
        let text = sealed::read_verified(&folder.join(MARKER_FILE))?;
        let parse = || {
            let WrittenMarker { volume, node, founding, inode, moves } =
                toml::from_str(&text).ok()?;
            let founding = founding.map(|id| id.parse()).transpose().ok()?;
            Some(Self { volume, node: NodeId(node.parse().ok()?), founding, inode, moves })
        };
        parse().ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Writes the marker durably into `folder`.
    ///
    /// # Errors
    /// Any I/O error. The old marker then stays.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let written = WrittenMarker {
            volume: self.volume.clone(),
            node: self.node.0.to_string(),
            founding: self.founding.map(|id| id.to_string()),
            inode: self.inode.clone(),
            moves: self.moves,
        };
        let text = toml::to_string(&written).map_err(io::Error::other)?;
        write_durably(&folder.join(MARKER_FILE), sealed::seal(&text).as_bytes())
    }
}

/// The volumes that a node has marked, by name.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    node: String,
    pub(super) volumes: SmallMap<String, Row>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) path: String,
    /// Identifies the folder, in case it loses its marker.
    pub(super) inode: Option<String>,
    /// A marker with fewer [moves](Marker::moves) is that of an old copy.
    #[serde(default)]
    pub(super) moves: u32,
}

impl Record {
    /// Reads the file or its copy. If neither is usable, the record starts empty, as in an upgrade.
    pub(super) fn read(dir: &Path, node: NodeId) -> Self {
        let node = node.0.to_string();
        let own = |text: String| toml::from_str::<Self>(&text).ok().filter(|own| own.node == node);
        let record = sealed::read_verified(&dir.join(RECORD_FILE)).ok().and_then(own);
        let record = record.or_else(|| own(SealedFile::of_log(dir, RECORD_FILE).read_copy()?));
        record.unwrap_or(Self { node, volumes: SmallMap::new() })
    }

    pub(super) fn moves(&self, volume: &str) -> u32 {
        self.volumes.get(volume).map_or(0, |row| row.moves)
    }

    /// Brings the file and its copy up to date. After a failure, the next start tries again.
    pub(super) fn save(&self, dir: &Path) {
        let text = toml::to_string(self).expect("the record has only text");
        SealedFile::of_log(dir, RECORD_FILE).update(&text);
    }
}
