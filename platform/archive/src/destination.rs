//! Creates files, folders and links below one folder, within a size limit.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The size that every entry counts as, in addition to its contents.
const ENTRY_BYTES: u64 = 512;
const BUFFER_BYTES: usize = 256 << 10;
/// Maximum links that one path leads through, as on Linux.
const MAX_LINKS: u32 = 40;

/// A folder that receives files. Every method blocks.
///
/// Paths are relative to the folder. A path with `..`, or through a link that leads outside, is an
/// error. Links themselves may point anywhere. Existing files and links are replaced, never written
/// through. Set-user-id, set-group-id and sticky bits are dropped.
#[derive(Debug)]
pub struct Destination {
    root: PathBuf,
    room_bytes: u64,
    reserved: &'static [&'static str],
    is_cancelled: Arc<AtomicBool>,
    buffer: Vec<u8>,
}

impl Destination {
    /// Uses an existing folder. Writing more than `max_bytes` fails with [`ErrorKind::QuotaExceeded`].
    pub fn new(folder: &Path, max_bytes: u64) -> Self {
        Self {
            root: folder.into(),
            room_bytes: max_bytes,
            reserved: &[],
            is_cancelled: Arc::default(),
            buffer: vec![0; BUFFER_BYTES],
        }
    }

    /// Refuses these names at the top of the folder.
    pub fn reserving(self, reserved: &'static [&'static str]) -> Self {
        Self { reserved, ..self }
    }

    /// Makes all writing fail once another thread sets `is_cancelled`.
    pub fn cancelled_by(self, is_cancelled: Arc<AtomicBool>) -> Self {
        Self { is_cancelled, ..self }
    }

    /// Creates a file with these contents, and any missing folders above it.
    /// Fails if the path is refused, the limit is reached, or reading or writing fails.
    pub fn write(&mut self, path: &Path, mode: u32, mut contents: impl Read) -> io::Result<File> {
        let path = self.vacate(path)?;
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        loop {
            let count = contents.read(&mut self.buffer)?;
            if count == 0 {
                file.set_permissions(Permissions::from_mode(mode & 0o777))?;
                return Ok(file);
            }
            self.charge(count as u64)?;
            file.write_all(&self.buffer[..count])?;
        }
    }

    /// Creates a folder. Its owner keeps all rights, so that it can be filled and removed.
    pub(crate) fn make_folder(&mut self, path: &Path, mode: u32) -> io::Result<()> {
        self.charge(ENTRY_BYTES)?;
        let folder = self.resolve_folder(path)?;
        if folder == self.root {
            return Ok(());
        }
        fs::set_permissions(folder, Permissions::from_mode(mode & 0o777 | 0o700))
    }

    pub(crate) fn symlink(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        symlink(target, self.vacate(path)?)
    }

    /// Gives the earlier entry `original` a second name.
    pub(crate) fn hard_link(&mut self, path: &Path, original: &Path) -> io::Result<()> {
        let original = self.resolve(original)?;
        // tar writes a link to itself for a file that was named twice.
        if self.resolve(path)? == original {
            return Ok(());
        }
        fs::hard_link(original, self.vacate(path)?)
    }

    fn charge(&mut self, bytes: u64) -> io::Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("cancelled"));
        }
        let exceeded = || io::Error::new(ErrorKind::QuotaExceeded, "the size limit is reached");
        self.room_bytes = self.room_bytes.checked_sub(bytes).ok_or_else(exceeded)?;
        Ok(())
    }

    /// Resolves `path`, and removes the file or link that is there.
    fn vacate(&mut self, path: &Path) -> io::Result<PathBuf> {
        self.charge(ENTRY_BYTES)?;
        let path = self.resolve(path)?;
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(path),
        }
    }

    /// The path of an entry without links. Its last component is not followed.
    fn resolve(&mut self, path: &Path) -> io::Result<PathBuf> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or_else(leads_outside)?;
        let folder = self.resolve_folder(parent)?;
        self.child(&folder, Path::new(name))
    }

    /// The path of a folder without links, which is created if it is missing. Links are followed here
    /// and not by the system, so the folders above the destination need not be accessible.
    fn resolve_folder(&mut self, path: &Path) -> io::Result<PathBuf> {
        if path.components().any(|component| component == Component::ParentDir) {
            return Err(leads_outside());
        }
        let (mut folder, mut rest, mut links) = (self.root.clone(), path.to_owned(), 0);
        loop {
            let mut components = rest.components();
            let (component, mut next) = (components.next(), components.as_path().to_owned());
            match component {
                None => return Ok(folder),
                Some(Component::CurDir) => {}
                Some(Component::ParentDir) if folder != self.root => drop(folder.pop()),
                Some(Component::Normal(name)) => {
                    let child = self.child(&folder, Path::new(name))?;
                    match fs::symlink_metadata(&child) {
                        Ok(metadata) if metadata.is_dir() => folder = child,
                        Ok(metadata) if metadata.is_symlink() && links < MAX_LINKS => {
                            (next, links) = (fs::read_link(child)?.join(next), links + 1);
                        }
                        Ok(_) => return Err(ErrorKind::NotADirectory.into()),
                        Err(_) => {
                            self.charge(ENTRY_BYTES)?;
                            fs::create_dir(&child)?;
                            folder = child;
                        }
                    }
                }
                Some(_) => return Err(leads_outside()),
            }
            rest = next;
        }
    }

    fn child(&self, folder: &Path, name: &Path) -> io::Result<PathBuf> {
        if folder == self.root && self.reserved.iter().any(|reserved| name == Path::new(reserved)) {
            let why = format!("the name {} is reserved", name.display());
            return Err(io::Error::new(ErrorKind::InvalidInput, why));
        }
        Ok(folder.join(name))
    }
}

fn leads_outside() -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, "the path leads outside the destination")
}
