//! Recognizes compressed files by their content, and decompresses them.
//!
//! Every decoder reads concatenated streams to the last one, and reports a truncated file.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use serde::{Deserialize, Serialize};

const BUFFER_BYTES: usize = 256 << 10;
/// Memory limit of the xz decoder. `xz -9` needs 65 MiB.
const XZ_MEMORY_KIB: u32 = 256 << 10;
/// Largest window of the zstd decoder, that of `zstd --long=31`. Memory is used as the window fills.
const ZSTD_WINDOW_BYTES: u64 = 1 << 31;
/// Length of the longest signature, that of bzip2.
const SIGNATURE_BYTES: u64 = 10;
/// Maximum number of skippable frames that are skipped to distinguish zstd from lz4.
const MAX_LEADING_FRAMES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Format {
    Plain,
    Gzip,
    Zstd,
    Bzip2,
    Xz,
    Lz4,
}

impl Format {
    /// The format whose signature `head` starts with.
    pub fn of_head(head: &[u8]) -> Self {
        match head {
            [0x1f, 0x8b, 8, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Self::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => Self::Lz4,
            // Text can start with "BZh1", so the mark of a block or of the end must follow.
            [b'B', b'Z', b'h', b'1'..=b'9', rest @ ..]
                if rest.starts_with(b"1AY&SY") || rest.starts_with(b"\x17rE8P\x90") =>
            {
                Self::Bzip2
            }
            _ if skippable_bytes(head).is_some() => Self::Zstd,
            _ => Self::Plain,
        }
    }

    /// The format of a file. Both zstd and lz4 may start with skippable frames, as `pzstd` writes.
    pub fn of_file(file: &mut (impl Read + Seek)) -> io::Result<Self> {
        let mut offset = 0;
        for _ in 0..MAX_LEADING_FRAMES {
            file.seek(SeekFrom::Start(offset))?;
            let head = read_up_to(&mut *file, SIGNATURE_BYTES)?;
            match (skippable_bytes(&head), Self::of_head(&head)) {
                (Some(bytes), _) => offset += 8 + bytes,
                (None, format) if offset == 0 || format == Self::Lz4 => return Ok(format),
                (None, _) => break,
            }
        }
        Ok(Self::Zstd)
    }

    /// The name of the format, for messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
            Self::Lz4 => "lz4",
        }
    }

    /// Returns a reader of the decompressed contents.
    pub fn decompress<'a>(self, stored: impl Read + Send + 'a) -> Box<dyn Read + Send + 'a> {
        self.decompress_within(stored, ZSTD_WINDOW_BYTES)
    }

    /// As [`decompress`](Self::decompress), but refuses zstd frames with a larger window.
    pub(crate) fn decompress_within<'a>(
        self,
        stored: impl Read + Send + 'a,
        zstd_window_bytes: u64,
    ) -> Box<dyn Read + Send + 'a> {
        let buffered = |stored| BufReader::with_capacity(BUFFER_BYTES, stored);
        match self {
            Self::Plain => Box::new(stored),
            Self::Gzip => Box::new(Gzip(Some(GzDecoder::new(buffered(stored))))),
            Self::Bzip2 => Box::new(MultiBzDecoder::new(buffered(stored))),
            Self::Xz => Box::new(XzReader::new_mem_limit(buffered(stored), true, XZ_MEMORY_KIB)),
            Self::Zstd => {
                let mut decoder = FrameDecoder::new();
                decoder.set_max_window_size(zstd_window_bytes);
                Box::new(Zstd { source: buffered(stored), decoder, is_in_frame: false })
            }
            Self::Lz4 => {
                let source = EndWatch { source: buffered(stored), has_ended: false };
                let decoder = lz4_flex::frame::FrameDecoder::new(source);
                Box::new(Lz4 { decoder, is_in_frame: false, is_legacy: false })
            }
        }
    }
}

/// The length of the content of the skippable frame that `head` starts with.
fn skippable_bytes(head: &[u8]) -> Option<u64> {
    let [0x50..=0x5f, 0x2a, 0x4d, 0x18, length @ ..] = head else { return None };
    Some(u32::from_le_bytes(*length.first_chunk()?).into())
}

/// Passes skippable frames. Returns the first byte of the next data frame, or `None` at the end.
fn next_frame(source: &mut impl BufRead) -> io::Result<Option<u8>> {
    loop {
        let first = source.fill_buf()?.first().copied();
        if !matches!(first, Some(0x50..=0x5f)) {
            return Ok(first);
        }
        let header = read_up_to(&mut *source, 8)?;
        let bytes = skippable_bytes(&header).ok_or_else(|| invalid_data("bad frame header"))?;
        if io::copy(&mut source.take(bytes), &mut io::sink())? < bytes {
            return Err(truncated());
        }
    }
}

/// Reads up to `bytes` bytes, fewer only at the end of the stream.
pub(crate) fn read_up_to(source: impl Read, bytes: u64) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    source.take(bytes).read_to_end(&mut head)?;
    Ok(head)
}

pub(crate) fn invalid_data(
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the file ends inside a frame")
}

/// Decodes all members of a gzip file, and skips the zeros with which tape tools pad it.
struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let is_more = skip_zeros(member.get_mut())?;
            self.0 =
                self.0.take().filter(|_| is_more).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// Returns whether another byte follows the zeros.
fn skip_zeros(source: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let bytes = source.fill_buf()?;
        match bytes.iter().take_while(|byte| **byte == 0).count() {
            0 => return Ok(!bytes.is_empty()),
            zeros => source.consume(zeros),
        }
    }
}

/// Decodes all frames of a Zstandard file.
struct Zstd<R> {
    source: R,
    decoder: FrameDecoder,
    is_in_frame: bool,
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                if next_frame(&mut self.source)?.is_none() {
                    return Ok(0);
                }
                self.decoder.init(&mut self.source).map_err(invalid_data)?;
                self.is_in_frame = true;
            }
            while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                self.decoder.decode_blocks(&mut self.source, one_block).map_err(invalid_data)?;
            }
            let read = self.decoder.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            self.is_in_frame = false;
            let stored = self.decoder.get_checksum_from_data();
            if stored.is_some() && stored != self.decoder.get_calculated_checksum() {
                return Err(invalid_data("the checksum does not match"));
            }
        }
    }
}

/// Decodes all frames of an LZ4 file.
///
/// The library returns 0 both at the end of a frame and when the file is cut between two blocks.
/// Only in the second case has it tried to read past the end of the file.
struct Lz4<R: Read> {
    decoder: lz4_flex::frame::FrameDecoder<EndWatch<R>>,
    is_in_frame: bool,
    /// A legacy frame has no end mark, and ends with the file.
    is_legacy: bool,
}

impl<R: BufRead> Read for Lz4<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                let source = &mut self.decoder.get_mut().source;
                let Some(first) = next_frame(source)? else { return Ok(0) };
                (self.is_in_frame, self.is_legacy) = (true, first == 0x02);
            }
            let read = self.decoder.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            if self.decoder.get_ref().has_ended && !self.is_legacy {
                return Err(truncated());
            }
            self.is_in_frame = false;
        }
    }
}

/// Records whether a read has reached the end of the source.
struct EndWatch<R> {
    source: R,
    has_ended: bool,
}

impl<R: Read> Read for EndWatch<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(out)?;
        self.has_ended |= read == 0 && !out.is_empty();
        Ok(read)
    }
}
