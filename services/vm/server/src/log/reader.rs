//! Reads a stored log from its start, and distinguishes a torn end from damage.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use synod_codec::frame;
use synod_vm_core::format1::StoredSetup;
use synod_vm_core::{Entry, LogStop};

use super::{Header, Record, Role};
use crate::error::cannot;
use crate::wire::{Decoder, FRAME_BYTES, LAST, MORE, VALUE_BYTES};
use crate::{Error, Image, Result};

const LENGTH_BYTES: usize = 4;
/// The offset of the format version in a frame.
const FORMAT_AT: usize = 12;
/// The distance after a bad frame within which a good one is looked for.
const SEARCH_BYTES: u64 = 16 * FRAME_BYTES as u64;

/// A sequential reader of a stored log.
///
/// A crash can leave a partial frame or garbage at the end, which is ignored. A bad frame before a
/// good one is damage.
pub(crate) struct Reader {
    path: PathBuf,
    file: BufReader<File>,
    /// The offset of the next frame.
    offset: u64,
    decoder: Decoder,
    /// Whether the log has [format 1](synod_vm_core::format1), which can only be replayed.
    pub(crate) is_format_1: bool,
    /// The last role that was read.
    pub(crate) role: Option<Role>,
    /// The end marker, once it was read.
    pub(crate) stop: Option<LogStop>,
}

impl Reader {
    pub(crate) fn open(path: &Path) -> Result<(Self, Header)> {
        let mut reader = Self {
            path: path.to_owned(),
            file: BufReader::new(File::open(path).map_err(cannot("read", path))?),
            offset: 0,
            decoder: Decoder::default(),
            is_format_1: false,
            role: None,
            stop: None,
        };
        let why = match reader.header() {
            Ok(Some(header)) => return Ok((reader, header)),
            Ok(None) => "it has no complete header".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Error::File(format!("{} is not a log of a virtual machine: {why}", path.display())))
    }

    fn header(&mut self) -> io::Result<Option<Header>> {
        let first = self.frame()?.unwrap_or_default();
        self.is_format_1 = matches!(frame::exactly(&first), Some((_, 1, _)));
        self.offset = self.file.seek(SeekFrom::Start(0))?;
        if !self.is_format_1 {
            return self.value();
        }
        self.decoder = Decoder::of_version(1);
        let stored = self.value::<(Bytes, StoredSetup, u64, bool, Option<Bytes>)>()?;
        Ok(stored.map(|(module, setup, memory_bytes, takes_snapshots, snapshot)| {
            let (setup, log_limit_bytes) = (setup.into(), None);
            let image = Image { module, setup, memory_bytes, takes_snapshots, log_limit_bytes };
            // Only a restart needs the machine and the first entry's number.
            Header { machine: 0, first: 0, image, snapshot }
        }))
    }

    /// The next entries, or `None` at the end.
    pub(crate) fn batch(&mut self) -> Result<Option<Vec<Entry>>> {
        if self.is_format_1 {
            let batch = self.value::<Vec<Entry>>().map_err(cannot("read", &self.path))?;
            // An empty batch is the end marker.
            self.stop =
                batch.as_ref().filter(|batch| batch.is_empty()).map(|_| LogStop::WriteFailed);
            return Ok(batch);
        }
        loop {
            match self.value::<Record>().map_err(cannot("read", &self.path))? {
                Some(Record::Entries(entries)) => return Ok(Some(entries)),
                Some(Record::Role(role)) => self.role = Some(role),
                Some(Record::Stop(reason)) => self.stop = Some(reason),
                None => return Ok(None),
            }
        }
    }

    fn value<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        while let Some(frame) = self.frame()? {
            let value = self.decoder.take(&mut BytesMut::from(&frame[..]), VALUE_BYTES);
            if let Some(value) = value.map_err(io::Error::other)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    fn frame(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        self.file.by_ref().take(LENGTH_BYTES as u64).read_to_end(&mut bytes)?;
        let Some(size) = frame_size(&bytes) else { return Ok(None) };
        if size <= FRAME_BYTES + frame::OVERHEAD_BYTES {
            self.file.by_ref().take((size - LENGTH_BYTES) as u64).read_to_end(&mut bytes)?;
            if frame::exactly(&bytes).is_some() {
                self.offset += size as u64;
                return Ok(Some(bytes));
            }
        }
        if self.has_later_frame()? {
            return Err(io::Error::other(format!("the file is damaged at byte {}", self.offset)));
        }
        Ok(None)
    }

    /// Whether a good frame follows the bad one at the current offset.
    fn has_later_frame(&mut self) -> io::Result<bool> {
        let mut rest = Vec::new();
        self.file.seek(SeekFrom::Start(self.offset))?;
        self.file.by_ref().take(SEARCH_BYTES).read_to_end(&mut rest)?;
        let frame_at = |at: usize| {
            // Checking the format and the kind first avoids a checksum at almost every offset.
            let is_plausible =
                |bytes: &&[u8]| matches!(bytes[FORMAT_AT..], [frame::FORMAT, MORE | LAST, ..]);
            let bytes = Some(&rest[at..]).filter(is_plausible)?;
            let size =
                frame_size(bytes).filter(|size| *size <= FRAME_BYTES + frame::OVERHEAD_BYTES);
            frame::exactly(bytes.get(..size?)?)
        };
        // The file of a running guest may have grown, so that the bad frame is now complete.
        let mut starts = 0..rest.len().saturating_sub(FORMAT_AT);
        Ok(starts.find(|at| frame_at(*at).is_some()).is_some_and(|at| at > 0))
    }
}

/// The size of the frame that begins with these bytes, according to its header.
fn frame_size(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk().map(|length| LENGTH_BYTES + u32::from_le_bytes(*length) as usize)
}
