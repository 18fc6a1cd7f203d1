//! Finds an intact copy of a snapshot among the files of stopped nodes, or puts one together.
//!
//! Nodes that saved the same state have the same bytes, and each chunk of a snapshot has its own
//! checksum. Copies that are damaged in different chunks therefore still give the whole file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use synod_codec::{Hash, hash};
use synod_engine::Blob;

use crate::blobs::file::{MAGIC, MAX_CHUNK_BYTES, VERSION};
use crate::repair;
use crate::survivor::Survivor;

/// Bytes of a chunk's length and checksum.
const CHUNK_HEADER_BYTES: u64 = 12;
/// The bytes after the last chunk.
const END_MARK: [u8; 4] = [0; 4];

/// The places of the intact chunks of one snapshot.
#[derive(Debug)]
pub struct SnapshotParts {
    pub(crate) blob: Blob,
    chunks: Vec<(PathBuf, Range<u64>)>,
}

impl SnapshotParts {
    /// Looks for `blob` in the directories of `survivors`. `None` if a part has no intact copy.
    pub fn find(blob: Blob, survivors: &[&Survivor]) -> Option<Self> {
        Self::find_in(blob, survivors.iter().map(|survivor| survivor.dir().join("blobs")))
    }

    fn find_in(blob: Blob, dirs: impl Iterator<Item = PathBuf>) -> Option<Self> {
        // The record that names another node's copy may be lost, so files are also found by size.
        let own_name = format!("{:016x}", blob.id);
        let files = dirs.flat_map(|dir| fs::read_dir(dir).into_iter().flatten().flatten());
        let mut files = Vec::from_iter(files.map(|file| file.path()).filter(|path| {
            let has_size = path.metadata().is_ok_and(|file| file.len() == blob.size_bytes);
            has_size || path.ends_with(&own_name)
        }));

        // A file of the same size may hold another state, whose chunks are valid too.
        files.sort_by_cached_key(|path| {
            (repair::check(path, blob).is_err(), !path.ends_with(&own_name))
        });
        let mut chunks = Vec::new();
        let mut offset = header().len() as u64;
        while offset + (END_MARK.len() as u64) < blob.size_bytes {
            let intact = |path: &PathBuf| Some((path.clone(), chunk_at(path, offset)?));
            let (path, range) = files.iter().find_map(intact)?;
            offset = range.end;
            chunks.push((path, range));
        }

        let parts = Self { blob, chunks };
        parts.write_to(&mut io::sink()).is_ok().then_some(parts)
    }

    /// Writes the snapshot. Fails at the end if its checksum is wrong.
    pub(crate) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut checksum = Hash::default();
        let mut write = |bytes: &[u8]| {
            checksum.update(bytes);
            out.write_all(bytes)
        };
        write(&header())?;
        for (path, range) in &self.chunks {
            write(&read(path, range)?)?;
        }
        write(&END_MARK)?;

        match checksum.finish() == self.blob.checksum {
            true => Ok(()),
            false => Err(io::Error::other(format!("the parts of {} have changed", self.blob))),
        }
    }
}

fn header() -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_le_bytes()].concat()
}

fn read(path: &Path, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    File::open(path)?.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}

/// The range of the chunk at `offset`, with its header, if it is intact.
fn chunk_at(path: &Path, offset: u64) -> Option<Range<u64>> {
    let start = offset + CHUNK_HEADER_BYTES;
    let header = read(path, &(offset..start)).ok()?;
    let (length, checksum) = header.split_first_chunk()?;
    let length = Some(u32::from_le_bytes(*length)).filter(|n| *n as usize <= MAX_CHUNK_BYTES)?;

    let end = start + u64::from(length);
    let bytes = read(path, &(start..end)).ok()?;
    (hash(&bytes).to_le_bytes() == checksum).then_some(offset..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(chunks: [&[u8]; 2]) -> Vec<u8> {
        let mut bytes = header();
        for chunk in chunks {
            bytes.extend((chunk.len() as u32).to_le_bytes());
            bytes.extend(hash(chunk).to_le_bytes());
            bytes.extend(chunk);
        }
        [&bytes[..], &END_MARK].concat()
    }

    #[test]
    fn copies_that_are_damaged_in_different_chunks_give_the_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let whole = snapshot([b"first", b"other"]);
        let mut checksum = Hash::default();
        checksum.update(&whole);
        let blob = Blob { id: 1, size_bytes: whole.len() as u64, checksum: checksum.finish() };
        let flipped = |offset: usize| {
            let mut bytes = whole.clone();
            bytes[offset] ^= 1;
            bytes
        };
        let merged = |own: Vec<u8>, other: Vec<u8>| {
            fs::write(dir.path().join("0000000000000001"), own).unwrap();
            fs::write(dir.path().join("0000000000000002"), other).unwrap();
            let parts = SnapshotParts::find_in(blob, [dir.path().to_owned()].into_iter())?;
            let mut bytes = Vec::new();
            parts.write_to(&mut bytes).unwrap();
            Some(bytes)
        };

        let second_chunk = 12 + 12 + 5;
        for offset in 0..second_chunk {
            assert_eq!(merged(flipped(offset), flipped(second_chunk)), Some(whole.clone()));
        }
        assert_eq!(merged(flipped(25), flipped(26)), None, "the same chunk");
        assert_eq!(merged(flipped(25), snapshot([b"stale", b"other"])), None, "another state");
    }
}
