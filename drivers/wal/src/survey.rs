//! Reports which bytes of a log may be lost and which may not. Fault injection uses this to check
//! that recovery distinguishes the two.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::Log;
use crate::disk::Directory;
use crate::error::OpenError;
use crate::format::{BATCH_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use crate::recovery::examine;
use crate::scan::{Image, read_whole};
use crate::segment::name;

/// The segment in which a log ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survey {
    pub file: PathBuf,
    /// The byte range of each batch that a later mark proves synced. If any bit in them changes,
    /// the log must be refused.
    pub proven: Vec<Range<u64>>,
    /// The end of the last batch. The next start must discard anything written after this offset.
    pub end: u64,
}

impl Log {
    /// Finds the end of the log in the directory `path`, without changing it. Returns `None` if
    /// there is no log. The log must not be written during the call.
    ///
    /// # Errors
    /// [`OpenError`], as [`open`](Self::open).
    pub fn survey(path: &Path) -> Result<Option<Survey>, OpenError> {
        let failed = |doing, file: PathBuf| move |error| OpenError::Io { doing, file, error };
        let disk = match Directory::existing(path) {
            Ok(disk) => disk,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed("open", path.to_owned())(error)),
        };
        let Some(found) = examine(&disk)? else { return Ok(None) };

        let file = path.join(name(found.current.sequence));
        let bytes = read_whole(&*found.current.file, found.current.size_bytes)
            .map_err(failed("read", file.clone()))?;
        let image = Image { bytes: &bytes, log: found.log, sequence: found.current.sequence };

        let mut proven = Vec::new();
        let mut offset = SEGMENT_HEADER_BYTES;
        while offset < found.chain.unproven_from
            && let Some((header, _)) = image.header_at(offset)
        {
            // The padding is left out, because no checksum covers it.
            let written = BATCH_HEADER_BYTES as u64 + u64::from(header.length);
            proven.push(offset..offset + written);
            offset += header.extent();
        }
        Ok(Some(Survey { file, proven, end: found.chain.end.offset }))
    }
}
