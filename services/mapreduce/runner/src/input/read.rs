//! Reads the pieces of a split, one after the other.

use std::io::{self, Read, SeekFrom};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{InputFile, Mode, Piece, Source, Stream, stamp, text};

/// Reads a split in the form that [`Mode`] describes.
///
/// Errors start with the name of the file.
pub(crate) struct Reader<'a> {
    files: &'a [InputFile],
    pieces: std::slice::Iter<'a, Piece>,
    mode: Mode,
    current: Option<Stream<'a>>,
    /// Number of stored bytes that were read so far.
    read: &'a AtomicU64,
    file: Option<&'a InputFile>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        files: &'a [InputFile],
        split: &'a [Piece],
        mode: Mode,
        read: &'a AtomicU64,
    ) -> Self {
        Self { files, pieces: split.iter(), mode, current: None, read, file: None }
    }

    /// The file that the last bytes came from.
    pub(crate) fn file(&self) -> Option<&'a Path> {
        self.file.map(|file| file.path.as_path())
    }

    fn open(&self, planned: &InputFile, piece: &Piece) -> io::Result<Stream<'a>> {
        stamp::verify_before_reading(planned)?;
        let mut counted = Counted { file: planned.open()?, read: self.read };
        if self.mode == Mode::WholeFiles {
            return Ok(planned.decompress(counted));
        }
        if !planned.is_splittable() {
            let stream = planned.decompress(counted);
            return text::decode(stream, self.mode);
        }
        let length = counted.file.seek(SeekFrom::End(0))?;
        let begin = line_after(&mut counted.file, piece.offset, length)?;
        let end = line_after(&mut counted.file, piece.offset + piece.bytes, length)?;
        counted.file.seek(SeekFrom::Start(begin))?;
        text::lines(Box::new(counted.take(end.saturating_sub(begin))), self.mode, begin == 0)
    }

    fn read_pieces(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if let (Some(current), Some(file)) = (&mut self.current, self.file) {
                let read = current.read(out)?;
                if read > 0 || out.is_empty() {
                    return Ok(read);
                }
                self.current = None;
                stamp::verify_after_reading(file)?;
            }
            let Some(piece) = self.pieces.next() else { return Ok(0) };
            let file = &self.files[piece.file as usize];
            self.file = Some(file);
            self.current = Some(self.open(file, piece)?);
        }
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.read_pieces(out).map_err(|error| {
            let Some(file) = self.file else { return error };
            let path = file.path.display();
            let message = match file.compression() {
                None => format!("{path}: {error}"),
                Some(name) => format!("{path} ({name}): {error}"),
            };
            io::Error::new(error.kind(), message)
        })
    }
}

/// The offset of the first line that begins at `at` or later.
fn line_after(file: &mut impl Source, at: u64, length: u64) -> io::Result<u64> {
    if at == 0 || at >= length {
        return Ok(at.min(length));
    }
    let mut chunk = vec![0; 64 << 10];
    let mut from = file.seek(SeekFrom::Start(at - 1))?;
    loop {
        let read = file.read(&mut chunk)?;
        if read == 0 {
            return Ok(length);
        }
        if let Some(end) = memchr::memchr(b'\n', &chunk[..read]) {
            return Ok(from + end as u64 + 1);
        }
        from += read as u64;
    }
}

/// Counts the bytes that are read from a file.
struct Counted<'a> {
    file: Box<dyn Source>,
    read: &'a AtomicU64,
}

impl Read for Counted<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(out)?;
        self.read.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}
