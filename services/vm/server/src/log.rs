//! The stored log of a replica: the image, the snapshot that its guest began with if there was one, then entries.
//!
//! New backups are brought up from it, and it is all that a replay needs. It is synced only at the end: a replica that
//! crashes never comes back, so nothing rests on this file outliving it.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_vm::Entry;

use crate::error::cannot;
use crate::wire::{Decoder, VALUE_BYTES, put};
use crate::{Error, Image, Result};

/// How far apart the marks are, and so how much is read at a time.
const STRETCH_BYTES: u64 = 256 << 10;

pub(crate) struct Log {
    path: PathBuf,
    file: BufWriter<File>,
    size_bytes: u64,
    /// The number of the next entry.
    end: u64,
    /// The number of an entry, and where its batch begins.
    marks: Vec<(u64, u64)>,
}

impl Log {
    /// A log whose first entry will have this number.
    pub(crate) fn create(
        path: &Path,
        image: &Image,
        snapshot: Option<&Bytes>,
        first: u64,
    ) -> Result<Self> {
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).create(true).truncate(true).mode(0o600).open(path);
        let file = BufWriter::with_capacity(64 << 10, file.map_err(cannot("create", path))?);
        let mut log =
            Self { path: path.to_owned(), file, size_bytes: 0, end: first, marks: Vec::new() };
        log.write(&(image, snapshot))?;
        log.flush().map(|()| log)
    }

    fn write(&mut self, value: &impl serde::Serialize) -> Result<()> {
        let mut bytes = Vec::new();
        put(value, &mut bytes);
        self.size_bytes += bytes.len() as u64;
        self.file.write_all(&bytes).map_err(cannot("write", &self.path))
    }

    pub(crate) fn append(&mut self, entries: &[Entry]) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        if self.marks.last().is_none_or(|(_, at)| self.size_bytes - at >= STRETCH_BYTES) {
            self.marks.push((self.end, self.size_bytes));
        }
        self.end += entries.len() as u64;
        self.write(&entries)
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        self.file.flush().map_err(cannot("write", &self.path))
    }

    pub(crate) fn close(mut self) -> Result<()> {
        self.flush()?;
        self.file.get_ref().sync_data().map_err(cannot("write", &self.path))
    }

    /// The entries from this one to the next mark.
    pub(crate) fn read(&mut self, first: u64) -> Result<Vec<Entry>> {
        self.flush()?;
        let next = self.marks.partition_point(|(number, _)| *number <= first);
        let Some(&(number, at)) = self.marks[..next].last() else {
            return Err(Error::File(format!("{} begins after entry {first}", self.path.display())));
        };
        let end = self.marks.get(next).map_or(self.size_bytes, |(_, at)| *at);
        let (mut decoder, mut entries) = (Decoder::default(), Vec::new());
        decoder.buffer.resize((end - at) as usize, 0);
        let failed = cannot("read", &self.path);
        self.file.get_ref().read_exact_at(&mut decoder.buffer, at).map_err(&failed)?;
        while let Some(batch) = decoder.take::<Vec<Entry>>(VALUE_BYTES).map_err(&failed)? {
            entries.extend(batch);
        }
        Ok(entries.split_off((first - number) as usize))
    }
}

/// Reads a stored log from its beginning. One that ends in the middle of a batch ends before that batch.
pub(crate) struct Reader {
    path: PathBuf,
    file: File,
    decoder: Decoder,
}

impl Reader {
    pub(crate) fn open(path: &Path) -> Result<(Self, Image, Option<Bytes>)> {
        let file = File::open(path).map_err(cannot("read", path))?;
        let mut reader = Self { path: path.to_owned(), file, decoder: Decoder::default() };
        let why = match reader.value() {
            Ok(Some((image, snapshot))) => return Ok((reader, image, snapshot)),
            Ok(None) => "it is too short".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Error::File(format!("{} is no log of a virtual machine: {why}", path.display())))
    }

    pub(crate) fn batch(&mut self) -> Result<Option<Vec<Entry>>> {
        self.value().map_err(cannot("read on in", &self.path))
    }

    fn value<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        loop {
            if let Some(value) = self.decoder.take(VALUE_BYTES)? {
                return Ok(Some(value));
            }
            let mut piece = [0; 64 << 10];
            match self.file.read(&mut piece)? {
                0 => return Ok(None),
                size => self.decoder.buffer.extend_from_slice(&piece[..size]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_vm::{Setup, Time};

    use super::*;

    #[test]
    fn entries_come_back_from_anywhere_and_a_torn_end_is_left_out() {
        let entry = |number| Entry {
            checks: vec![0; 4_000].into(),
            time: Time { wall_ns: number, monotonic_ns: 0 },
            inputs: Vec::new(),
            random: Bytes::new(),
        };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let image = Image {
            module: "m".into(),
            setup: Setup::default(),
            memory_bytes: 1,
            takes_snapshots: false,
        };
        let mut log = Log::create(&path, &image, None, 100).unwrap();
        let entries: Vec<_> = (100..400).map(entry).collect();
        entries.chunks(3).for_each(|batch| log.append(batch).unwrap());
        for first in [100, 101, 165, 166, 167, 399] {
            let read = log.read(first).unwrap();
            assert!(
                (1..100).contains(&read.len())
                    && entries[first as usize - 100..].starts_with(&read)
            );
        }
        assert!(log.read(99).is_err());
        log.file.get_ref().set_len(log.size_bytes - 1).unwrap();
        let (mut reader, ..) = Reader::open(&path).unwrap();
        let read: Vec<_> = std::iter::from_fn(|| reader.batch().unwrap()).flatten().collect();
        assert!(read == entries[..297]);
    }
}
