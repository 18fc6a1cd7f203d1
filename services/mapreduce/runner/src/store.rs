//! File operations that work alike on local paths and on `synod://HOST:PORT/PATH`. Every call blocks.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use synod_fs_client::{Change, Layout};

pub use crate::input::pattern::{Hidden, matches, split_list};
use crate::remote::{Remote, wait};

const SCHEME: &str = "synod://";
/// Size of the pieces of an upload.
const PIECE_BYTES: u64 = 8 << 20;

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Entry {
    pub path: PathBuf,
    pub is_folder: bool,
    /// The size of a file; 0 for a folder.
    pub bytes: u64,
    /// The number of copies of a file.
    pub copies: u8,
    pub mode: u32,
    /// The owner's name, or the id of a local user.
    pub owner: String,
    /// The group's name, or the id of a local group.
    pub group: String,
    /// The time of the last change, in seconds since 1970.
    pub modified_s: u64,
}

impl Entry {
    fn local(path: PathBuf, metadata: &fs::Metadata) -> Self {
        Self {
            path,
            is_folder: metadata.is_dir(),
            bytes: if metadata.is_dir() { 0 } else { metadata.len() },
            copies: 1,
            mode: metadata.mode() & 0o777,
            owner: metadata.uid().to_string(),
            group: metadata.gid().to_string(),
            modified_s: metadata.mtime().max(0) as u64,
        }
    }

    fn remote(path: PathBuf, status: &synod_fs_client::Status) -> Self {
        Self {
            path,
            is_folder: status.is_directory(),
            bytes: status.length(),
            copies: status.layout.map_or(0, |layout| layout.copies),
            mode: status.access.mode.into(),
            owner: status.access.owner.clone(),
            group: status.access.group.clone(),
            modified_s: status.modified_ms / 1_000,
        }
    }
}

/// Cuts the name of a remote file into `synod://NODES` and the path. `None` for a local file.
pub fn split_remote(name: &Path) -> Option<(&str, &str)> {
    let name = name.to_str()?;
    let slash = name.strip_prefix(SCHEME)?.find('/');
    Some(slash.map_or((name, "/"), |slash| name.split_at(SCHEME.len() + slash)))
}

/// The path of `name` in the folder that holds `path`. [`Path::with_file_name`] alone would shorten
/// `synod:///` to `synod:/`, which is a local path.
pub(crate) fn sibling(path: &Path, name: &str) -> PathBuf {
    match split_remote(path) {
        Some((nodes, within)) => {
            format!("{nodes}{}", Path::new(within).with_file_name(name).display()).into()
        }
        None => path.with_file_name(name),
    }
}

/// The local path of a `file:` URI. Any other name is returned unchanged.
pub fn without_file_scheme(name: &str) -> &str {
    let path = ["file://localhost", "file://", "file:"]
        .iter()
        .find_map(|scheme| name.strip_prefix(scheme));
    path.filter(|path| path.starts_with('/')).unwrap_or(name)
}

fn remote(path: &Path) -> io::Result<Option<(synod_fs_client::Client, synod_fs_client::Path)>> {
    Remote::named(path).map(|remote| remote.resolve()).transpose()
}

/// The metadata of a path, or `None` if nothing is there.
///
/// # Errors
/// If the file system cannot be asked.
pub fn find(path: &Path) -> io::Result<Option<Entry>> {
    if let Some((client, within)) = remote(path)? {
        return Ok(wait(client.find(&within))?.map(|status| Entry::remote(path.into(), &status)));
    }
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(Entry::local(path.into(), &metadata))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The entries of a folder, sorted by name. A local link has the metadata of its target, if any.
///
/// # Errors
/// If the folder cannot be read.
pub fn list(folder: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    if let Some((client, within)) = remote(folder)? {
        let listed = wait(client.list(&within))?;
        entries
            .extend(listed.iter().map(|(name, status)| Entry::remote(folder.join(name), status)));
    } else {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let metadata = fs::metadata(&path).or_else(|_| fs::symlink_metadata(&path))?;
            entries.push(Entry::local(path, &metadata));
        }
    }
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(entries)
}

/// Opens a file for reading.
///
/// # Errors
/// If the file cannot be opened.
pub fn open(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    Ok(match Remote::named(path) {
        Some(remote) => Box::new(remote.open()?),
        None => Box::new(fs::File::open(path)?),
    })
}

/// Opens a file for reading, and decompresses it if it is compressed.
///
/// # Errors
/// If the file cannot be opened.
pub fn open_decompressed(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    let (mut file, mut head) = (open(path)?, Vec::new());
    file.by_ref().take(16).read_to_end(&mut head)?;
    if crate::input::zlib::is_zlib(path, &head) {
        return Ok(Box::new(crate::input::zlib::Decoder::new(io::Cursor::new(head).chain(file))));
    }
    Ok(crate::input::Format::of_head(&head).decompress(io::Cursor::new(head).chain(file)))
}

/// Writes a file, which appears only when it is complete. A local link, pipe or device is written
/// to instead of being replaced.
///
/// # Errors
/// If the file exists and may not be replaced, or cannot be written.
pub fn write(path: &Path, content: &mut dyn Read, replace: bool) -> io::Result<()> {
    if find(path)?.is_some_and(|entry| entry.is_folder || !replace) {
        return Err(exists());
    }
    if fs::symlink_metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        return io::copy(content, &mut fs::File::create(path)?).map(drop);
    }
    let draft = sibling(path, &format!(".copying-{:016x}", synod_io::random::u64()));
    let written = write_new(&draft, content).and_then(|()| rename(&draft, path, replace));
    if written.is_err() {
        // The first failure is the one to report.
        remove(&draft, false, true).ok();
    }
    written
}

fn write_new(path: &Path, content: &mut dyn Read) -> io::Result<()> {
    let Some((client, within)) = remote(path)? else {
        return io::copy(content, &mut fs::File::create_new(path)?).map(drop);
    };
    let mut writer = wait(client.create(&within, Layout::default()))?.packing().writer(0);
    loop {
        let mut piece = Vec::new();
        if content.take(PIECE_BYTES).read_to_end(&mut piece)? == 0 {
            return wait(writer.finish());
        }
        wait(writer.write(piece.into()))?;
    }
}

/// Copies a file, or a folder with everything below it.
///
/// # Errors
/// If a file exists and may not be replaced, or anything cannot be read or written.
pub fn copy(from: &Path, to: &Path, replace: bool) -> io::Result<()> {
    if !find(from)?.ok_or_else(not_found)?.is_folder {
        return write(to, &mut open(from)?, replace);
    }
    let entries = list(from)?;
    make_folders(to)?;
    let copy = |entry: &Entry| {
        copy(&entry.path, &to.join(entry.path.file_name().unwrap_or_default()), replace)
    };
    entries.iter().try_for_each(copy)
}

/// Creates a folder and its missing parents, unless it exists.
///
/// # Errors
/// If the folder cannot be created.
pub fn make_folders(path: &Path) -> io::Result<()> {
    match remote(path)? {
        Some((client, within)) => wait(client.make_directory(&within)),
        None => fs::create_dir_all(path),
    }
}

/// Moves a file or folder within one file system.
///
/// # Errors
/// If the target exists and may not be replaced, or is in another file system.
pub fn rename(from: &Path, to: &Path, replace: bool) -> io::Result<()> {
    if split_remote(from).map(|(nodes, _)| nodes) != split_remote(to).map(|(nodes, _)| nodes) {
        return Err(io::Error::other("the target is in another file system"));
    }
    match remote(from)?.zip(remote(to)?) {
        Some(((client, from), (_, to))) => {
            wait(client.change(&from, Change::Rename { to, replace }))
        }
        None if !replace && to.symlink_metadata().is_ok() => Err(exists()),
        None => fs::rename(from, to),
    }
}

/// Removes a file or folder. In synod's file system it goes to the trash, unless `skips_trash`.
///
/// # Errors
/// If it cannot be removed, or is a folder with entries and `recursive` is false.
pub fn remove(path: &Path, recursive: bool, skips_trash: bool) -> io::Result<()> {
    let Some((client, within)) = remote(path)? else {
        return match (fs::symlink_metadata(path)?.is_dir(), recursive) {
            (true, true) => fs::remove_dir_all(path),
            (true, false) => fs::remove_dir(path),
            (false, _) => fs::remove_file(path),
        };
    };
    wait(client.change(&within, Change::Delete { recursive }))?;
    if skips_trash { wait(client.change(&within, Change::Purge)) } else { Ok(()) }
}

/// The error for a missing file, in the words that scripts look for.
pub fn not_found() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "No such file or directory")
}

/// The error for a name that is taken, in the words that scripts look for.
pub fn exists() -> io::Error {
    io::Error::new(ErrorKind::AlreadyExists, "File exists")
}
