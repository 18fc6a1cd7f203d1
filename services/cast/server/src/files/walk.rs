//! Builds the manifest of the paths that the user named, including everything below folders.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::folder::checksum;
use super::list::Listed;
use super::manifest::{Attributes, Extension, Handling, Link, MAX_PATH_BYTES, Manifest, Tree};
use super::{Error, SendOptions, parts};

/// The entries found so far.
struct Walk {
    block_bytes: u16,
    files: Vec<Listed>,
    /// The local path of each file.
    paths: Vec<PathBuf>,
    tree: Tree,
    /// The entries that are still to be listed, with their paths at the receiver.
    pending: Vec<(PathBuf, String)>,
    /// The entries whose set-id bits receivers drop.
    set_id: Vec<PathBuf>,
}

/// Returns the manifest, and the local path of each of its files. Slow, because it reads each file
/// for its checksum.
pub(crate) fn list(
    named: &[PathBuf],
    options: &SendOptions,
    block_bytes: u16,
) -> Result<(Manifest, Vec<PathBuf>), Error> {
    let mut walk = Walk {
        block_bytes,
        files: Vec::new(),
        paths: Vec::new(),
        tree: Tree::default(),
        pending: Vec::new(),
        set_id: Vec::new(),
    };
    let mut names = BTreeSet::new();
    for path in named {
        // A link that the user named is followed. Links inside folders are sent as links.
        let metadata = fs::metadata(path).map_err(at(path))?;
        let name = top_name(path, &metadata).map_err(at(path))?;
        if !names.insert(name.clone()) {
            return Err(Error::Twice(name));
        }
        walk.add(path, name, &metadata)?;
        while let Some((path, name)) = walk.pending.pop() {
            walk.add(&path, name, &fs::symlink_metadata(&path).map_err(at(&path))?)?;
        }
    }

    let handling = if options.preserves_attributes {
        Handling::Preserved
    } else if walk.tree.folders.is_empty() {
        Handling::Single
    } else {
        Handling::Merged
    };
    let folders = walk.tree.folders.iter_mut().map(|(_, attributes)| attributes);
    for attributes in walk.tree.files.iter_mut().chain(folders) {
        attributes.handling = handling;
    }
    if let Some(first) = walk.set_id.first() {
        let (count, first) = (walk.set_id.len(), first.display());
        tracing::warn!("receivers drop the set-id bits of {count} entries, such as {first}");
    }

    let extension = Some(Extension::Tree(walk.tree));
    Ok((Manifest { files: walk.files, extension }, walk.paths))
}

impl Walk {
    fn add(&mut self, path: &Path, name: String, metadata: &Metadata) -> Result<(), Error> {
        let attributes = Attributes::of(metadata);
        if metadata.mode() & 0o6000 != 0 {
            self.set_id.push(path.into());
        }
        if name.len() > MAX_PATH_BYTES {
            return Err(at(path)(io::Error::other("its path is too long")));
        }

        // The type is checked before opening, because opening a pipe would block.
        if metadata.is_file() {
            let checksum =
                File::open(path).and_then(|file| checksum(&file, || ())).map_err(at(path))?;
            let (size_bytes, block_bytes) = (metadata.len(), self.block_bytes);
            self.files.push(Listed { name, size_bytes, checksum, block_bytes });
            self.paths.push(path.into());
            self.tree.files.push(attributes);
        } else if metadata.is_symlink() {
            let target = fs::read_link(path).map_err(at(path))?.into_os_string().into_vec();
            self.tree.links.push(Link { name, target, attributes });
        } else if metadata.is_dir() {
            let first = self.pending.len();
            for entry in fs::read_dir(path).map_err(at(path))? {
                let child = entry.map_err(at(path))?.path();
                let child_name = format!("{name}/{}", name_of(&child).map_err(at(&child))?);
                self.pending.push((child, child_name));
            }
            // The last is taken first, so this lists the entries in alphabetical order.
            self.pending[first..].sort_by(|one, other| other.1.cmp(&one.1));
            self.tree.folders.push((name, attributes));
        } else {
            let why = format!("it is {}; pack its folder with tar", special_kind(metadata));
            return Err(at(path)(io::Error::other(why)));
        }
        Ok(())
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::File { path: path.into(), error }
}

/// The name that a path from the user gets in the receiver's folder.
fn top_name(path: &Path, metadata: &Metadata) -> io::Result<String> {
    if !metadata.is_file() && !metadata.is_dir() {
        let (kind, path) = (special_kind(metadata), path.display());
        let advice = format!("send its contents as a stream: synod cast send - < {path}");
        return Err(io::Error::other(format!("it is not a regular file but {kind}; {advice}")));
    }
    // `.` and `..` do not show the folder's name.
    if path.file_name().is_some() { name_of(path) } else { name_of(&path.canonicalize()?) }
}

fn name_of(path: &Path) -> io::Result<String> {
    let why = match path.file_name().map(|name| name.to_str()) {
        None => "it has no name",
        Some(None) => "its name is not valid UTF-8",
        Some(Some(name)) if name.starts_with(parts::PREFIX) => {
            "its name is reserved for the partial files of receivers; if an interrupted transfer left it, it may be deleted"
        }
        Some(Some(name)) => return Ok(name.into()),
    };
    Err(io::Error::other(why))
}

fn special_kind(metadata: &Metadata) -> &'static str {
    match metadata.file_type() {
        kind if kind.is_fifo() => "a pipe",
        kind if kind.is_socket() => "a socket",
        _ => "a device",
    }
}
