//! A disk cache for slow transformations of a module (native code, the rewritten guest), keyed by
//! its checksum.

use std::fs;

use synod_codec::{hash, hash_chained};

use crate::Result;
use crate::home::{replace, xdg};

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
        replace(&path, &[&made[..], &hash(&made).to_le_bytes()].concat()).ok();
    }
    Ok(made)
}
