//! A buffer that is filled at its end and emptied at its beginning.

use std::io::{self, ErrorKind, Read};

/// Minimum free space for each read.
const CHUNK_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(super) struct Window {
    bytes: Vec<u8>,
    filled: usize,
}

impl Window {
    /// Reads more bytes into the buffer. Returns their number.
    pub(super) fn read(&mut self, from: &mut dyn Read) -> io::Result<usize> {
        if self.bytes.len() < self.filled + CHUNK_BYTES {
            self.bytes.resize(self.filled * 2 + CHUNK_BYTES, 0);
        }
        loop {
            match from.read(&mut self.bytes[self.filled..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => {
                    self.filled += *read.as_ref().unwrap_or(&0);
                    return read;
                }
            }
        }
    }

    /// The bytes read and not yet consumed.
    pub(super) fn text(&self) -> &[u8] {
        &self.bytes[..self.filled]
    }

    /// The total length of the complete lines, if the last `new` bytes contain a line end.
    pub(super) fn whole_lines(&self, new: usize) -> Option<usize> {
        let begin = self.filled - new;
        memchr::memrchr(b'\n', &self.text()[begin..]).map(|end| begin + end + 1)
    }

    /// Consumes the first `bytes` bytes.
    pub(super) fn take(&mut self, bytes: usize) {
        self.bytes.copy_within(bytes..self.filled, 0);
        self.filled -= bytes;
    }
}
