//! The description of a transfer that precedes its data: the file list, and what the files are part of.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};
use synod_io::mode;

use super::list::{self, Listed};
use super::message::Offer;
use super::parts;

/// Maximum length of one component of a path, and of a whole path, as on Linux.
const MAX_NAME_BYTES: usize = 255;
pub(crate) const MAX_PATH_BYTES: usize = 4_095;

/// Maximum size of a segment of a stream. Senders and receivers hold two segments in memory.
pub(crate) const MAX_SEGMENT_BYTES: usize = 16 << 20;

/// The contents of a transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Manifest {
    pub(crate) files: Vec<Listed>,
    /// `None` only from a sender of 0.1.6, whose files then have [`Attributes::PLAIN`].
    pub(crate) extension: Option<Extension>,
}

/// The structure that the files of a transfer belong to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Extension {
    Tree(Tree),
    /// The only file is a piece of a stream, which may have a name.
    Segment(Segment, Option<String>),
}

/// Folders, symbolic links and attributes. Paths are relative, with `/` between their components.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tree {
    /// The attributes of each file, in the order of the file list.
    pub(crate) files: Vec<Attributes>,
    /// Each folder comes after its parent.
    pub(crate) folders: Vec<(String, Attributes)>,
    pub(crate) links: Vec<Link>,
}

/// A symbolic link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) name: String,
    pub(crate) target: Vec<u8>,
    pub(crate) attributes: Attributes,
}

/// The permissions and the modification time of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "WireAttributes", into = "WireAttributes")]
pub(crate) struct Attributes {
    /// The source's permissions, with its set-id bits.
    mode: u32,
    pub(crate) handling: Handling,
    /// The modification time since 1970.
    pub(crate) seconds: i64,
    pub(crate) nanoseconds: u32,
}

/// The way in which a receiver applies [`Attributes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Handling {
    /// As `cp -p`: the copy gets the mode and the time.
    Preserved,
    /// The copy gets the time. The umask limits a new entry's mode, and an existing one's never widens.
    Merged,
    /// As `cp`: the umask limits a new file's mode, and an existing file keeps its own.
    Single,
}

/// [`Attributes`] as they are sent. Receivers of 0.1.6 accept no further field.
#[derive(Serialize, Deserialize)]
struct WireAttributes {
    /// The mode in the lower 16 bits, and the handling above them.
    mode_and_handling: u32,
    seconds: i64,
    nanoseconds: u32,
}

impl From<Attributes> for WireAttributes {
    fn from(Attributes { mode, handling, seconds, nanoseconds }: Attributes) -> Self {
        let code = match handling {
            Handling::Preserved => 0,
            Handling::Merged => 1,
            Handling::Single => 2,
        };
        Self { mode_and_handling: mode | code << 16, seconds, nanoseconds }
    }
}

impl From<WireAttributes> for Attributes {
    fn from(WireAttributes { mode_and_handling, seconds, nanoseconds }: WireAttributes) -> Self {
        let handling = match mode_and_handling >> 16 {
            0 => Handling::Preserved,
            1 => Handling::Merged,
            // An unknown code gets the handling that changes least.
            _ => Handling::Single,
        };
        Self { mode: mode_and_handling & 0o7777, handling, seconds, nanoseconds }
    }
}

/// The place of a transfer in a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// The number of earlier segments. The ids of a stream's transfers are consecutive.
    pub(crate) index: u32,
    pub(crate) is_last: bool,
    /// The sender's timeout for receivers, which receivers also apply to the sender.
    pub(crate) timeout_seconds: u32,
}

impl Attributes {
    /// The attributes of a file that is described by the list alone.
    pub(crate) const PLAIN: Self =
        Self { mode: 0o644, handling: Handling::Single, seconds: 0, nanoseconds: 0 };

    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self {
            mode: metadata.mode() & 0o7777,
            handling: Handling::Preserved,
            seconds: metadata.mtime(),
            nanoseconds: metadata.mtime_nsec() as u32,
        }
    }

    /// The mode of the copy, given that of the entry which has its name now.
    pub(crate) fn mode_of_copy(self, existing: Option<u32>) -> u32 {
        match (self.handling, existing) {
            (Handling::Preserved, _) => self.mode(),
            (Handling::Merged | Handling::Single, None) => mode::of_new(self.mode()),
            (Handling::Merged, Some(existing)) => mode::of_merged(self.mode(), existing),
            (Handling::Single, Some(existing)) => existing & 0o777,
        }
    }

    /// The source's permissions. Entries belong to the receiver's user, so a set-id
    /// bit would give that user's rights to any user who runs the file.
    pub(crate) fn mode(self) -> u32 {
        self.mode & 0o1777
    }
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match &self.extension {
            None => synod_codec::encode(&self.files, &mut bytes),
            Some(extension) => synod_codec::encode(&(&self.files, extension), &mut bytes),
        }
        bytes
    }

    /// Decodes the list of an offer. `None` if it is damaged, contradicts the offer, or has a path
    /// that could lead outside the receiver's folder.
    pub(crate) fn decode(bytes: &[u8], offer: &Offer) -> Option<Self> {
        if synod_codec::hash(bytes) != offer.list_checksum {
            return None;
        }
        let manifest = match synod_codec::decode(bytes) {
            Ok(files) => Self { files, extension: None },
            Err(_) => {
                let (files, extension) = synod_codec::decode(bytes).ok()?;
                Self { files, extension: Some(extension) }
            }
        };
        let fits_offer = manifest.files.iter().all(|file| file.block_bytes == offer.block_bytes)
            && list::starts(&manifest.files)?.1 == offer.blocks;
        (fits_offer && manifest.is_valid()).then_some(manifest)
    }

    fn is_valid(&self) -> bool {
        match &self.extension {
            None => has_valid_paths(&self.files, &Tree::default()),
            Some(Extension::Tree(tree)) => {
                tree.files.len() == self.files.len() && has_valid_paths(&self.files, tree)
            }
            Some(Extension::Segment(..)) => {
                matches!(&self.files[..], [only] if only.size_bytes <= MAX_SEGMENT_BYTES as u64)
            }
        }
    }

    /// The place in a stream, if this is a segment.
    pub(crate) fn segment(&self) -> Option<Segment> {
        match self.extension {
            Some(Extension::Segment(segment, _)) => Some(segment),
            Some(Extension::Tree(_)) | None => None,
        }
    }

    /// The name of the stream, if this is a segment of a named one.
    pub(crate) fn stream_name(&self) -> Option<&str> {
        match &self.extension {
            Some(Extension::Segment(_, name)) => name.as_deref(),
            Some(Extension::Tree(_)) | None => None,
        }
    }
}

/// Whether all paths differ, and each is a plain name at the top or in a listed folder. No path can
/// then lead through a listed link.
fn has_valid_paths(files: &[Listed], tree: &Tree) -> bool {
    let is_placed = |path: &str, folders: &BTreeSet<&str>| match path.rsplit_once('/') {
        Some((parent, name)) => {
            path.len() <= MAX_PATH_BYTES && folders.contains(parent) && is_name(name)
        }
        None => is_name(path),
    };
    let mut folders = BTreeSet::new();
    if !tree.folders.iter().all(|(path, _)| is_placed(path, &folders) && folders.insert(path)) {
        return false;
    }

    let mut taken = folders.clone();
    let links = tree.links.iter().map(|link| &link.name);
    let mut leaves = files.iter().map(|file| &file.name).chain(links);
    leaves.all(|path| is_placed(path, &folders) && taken.insert(path))
}

/// Whether `name` is one component of a path, and not that of a receiver's hidden file.
fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.len() <= MAX_NAME_BYTES
        && !name.contains(['/', '\0'])
        && !name.starts_with(parts::PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTRIBUTES: Attributes = Attributes { mode: 0o6755, ..Attributes::PLAIN };

    fn listed(name: &str) -> Listed {
        Listed { name: name.into(), size_bytes: 0, checksum: 0, block_bytes: 1_000 }
    }

    fn tree(folders: &[&str], links: &[&str], files: &[&str]) -> Manifest {
        let link =
            |name: &&str| Link { name: (*name).into(), target: "/".into(), attributes: ATTRIBUTES };
        let tree = Tree {
            files: vec![ATTRIBUTES; files.len()],
            folders: folders.iter().map(|name| ((*name).into(), ATTRIBUTES)).collect(),
            links: links.iter().map(link).collect(),
        };
        let files = files.iter().copied().map(listed).collect();
        Manifest { files, extension: Some(Extension::Tree(tree)) }
    }

    fn is_accepted(manifest: &Manifest) -> bool {
        let bytes = manifest.encode();
        let (list_bytes, list_checksum) = (bytes.len() as u64, synod_codec::hash(&bytes));
        let offer = Offer { list_bytes, list_checksum, blocks: 0, block_bytes: 1_000 };
        Manifest::decode(&bytes, &offer).inspect(|read| assert_eq!(read, manifest)).is_some()
    }

    #[test]
    fn names_stay_inside_the_folder() {
        let plain = |name| Manifest { files: vec![listed(name)], extension: None };
        for name in ["", ".", "..", "/", "/a", "a/b", "../a", "a/", "./a", "a\0", ".synod-cast-1"] {
            assert!(!is_accepted(&plain(name)), "{name:?}");
            assert!(!is_accepted(&tree(&[name], &[], &[])), "{name:?}");
            assert!(!is_accepted(&tree(&[], &[name], &[])), "{name:?}");
            assert!(!is_accepted(&tree(&["top"], &[], &[&format!("top/{name}")])), "{name:?}");
        }
        assert!(["a", "a b", "..a", ".hidden", "ä"].map(plain).iter().all(is_accepted));
    }

    #[test]
    fn every_entry_is_in_a_listed_folder_and_has_its_own_path() {
        assert!(is_accepted(&tree(&["a", "a/b"], &["a/link"], &["a/b/c", "d"])));
        assert!(!is_accepted(&tree(&[], &["link"], &["link/file"])));
        assert!(!is_accepted(&tree(&["a"], &["a"], &["a/file"])));
        assert!(!is_accepted(&tree(&["a/b", "a"], &[], &[])));
        assert!(!is_accepted(&tree(&[], &["a"], &["a"])));
        assert_eq!(ATTRIBUTES.mode(), 0o755);
    }

    #[test]
    fn attributes_are_sent_as_0_1_6_reads_them() {
        for (handling, sent) in [
            (Handling::Preserved, 0x0_0ded_u32),
            (Handling::Merged, 0x1_0ded),
            (Handling::Single, 0x2_0ded),
        ] {
            let attributes = Attributes { mode: 0o6755, handling, seconds: -7, nanoseconds: 9 };
            let mut bytes = Vec::new();
            synod_codec::encode(&attributes, &mut bytes);
            assert_eq!(synod_codec::decode(&bytes), Ok((sent, -7_i64, 9_u32)));
            assert_eq!(synod_codec::decode(&bytes), Ok(attributes));
        }
    }

    #[test]
    fn only_plain_files_are_encoded_as_a_bare_list() {
        let read = |manifest: &Manifest| synod_codec::decode::<Vec<Listed>>(&manifest.encode());
        let plain = Manifest { files: vec![listed("a")], extension: None };
        assert_eq!(read(&plain), Ok(plain.files));
        assert!(read(&tree(&[], &[], &["a"])).is_err());
    }
}
