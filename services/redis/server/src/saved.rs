//! The copies that a host writes to its data directory at a planned stop, and reads at its next start.
//!
//! The file is a sequence of frames: a little-endian `u32` length, the bytes, and their checksum.
//! A [`Header`] starts each copy, effects follow, and an empty frame ends it. The file is deleted
//! or renamed before the host serves, so a crash never brings back older keys.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_engine::SmallMap;
use synod_io::fault::FaultKind;
use synod_io::file::{Replacement, sync_dir};
use synod_redis_core::replication::Position;
use synod_redis_core::{SLOTS, ShardId};
use synod_redis_keyspace::{Dump, Keyspace, Now};

use crate::host::{Host, now};

const FILE: &str = "cache-copies";
const FORMAT: u32 = 1;
const STEP_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    /// The cluster and the incarnation of the directory. Shards of another identity are not the same.
    identity: [u64; 2],
    shard: ShardId,
    position: Position,
    map_version: u64,
    wall_ms: u64,
}

/// A copy that was read, and waits until the election assigns its shard to this host.
pub(crate) struct Saved {
    pub keyspace: Keyspace,
    pub position: Position,
    pub map_version: u64,
}

fn invalid(why: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn write_frame(file: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    file.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes())?;
    file.write_all(bytes)?;
    file.write_all(&synod_codec::hash(bytes).to_le_bytes())
}

fn read_frame(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut length, mut bytes, mut checksum) = ([0; 4], Vec::new(), [0; 8]);
    file.read_exact(&mut length)?;
    file.take(u32::from_le_bytes(length).into()).read_to_end(&mut bytes)?;
    file.read_exact(&mut checksum)?;
    match checksum == synod_codec::hash(&bytes).to_le_bytes() {
        true => Ok(bytes),
        false => Err(invalid("the file is damaged")),
    }
}

/// Writes the complete copies of a host whose data threads have ended.
pub(crate) fn save(host: &Host, dir: &Path, identity: [u64; 2]) {
    let path = dir.join(FILE);
    let write = || {
        let replacement = Replacement::create(&path, 0o600)?;
        let mut file = BufWriter::new(replacement.file());
        for shard in host.shards() {
            let (state, now) = (shard.lock(), now());
            let Some((position, map_version)) = state.replication.saved_position() else {
                continue;
            };
            let mut bytes = Vec::new();
            let header = Header {
                format: FORMAT,
                identity,
                shard: shard.id,
                position,
                map_version,
                wall_ms: now.unix_ms,
            };
            synod_codec::encode(&header, &mut bytes);
            write_frame(&mut file, &bytes)?;
            let (mut dump, mut is_last) = (Dump::new(0..SLOTS), false);
            while !is_last {
                bytes.clear();
                is_last = dump.step(&state.keyspace, STEP_BYTES, Some(now), &mut bytes);
                if !bytes.is_empty() {
                    write_frame(&mut file, &bytes)?;
                }
            }
            write_frame(&mut file, &[])?;
        }
        write_frame(&mut file, &[])?;
        file.into_inner().map_err(io::IntoInnerError::into_error)?;
        replacement.commit()
    };
    if host.shards().iter().any(|shard| shard.lock().keyspace.stats().keys > 0)
        && let Err(error) = write()
    {
        tracing::warn!(
            "cache: the keys of this node were not saved to {}: {error}",
            path.display()
        );
    }
}

/// Reads and deletes the file. A damaged or foreign one is renamed, and gives the copies before the fault.
/// Fails if the file is inaccessible. The host must not serve then, or a later start would load outdated keys.
pub(crate) fn load(
    dir: &Path,
    identity: [u64; 2],
    new_keyspace: impl Fn() -> Keyspace,
) -> io::Result<SmallMap<ShardId, Saved>> {
    let path = dir.join(FILE);
    fs::remove_file(path.with_extension("new")).ok();
    let mut copies = SmallMap::new();
    let mut read = || {
        let mut file = BufReader::new(File::open(&path)?);
        while let header @ [_, ..] = &read_frame(&mut file)?[..] {
            let header: Header = synod_codec::decode(header).map_err(invalid)?;
            if (header.format, header.identity) != (FORMAT, identity) {
                return Err(invalid("the file is from another cluster or a later version"));
            }
            // Lifetimes count from the stop.
            let (mut keyspace, now) = (new_keyspace(), now());
            let then = Now {
                monotonic_ms: now
                    .monotonic_ms
                    .saturating_sub(now.unix_ms.saturating_sub(header.wall_ms)),
                ..now
            };
            while let effects @ [_, ..] = &read_frame(&mut file)?[..] {
                keyspace.apply(effects, then).map_err(invalid)?;
            }
            copies.insert(
                header.shard,
                Saved { keyspace, position: header.position, map_version: header.map_version },
            );
        }
        Ok(())
    };

    let retired = match read().map_err(|error| (FaultKind::of(&error), error)) {
        Ok(()) => fs::remove_file(&path),
        Err((FaultKind::Absent, _)) => return Ok(copies),
        Err((FaultKind::Inaccessible, error)) => Err(error),
        Err((FaultKind::Damaged, error)) => {
            let aside = path.with_extension("unused");
            tracing::warn!("cache: saved keys are set aside in {}: {error}", aside.display());
            fs::rename(&path, aside)
        }
    };
    retired.and_then(|()| sync_dir(dir)).map_err(|error| {
        let advice = "correct its owner and permissions, or delete it to start without its keys";
        io::Error::new(error.kind(), format!("cannot use {}: {error}; {advice}", path.display()))
    })?;
    Ok(copies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_not_loaded_is_never_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let count = || load(dir.path(), [1, 2], || unreachable!()).map(|copies| copies.len());
        assert_eq!(count().unwrap(), 0);

        // Even root cannot read a link to a directory.
        std::os::unix::fs::symlink(dir.path(), &path).unwrap();
        assert!(count().unwrap_err().to_string().contains(FILE));
        fs::remove_file(&path).unwrap();

        fs::write(&path, "garbage").unwrap();
        assert_eq!(count().unwrap(), 0);
        assert_eq!(fs::read(path.with_extension("unused")).unwrap(), b"garbage");
        assert!(!path.exists());
    }
}
