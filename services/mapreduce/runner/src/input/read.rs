//! Reads a split: whole lines, whatever the file is compressed with.

use std::io::{self, BufReader, ErrorKind, Read, SeekFrom};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::{Format, InputFile, Piece, Source, open};

const CHUNK_BYTES: usize = 256 << 10;

/// Reads the bytes of a split, one piece after the other. Each piece but the last ends its line.
pub(crate) struct Reader<'a> {
    files: &'a [InputFile],
    pieces: std::slice::Iter<'a, Piece>,
    current: Option<Box<dyn Read + Send + 'a>>,
    last_byte: u8,
    /// What was read so far, in bytes as they are stored.
    read: &'a AtomicU64,
    /// The file that is being read.
    file: Option<&'a Path>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(files: &'a [InputFile], split: &'a [Piece], read: &'a AtomicU64) -> Self {
        Self { files, pieces: split.iter(), current: None, last_byte: b'\n', read, file: None }
    }

    /// Where the last bytes are from.
    pub(crate) fn file(&self) -> Option<&'a Path> {
        self.file
    }

    fn open(&mut self, piece: &Piece) -> io::Result<()> {
        let files = self.files;
        let about = &files[piece.file as usize];
        self.file = Some(&about.path);
        let file = open(&about.path)?;
        let mut counted = Counted { file, read: self.read };
        self.current = Some(match about.format {
            Format::Plain => {
                let length = counted.file.seek(SeekFrom::End(0))?;
                let begin = line_after(&mut counted.file, piece.offset, length)?;
                let end = line_after(&mut counted.file, piece.offset + piece.bytes, length)?;
                counted.file.seek(SeekFrom::Start(begin))?;
                Box::new(counted.take(end.saturating_sub(begin)))
            }
            Format::Gzip => {
                Box::new(MultiGzDecoder::new(BufReader::with_capacity(CHUNK_BYTES, counted)))
            }
            Format::Zstd => Box::new(Frames {
                source: BufReader::with_capacity(CHUNK_BYTES, counted),
                decoder: FrameDecoder::new(),
                is_open: false,
            }),
        });
        Ok(())
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let Some(current) = &mut self.current else {
                let Some(piece) = self.pieces.next() else { return Ok(0) };
                self.open(piece)?;
                continue;
            };
            let read = current.read(out);
            let read = read.map_err(|error| {
                let file = self.file.unwrap_or(Path::new("?")).display();
                io::Error::new(error.kind(), format!("{file}: {error}"))
            })?;
            if read > 0 {
                self.last_byte = out[read - 1];
                return Ok(read);
            }
            self.current = None;
            if self.last_byte != b'\n' && self.pieces.len() > 0 && !out.is_empty() {
                (out[0], self.last_byte) = (b'\n', b'\n');
                return Ok(1);
            }
        }
    }
}

/// Where the first line begins that begins at `at` or later.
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

/// A file, and how much of it was read.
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

/// A Zstandard file: any number of frames, some of which are no data.
struct Frames<R> {
    source: R,
    decoder: FrameDecoder,
    is_open: bool,
}

impl<R: io::BufRead> Frames<R> {
    /// Goes to the next frame with data; false if there is none.
    fn open(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.decoder.init(&mut self.source) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                }
                Err(error) => return Err(io::Error::new(ErrorKind::InvalidData, error)),
            }
        }
        Ok(false)
    }

    /// After the last byte of a frame: whether its checksum agrees.
    fn close(&mut self) -> io::Result<()> {
        self.is_open = false;
        let told = self.decoder.get_checksum_from_data();
        if told.is_some() && told != self.decoder.get_calculated_checksum() {
            return Err(io::Error::new(ErrorKind::InvalidData, "its checksum does not match"));
        }
        Ok(())
    }
}

impl<R: io::BufRead> Read for Frames<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_open {
                self.is_open = self.open()?;
                if !self.is_open {
                    return Ok(0);
                }
            }
            while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
                let some = BlockDecodingStrategy::UptoBlocks(1);
                let decoded = self.decoder.decode_blocks(&mut self.source, some);
                decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            }
            match self.decoder.read(out)? {
                0 if !out.is_empty() => self.close()?,
                read => return Ok(read),
            }
        }
    }
}
