//! Lines of output.

use std::io::Write;
use std::path::{Path, PathBuf};

use synod_mapreduce_core::Failure;

use super::result_file::ResultFile;
use crate::failure::{Try, cannot_write};
use crate::functions::Sink;

const BUFFER_BYTES: usize = 512 << 10;

/// Writes records as lines.
pub(super) struct Lines {
    path: PathBuf,
    file: ResultFile,
    buffer: Vec<u8>,
}

impl Lines {
    pub(super) fn create(path: &Path) -> Try<Self> {
        let file = ResultFile::create(path).map_err(cannot_write(path))?;
        let buffer = Vec::with_capacity(BUFFER_BYTES + (64 << 10));
        Ok(Self { path: path.into(), file, buffer })
    }

    /// Writes a line that comes in two pieces.
    #[inline]
    pub(super) fn line(&mut self, one: &[u8], other: &[u8]) -> Try<()> {
        self.buffer.extend_from_slice(one);
        self.buffer.extend_from_slice(other);
        self.buffer.push(b'\n');
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Try<()> {
        self.file.write_all(&self.buffer).map_err(cannot_write(&self.path))?;
        self.buffer.clear();
        Ok(())
    }

    /// Flushes the file. Returns the number of bytes written.
    pub(super) fn finish(mut self) -> Try<u64> {
        self.flush()?;
        self.file.finish().map_err(cannot_write(&self.path))
    }
}

impl Sink for Lines {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        if value.is_empty() {
            return self.line(key, &[]);
        }
        self.buffer.extend_from_slice(key);
        self.line(b"\t", value)
    }
}
