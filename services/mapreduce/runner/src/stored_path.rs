//! Stores paths in JSON: as a string if the path is UTF-8, and as an array of bytes otherwise.
//! Serde's own form fails for a path that is not UTF-8.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum StoredPath {
    Text(String),
    Bytes(Vec<u8>),
}

/// A field that holds paths, for `#[serde(with = "crate::stored_path")]`.
pub(crate) trait Paths {
    type Stored: Serialize + for<'de> Deserialize<'de>;
    fn store(&self) -> Self::Stored;
    fn load(stored: Self::Stored) -> Self;
}

impl Paths for PathBuf {
    type Stored = StoredPath;

    fn store(&self) -> StoredPath {
        match self.to_str() {
            Some(text) => StoredPath::Text(text.to_owned()),
            None => StoredPath::Bytes(self.as_os_str().as_encoded_bytes().to_vec()),
        }
    }

    fn load(stored: StoredPath) -> Self {
        match stored {
            StoredPath::Text(text) => text.into(),
            StoredPath::Bytes(bytes) => OsString::from_vec(bytes).into(),
        }
    }
}

impl Paths for Option<PathBuf> {
    type Stored = Option<StoredPath>;

    fn store(&self) -> Self::Stored {
        self.as_ref().map(PathBuf::store)
    }

    fn load(stored: Self::Stored) -> Self {
        stored.map(PathBuf::load)
    }
}

impl Paths for Vec<PathBuf> {
    type Stored = Vec<StoredPath>;

    fn store(&self) -> Self::Stored {
        self.iter().map(PathBuf::store).collect()
    }

    fn load(stored: Self::Stored) -> Self {
        stored.into_iter().map(PathBuf::load).collect()
    }
}

pub(crate) fn serialize<S: Serializer>(paths: &impl Paths, to: S) -> Result<S::Ok, S::Error> {
    paths.store().serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>, P: Paths>(from: D) -> Result<P, D::Error> {
    P::Stored::deserialize(from).map(P::load)
}
