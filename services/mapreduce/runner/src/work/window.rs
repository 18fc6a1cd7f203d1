//! A buffer that is filled at its end and emptied at its beginning.

use std::io::{self, ErrorKind, Read};

/// So much is read at a time, at most.
const CHUNK_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(super) struct Window {
    bytes: Vec<u8>,
    filled: usize,
}

impl Window {
    /// Reads on; how much was read.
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

    /// What was read and not taken yet.
    pub(super) fn text(&self) -> &[u8] {
        &self.bytes[..self.filled]
    }

    /// How long the whole lines are together, if `new` bytes are new.
    pub(super) fn whole_lines(&self, new: usize) -> Option<usize> {
        let begin = self.filled - new;
        memchr::memrchr(b'\n', &self.text()[begin..]).map(|end| begin + end + 1)
    }

    /// The first bytes were taken.
    pub(super) fn take(&mut self, bytes: usize) {
        self.bytes.copy_within(bytes..self.filled, 0);
        self.filled -= bytes;
    }
}
