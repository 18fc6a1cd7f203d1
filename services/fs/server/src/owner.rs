//! The file `owner`, which names the cluster and the node that a chunk directory belongs to.
//!
//! Handles and stamps mean the same on every node of a cluster, so any node may take over a
//! directory of its own cluster. The chunks of another cluster would be deleted as garbage.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use synod_engine::{ClusterId, NodeId};
use synod_io::file::write_durably;

pub(crate) const FILE: &str = "owner";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
}

/// The right of a node to a chunk directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The directory has no chunks, or those of this cluster.
    Certain,
    /// Only the cluster id differs, as after a `synod recover` that did not update the file, or the
    /// file is malformed.
    /// A replica with a stamp from the master's log proves that the chunks are this cluster's.
    Unproven,
}

impl Owner {
    /// Returns `None` if the file is missing or malformed.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let parse = || {
            let text = str::from_utf8(&bytes).ok()?;
            let (node, cluster) =
                text.trim_end().strip_prefix("node ")?.split_once(" of cluster ")?;
            let cluster = ClusterId(u64::from_str_radix(cluster, 16).ok()?);
            Some(Self { cluster, node: NodeId(node.parse().ok()?) })
        };
        Ok(parse())
    }

    /// Whether the file names this owner, except for one flipped bit.
    pub(crate) fn is_damaged_in(self, dir: &Path) -> bool {
        let found = fs::read(dir.join(FILE)).unwrap_or_default();
        let expected = format!("{self}\n");
        let flips =
            found.iter().zip(expected.bytes()).map(|(one, other)| (one ^ other).count_ones());
        found.len() == expected.len() && flips.sum::<u32>() == 1
    }

    pub(crate) fn write(self, dir: &Path) -> io::Result<()> {
        // A node must be able to start on a full disk.
        if Self::read(dir)? == Some(self) && !self.is_damaged_in(dir) {
            return Ok(());
        }
        write_durably(&dir.join(FILE), format!("{self}\n").as_bytes())?;
        // Root may run `synod recover`, but the node's user must be able to open this file for
        // writing. The call fails for other users, who own the file already.
        lchown(dir.join(FILE), Some(fs::metadata(dir)?.uid()), None).ok();
        Ok(())
    }

    /// Decides whether this node may use the chunks in `dir`. Changes nothing.
    pub(crate) fn claim(self, dir: &Path, node_dir: &Path) -> io::Result<Ownership> {
        let found = match Self::read(dir)? {
            Some(found) if found.cluster == self.cluster => return Ok(Ownership::Certain),
            None if self.is_damaged_in(dir) => return Ok(Ownership::Certain),
            // The file has no checksum, and ids that an operator has chosen may differ in one bit.
            Some(_) if self.is_damaged_in(dir) => return Ok(Ownership::Unproven),
            Some(found) if found.node == self.node && node_dir.join("log").exists() => {
                return Ok(Ownership::Unproven);
            }
            Some(found) => found.to_string(),
            // The file may be damaged in more than one bit.
            None if dir.join(FILE).exists() && node_dir.join("log").exists() => {
                return Ok(Ownership::Unproven);
            }
            None => "an unknown cluster".into(),
        };
        Err(io::Error::other(format!(
            "it holds the chunks of {found}, but this is {self}; nothing was changed; they may be \
             the last copies, so keep them, and set `dir` in fs.toml to another directory; if they \
             are from this cluster before a `synod recover`, write \"{self}\" into its file `owner`"
        )))
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node {} of cluster {:016x}", self.node.0, self.cluster.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_in_the_file_costs_a_node_its_chunks() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let owner = Owner { cluster: ClusterId(0x541a_b548_4aa9_7e54), node: NodeId(1) };
        let text = format!("{owner}\n").into_bytes();
        for bit in 0..8 * text.len() {
            let mut damaged = text.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(dir.join(FILE), damaged).unwrap();
            let is_foreign =
                Owner::read(dir).unwrap().is_some_and(|found| found.cluster != owner.cluster);
            assert_eq!(
                owner.claim(dir, dir).unwrap() == Ownership::Unproven,
                is_foreign,
                "bit {bit}"
            );
            owner.write(dir).unwrap();
            assert_eq!(fs::read(dir.join(FILE)).unwrap(), text, "bit {bit}");
        }

        Owner { cluster: ClusterId(7), ..owner }.write(dir).unwrap();
        assert!(owner.claim(dir, dir).is_err());
    }
}
