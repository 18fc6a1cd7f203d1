//! A receiver's folder: gives verified parts their names and attributes, and creates folders and links.
//!
//! No symbolic link below the folder is ever followed. Each path is opened one component at a time,
//! and changes go through the open descriptors, so a link that appears meanwhile redirects nothing.
//! Every method blocks.

use std::collections::BTreeSet;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rustix::fs::{self as at, AtFlags, Mode, OFlags, Timespec, Timestamps};
use rustix::io::Errno;
use synod_codec::Hash;
use synod_io::mode;
use synod_io::socket::own_uid;
use synod_io::sync::lock;

use super::list::Listed;
use super::manifest::{Attributes, Handling, Link, Tree};
use super::parts::{self, part};

/// Held while a part moves to its name. Two transfers of one file share the part, and the second
/// must find either the part or the file.
static MOVING: Mutex<()> = Mutex::new(());

/// The set-user-id and set-group-id bits. On a folder they grant no rights, but choose the group of
/// new entries, so a folder keeps those that it has at the receiver.
const SET_ID: u32 = 0o6000;

const WRITABLE_BY_ALL: u32 = 0o002;

/// The path of an entry that could not be created, and the reason.
pub(crate) type Failure = (String, String);

/// A count of lookups and reads, which distinguishes a busy disk from one that hangs. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Steps(Arc<AtomicU64>);

impl Steps {
    fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The folder that a receiver writes to.
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    root: File,
    steps: Steps,
    /// Whether the transfer ends with `finish_tree`, which syncs the names of all its files.
    pub(crate) has_tree: bool,
    /// The paths of the folders that every user could write to when the transfer began.
    public: Mutex<BTreeSet<String>>,
}

impl Folder {
    pub(crate) fn open(path: &Path, steps: Steps) -> io::Result<Self> {
        let root = File::open(path);
        // A drop folder may be writable without being readable.
        #[cfg(target_os = "linux")]
        let root = root.or_else(|_| {
            at::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
                .map(File::from)
        });
        Ok(Self {
            path: path.into(),
            root: root?,
            steps,
            has_tree: false,
            public: Mutex::default(),
        })
    }

    /// Opens the folder that holds `path`. Returns it with the last component.
    fn parent<'a>(&self, path: &'a str) -> io::Result<(File, &'a str)> {
        self.steps.add();
        let mut components = path.split('/');
        let name = components.next_back().unwrap_or(path);
        let mut folder = self.root.try_clone()?;
        for component in components {
            folder = open(&folder, component, OFlags::DIRECTORY)?;
        }
        Ok((folder, name))
    }

    /// Opens or creates the part of a file for writing. The part is private, because the file's own
    /// folder may be.
    pub(crate) fn create_part(&self, listed: &Listed) -> io::Result<File> {
        let flags = OFlags::CREATE | OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file =
            File::from(at::openat(&self.root, part(listed), flags, Mode::RUSR | Mode::WUSR)?);

        // An earlier transfer may have left the part with wider permissions.
        if file.metadata()?.mode() & 0o077 != 0 {
            // File systems such as FAT have no permissions, and refuse this.
            file.set_permissions(Permissions::from_mode(0o600)).ok();
        }
        Ok(file)
    }

    /// Removes the part of a file, and its note.
    pub(crate) fn remove_part(&self, listed: &Listed) {
        for name in [parts::note(listed), part(listed)] {
            // Either may not exist. The sweep at the end of the transfer reports other errors.
            at::unlinkat(&self.root, name, AtFlags::empty()).ok();
        }
    }

    /// Whether the file is there already. If so, it gets the attributes.
    pub(crate) fn keep(&self, listed: &Listed, attributes: Attributes) -> bool {
        let check = || -> io::Result<bool> {
            let (folder, name) = self.parent(&listed.name)?;
            // Opening a device can have effects, so the type is checked first.
            if replaced(&folder, name).is_none() {
                return Ok(false);
            }
            let file = open(&folder, name, OFlags::empty())?;
            let metadata = file.metadata()?;
            if !has_contents(&file, &metadata, listed, &self.steps)? {
                return Ok(false);
            }
            let mode = attributes.mode_of_copy(Some(metadata.mode()));
            if attributes.handling == Handling::Single || is_current(&metadata, mode, attributes) {
                return Ok(true);
            }
            // The file's other name may be outside the folder, so the file is replaced instead.
            if metadata.nlink() > 1 {
                return Ok(false);
            }
            mode::set(&file, mode)?;
            at::futimens(&file, &times(attributes))?;
            Ok(true)
        };
        check().unwrap_or(false)
    }

    /// Verifies the part of a file that has all its blocks, and gives it the file's name.
    pub(crate) fn place(
        &self,
        listed: &Listed,
        attributes: Attributes,
        is_synced: bool,
    ) -> io::Result<()> {
        let mut placed = self.place_part(listed, attributes, is_synced);
        if placed.is_err() {
            // Another transfer of the same file shares the part, and may have renamed it first.
            drop(lock(&MOVING));
            if !self.path.join(part(listed)).exists() && self.keep(listed, attributes) {
                placed = Ok(());
            }
        }
        // A small file has no note.
        at::unlinkat(&self.root, parts::note(listed), AtFlags::empty()).ok();
        placed
    }

    fn place_part(
        &self,
        listed: &Listed,
        attributes: Attributes,
        is_synced: bool,
    ) -> io::Result<()> {
        // An empty file has no blocks, so its part does not exist yet.
        let part = part(listed);
        let file = match listed.size_bytes {
            0 => self.create_part(listed)?,
            _ => open(&self.root, &part, OFlags::empty())?,
        };
        if !has_contents(&file, &file.metadata()?, listed, &self.steps)? {
            at::unlinkat(&self.root, &part, AtFlags::empty())?;
            let what = "its checksum is wrong: did it change while it was sent? Send it again";
            return Err(io::Error::other(what));
        }
        // Without this sync, a power cut could leave an empty file in place of the old one.
        if is_synced {
            file.sync_all()?;
        }

        // The part moves to the file's folder before its permissions widen, because that folder
        // may be what keeps other users out.
        let (folder, name) = self.parent(&listed.name)?;
        let moving = lock(&MOVING);
        at::renameat(&self.root, &part, &folder, &part)?;
        let permitted = self.apply(&file, &listed.name, replaced(&folder, name), attributes);
        if let Err(error) =
            permitted.and_then(|()| Ok(at::renameat(&folder, &part, &folder, name)?))
        {
            at::unlinkat(&folder, &part, AtFlags::empty()).ok();
            return Err(error);
        }
        drop(moving);

        if is_synced && !self.has_tree {
            sync_entries(&folder)?;
        }
        Ok(())
    }

    /// Gives a part the owner, mode and time with which it becomes `path`, in place of the file `old`.
    fn apply(
        &self,
        file: &File,
        path: &str,
        old: Option<at::Stat>,
        attributes: Attributes,
    ) -> io::Result<()> {
        let is_single = attributes.handling == Handling::Single;
        #[allow(clippy::useless_conversion, reason = "the field has 16 bits on macOS")]
        let mode = attributes.mode_of_copy(old.map(|old| old.st_mode.into()));
        match old {
            Some(old) if old.st_uid == own_uid() || self.is_protected(path) => {
                mode::take_over(file, old.st_uid, old.st_gid, mode)?;
            }
            // File systems such as FAT have no permissions. Elsewhere, a failure leaves the file private.
            _ if is_single => drop(mode::set(file, mode & attributes.mode_of_copy(None))),
            // The user who put the old file there must not choose the rights of the new one.
            _ => mode::set(file, mode & attributes.mode_of_copy(None))?,
        }
        if !is_single {
            at::futimens(file, &times(attributes))?;
        }
        Ok(())
    }

    /// Whether the owner of an existing file can be trusted. Below a folder like /tmp, any user
    /// could create the path first, and so get a private file.
    fn is_protected(&self, path: &str) -> bool {
        let public = lock(&self.public);
        let mut folders = path.match_indices('/').map(|(end, _)| &path[..end]);
        self.root.metadata().is_ok_and(|root| root.mode() & WRITABLE_BY_ALL == 0)
            && folders.all(|folder| !public.contains(folder))
    }

    /// Creates a folder, replacing a file or link of that name. Until `finish_tree`, its owner may
    /// fill it, and other users have no right that they lack before or after.
    pub(crate) fn make_folder(&self, path: &str, attributes: Attributes) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        let folder = match open(&parent, name, OFlags::DIRECTORY) {
            Ok(folder) => folder,
            Err(errno @ (Errno::NOENT | Errno::NOTDIR | Errno::LOOP)) => {
                if errno != Errno::NOENT {
                    at::unlinkat(&parent, name, AtFlags::empty())?;
                }
                match at::mkdirat(&parent, name, Mode::RWXU) {
                    // Only a preserved mode can widen later, so any other is set from the start.
                    Ok(()) if attributes.handling != Handling::Preserved => {
                        let folder = open(&parent, name, OFlags::DIRECTORY)?;
                        let inherited = folder.metadata()?.mode() & SET_ID;
                        mode::set(&folder, attributes.mode_of_copy(None) | inherited | 0o700)?;
                        folder
                    }
                    // Another transfer may be creating the same folder.
                    Ok(()) | Err(Errno::EXIST) => return Ok(()),
                    Err(errno) => return Err(errno.into()),
                }
            }
            Err(errno) => return Err(errno.into()),
        };
        let before = folder.metadata()?.mode();
        // The new mode may close the folder, but does not remove what others have put there.
        if before & WRITABLE_BY_ALL != 0 {
            lock(&self.public).insert(path.to_owned());
        }
        let after = attributes.mode_of_copy(Some(before));
        let opened = mode::set(&folder, before & (after | SET_ID | 0o1000) | 0o700);
        // Another user's folder cannot be changed, and need not be if it has its final mode.
        if before & 0o1777 == after { Ok(()) } else { opened }
    }

    /// Creates the links, gives the folders their attributes, and syncs each folder once. Must come
    /// after the files.
    pub(crate) fn finish_tree(&self, tree: &Tree, is_synced: bool) -> Vec<Failure> {
        let links = tree.links.iter().map(|link| (&link.name, self.make_link(link)));
        // A parent comes after its children, because it may end up closed even to its owner.
        let folders = tree.folders.iter().rev().map(|(path, attributes)| {
            let finish = || -> io::Result<()> {
                let (parent, name) = self.parent(path)?;
                let folder = open(&parent, name, OFlags::DIRECTORY)?;
                apply_to_folder(&folder, *attributes)?;
                if is_synced {
                    sync_entries(&folder)?;
                }
                Ok(())
            };
            (path, finish())
        });
        let failed = |(path, result): (&String, io::Result<()>)| {
            result.err().map(|error| (path.clone(), error.to_string()))
        };
        let mut failures: Vec<Failure> = links.chain(folders).filter_map(failed).collect();

        // Every other parent is a folder of the tree, and was synced above.
        if is_synced && let Err(error) = sync_entries(&self.root) {
            failures.push((".".into(), error.to_string()));
        }
        failures
    }

    /// Creates a link, replacing a file or link of that name in one step.
    fn make_link(&self, link: &Link) -> io::Result<()> {
        let (folder, name) = self.parent(&link.name)?;
        let temporary = format!("{}{:016x}.link", parts::PREFIX, synod_io::random::u64());
        at::symlinkat(&link.target[..], &folder, &temporary)?;
        let named =
            at::utimensat(&folder, &temporary, &times(link.attributes), AtFlags::SYMLINK_NOFOLLOW)
                .and_then(|()| at::renameat(&folder, &temporary, &folder, name));
        if named.is_err() {
            at::unlinkat(&folder, &temporary, AtFlags::empty()).ok();
        }
        Ok(named?)
    }
}

/// Opens an entry of a folder for reading. Fails if it is a link, and does not wait if it is a pipe.
fn open(folder: &File, name: &str, flags: OFlags) -> Result<File, Errno> {
    let flags = flags | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    at::openat(folder, name, flags, Mode::empty()).map(File::from)
}

/// Makes the entries of a folder durable, where that is possible.
fn sync_entries(folder: &File) -> io::Result<()> {
    match folder.sync_all() {
        // A drop folder is open only as a path, and some network file systems sync no folders.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::BADF | Errno::INVAL)) => {
            Ok(())
        }
        synced => synced,
    }
}

/// The status of the regular file that has this name now.
fn replaced(folder: &File, name: &str) -> Option<at::Stat> {
    let stat = at::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    at::FileType::from_raw_mode(stat.st_mode).is_file().then_some(stat)
}

fn apply_to_folder(folder: &File, attributes: Attributes) -> io::Result<()> {
    let present = folder.metadata()?.mode();
    mode::set(folder, attributes.mode_of_copy(Some(present)) | present & SET_ID)?;
    match at::futimens(folder, &times(attributes)) {
        // Only the owner may set the time, but a shared folder is usable without it.
        Ok(()) | Err(Errno::PERM) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn times(attributes: Attributes) -> Timestamps {
    let tv_nsec = attributes.nanoseconds.into();
    Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: at::UTIME_OMIT },
        last_modification: Timespec { tv_sec: attributes.seconds, tv_nsec },
    }
}

fn is_current(metadata: &Metadata, mode: u32, wanted: Attributes) -> bool {
    metadata.mode() & 0o7777 == mode
        && (metadata.mtime(), metadata.mtime_nsec()) == (wanted.seconds, wanted.nanoseconds.into())
}

fn has_contents(
    file: &File,
    metadata: &Metadata,
    listed: &Listed,
    steps: &Steps,
) -> io::Result<bool> {
    Ok(metadata.is_file()
        && metadata.len() == listed.size_bytes
        && checksum(file, || steps.add())? == listed.checksum)
}

/// The checksum of a file, from its current position to its end.
pub(crate) fn checksum(mut file: &File, on_read: impl Fn()) -> io::Result<u64> {
    let (mut hash, mut buffer) = (Hash::default(), vec![0; 256 << 10]);
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(hash.finish()),
            Ok(length) => {
                hash.update(&buffer[..length]);
                on_read();
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
