//! A key file on disk: creating it, rotating it, and following its changes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, mem};

use synod_io::file::{PRIVATE_MODE, Replacement};
use synod_io::sync::lock;

use crate::keys::{Keys, Role};

/// Interval at which a file in use is read again.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum size of a key file, which leaves room for comments.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The reason why a key file cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file cannot be read or written.
    #[error("cannot read or write the key file {}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// The file is not a key file.
    #[error("{} is not a key file: {reason}; copy the group's file from another machine, or make the key of a new group with `synod key create FILE`", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The first fault that was found.
        reason: String,
    },
}

/// The key of a group. Clones share it.
///
/// The file is read again once a second while it is in use, so a rotation needs no restart. If the
/// file becomes unusable, the last keys stay in use and a warning is logged.
#[derive(Clone)]
pub struct KeyFile {
    path: PathBuf,
    loaded: Arc<Mutex<Loaded>>,
}

struct Loaded {
    keys: Keys,
    read_at: Instant,
    is_failing: bool,
}

impl KeyFile {
    /// Reads a key file.
    ///
    /// # Errors
    /// If the file cannot be read or is malformed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        Ok(Self::with(path, read(path)?))
    }

    /// Writes a new key to a file that only its owner can read.
    ///
    /// # Errors
    /// If the file exists or cannot be written.
    pub fn create(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let keys = Keys::random();
        let failed = |error| Error::Io { path: path.into(), error };
        let mut options = OpenOptions::new();
        let mut file =
            options.write(true).create_new(true).mode(PRIVATE_MODE).open(path).map_err(failed)?;
        if let Err(error) = file.write_all(keys.to_text().as_bytes()).and_then(|()| file.sync_all())
        {
            // An empty file would make the next attempt fail too.
            fs::remove_file(path).ok();
            return Err(failed(error));
        }
        Ok(Self::with(path, keys))
    }

    /// Takes the next of the three steps of a rotation: add a next key, make it active, remove the
    /// previous key. Every machine needs the result before the following step.
    ///
    /// # Errors
    /// If the file cannot be read or replaced.
    pub fn rotate(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let keys = read(path)?.rotated();
        replace(path, &keys).map_err(|error| Error::Io { path: path.into(), error })?;
        Ok(Self::with(path, keys))
    }

    /// The role and a short public fingerprint of each key, the active one first.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<(Role, String)> {
        fingerprints(&self.keys(Instant::now()))
    }

    /// For another protocol than [`Guard`](crate::Guard)'s: a secret for `purpose` from each key, the
    /// active one first.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> Vec<[u8; 32]> {
        self.keys(Instant::now()).all().map(|(_, key)| key.derive(purpose, &[])).collect()
    }

    fn with(path: &Path, keys: Keys) -> Self {
        let loaded = Loaded { keys, read_at: Instant::now(), is_failing: false };
        Self { path: path.into(), loaded: Arc::new(Mutex::new(loaded)) }
    }

    pub(crate) fn keys(&self, now: Instant) -> Keys {
        let mut loaded = lock(&self.loaded);
        if now < loaded.read_at + RELOAD_INTERVAL {
            return loaded.keys.clone();
        }
        loaded.read_at = now;
        let result = read(&self.path);
        let was_failing = mem::replace(&mut loaded.is_failing, result.is_err());
        match result {
            Ok(keys) if keys != loaded.keys => {
                let names = fingerprints(&keys).into_iter();
                let names: Vec<_> = names.map(|(role, print)| format!("{role} {print}")).collect();
                tracing::info!("the key file has changed: {}", names.join(", "));
                loaded.keys = keys;
            }
            Err(error) if !was_failing => tracing::warn!("{error}; the last keys stay in use"),
            Ok(_) | Err(_) => {}
        }
        loaded.keys.clone()
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyFile").field(&self.path).finish()
    }
}

fn fingerprints(keys: &Keys) -> Vec<(Role, String)> {
    keys.all()
        .map(|(role, key)| (role, hex::encode(&key.derive("fingerprint", &[])[..4])))
        .collect()
}

fn read(path: &Path) -> Result<Keys, Error> {
    let failed = |error| Error::Io { path: path.into(), error };
    let malformed = |reason| Error::Malformed { path: path.into(), reason };

    // Opening a pipe would block, and it could not be read a second time.
    if !fs::metadata(path).map_err(failed)?.is_file() {
        return Err(malformed("it is not a regular file".into()));
    }
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(failed)?;
    file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(malformed(format!("it has more than {MAX_FILE_BYTES} bytes")));
    }
    Keys::parse(&bytes).map_err(|reason| malformed(reason.into()))
}

fn replace(path: &Path, keys: &Keys) -> io::Result<()> {
    // Running programs may reach the file through another link, and as another user than the operator.
    let path = fs::canonicalize(path)?;
    let before = fs::metadata(&path)?;
    let mut replacement = Replacement::create_unique(&path, PRIVATE_MODE)?;
    fchown(replacement.file(), Some(before.uid()), Some(before.gid()))?;
    replacement.file().set_permissions(before.permissions())?;
    replacement.write_all(keys.to_text().as_bytes())?;
    replacement.commit().map(drop)
}
