//! A disk cache for slow transformations of a module (native code, the rewritten guest), keyed by
//! its checksum.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use synod_codec::{hash, hash_chained};
use synod_io::file::{PRIVATE_MODE, Replacement};

use crate::Result;
use crate::home::xdg;

/// Returns the cached result for `source`, or calls `make`. `kind` names everything else that the
/// result depends on. A damaged file is rebuilt, and an unwritable cache only costs time.
pub(crate) fn cached(
    kind: &str,
    source: &[u8],
    make: impl FnOnce() -> Result<Vec<u8>>,
) -> Result<Vec<u8>> {
    let name = format!("{:016x}{:016x}.{kind}", hash(source), hash_chained(1, source));
    let path = xdg("XDG_CACHE_HOME", ".cache").ok().map(|dir| dir.join(name));
    if let Some(mut kept) = path.as_ref().and_then(|path| fs::read(path).ok())
        && let Some((made, checksum)) = kept.split_last_chunk()
        && hash(made) == u64::from_le_bytes(*checksum)
    {
        kept.truncate(made.len());
        return Ok(kept);
    }
    let made = make()?;
    if let Some(path) = path {
        store(&path, &made).ok();
    }
    Ok(made)
}

/// Writes a result with its checksum. Several processes may do this at once. The file is not
/// synced, because the checksum detects damage.
fn store(path: &Path, result: &[u8]) -> io::Result<()> {
    let mut replacement = Replacement::create_unique(path, PRIVATE_MODE)?;
    replacement.write_all(result)?;
    replacement.write_all(&hash(result).to_le_bytes())?;
    replacement.commit_without_sync().map(drop)
}
