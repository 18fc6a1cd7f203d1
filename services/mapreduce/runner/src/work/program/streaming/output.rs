//! An output file in Hadoop's text format, compressed or not.

use std::io::{self, Write};
use std::path::Path;

use bzip2::write::BzEncoder;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};

use crate::Spec;
use crate::failure::{Try, cannot_write};
use crate::hadoop::streaming::{Codec, Invocation, Streaming};
use crate::work::result_file::ResultFile;

const BUFFER_BYTES: usize = 512 << 10;

pub(super) struct OutputFile<'a> {
    path: &'a Path,
    separator: &'a [u8],
    invocation: Invocation,
    encoder: Encoder,
    buffer: Vec<u8>,
    /// Whether the file is left without bytes, even without those of the compression format.
    stays_empty: bool,
}

enum Encoder {
    Plain(ResultFile),
    Deflate(ZlibEncoder<ResultFile>),
    Gzip(GzEncoder<ResultFile>),
    Bzip2(BzEncoder<ResultFile>),
}

impl<'a> OutputFile<'a> {
    pub(super) fn create(path: &'a Path, spec: &Spec, streaming: &'a Streaming) -> Try<Self> {
        let file = ResultFile::create(path).map_err(cannot_write(path))?;
        let encoder = match streaming.codec {
            None => Encoder::Plain(file),
            Some(Codec::Deflate) => {
                Encoder::Deflate(ZlibEncoder::new(file, Compression::default()))
            }
            Some(Codec::Gzip) => Encoder::Gzip(GzEncoder::new(file, Compression::default())),
            Some(Codec::Bzip2) => Encoder::Bzip2(BzEncoder::new(file, bzip2::Compression::best())),
        };
        let separator = streaming.output_separator.as_bytes();
        let stays_empty = spec.part_name(0, 0).is_none();
        let invocation = streaming.invocation;
        Ok(Self { path, separator, invocation, encoder, buffer: Vec::new(), stays_empty })
    }

    /// Writes a pair that a program has printed. Hadoop ends a key without a value with the separator.
    pub(super) fn put_pair(&mut self, key: &[u8], value: Option<&[u8]>) -> Try<()> {
        match (value, self.invocation) {
            (None, Invocation::JobRun) => self.put(&[key]),
            _ => self.put(&[key, value.unwrap_or_default()]),
        }
    }

    /// Writes a line of a key and a value, of one of them, or nothing.
    pub(super) fn put(&mut self, parts: &[&[u8]]) -> Try<()> {
        let [first, rest @ ..] = parts else { return Ok(()) };
        self.buffer.extend_from_slice(first);
        for part in rest {
            self.buffer.extend_from_slice(self.separator);
            self.buffer.extend_from_slice(part);
        }
        self.buffer.push(b'\n');
        self.stays_empty = false;
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush().map_err(cannot_write(self.path))?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.encoder {
            Encoder::Plain(file) => file.write_all(&self.buffer)?,
            Encoder::Deflate(encoder) => encoder.write_all(&self.buffer)?,
            Encoder::Gzip(encoder) => encoder.write_all(&self.buffer)?,
            Encoder::Bzip2(encoder) => encoder.write_all(&self.buffer)?,
        }
        self.buffer.clear();
        Ok(())
    }

    /// Completes the file. Returns its size in bytes.
    pub(super) fn finish(mut self) -> Try<u64> {
        let failed = cannot_write(self.path);
        self.flush().map_err(&failed)?;
        let file = match self.encoder {
            Encoder::Plain(file) => Ok(file),
            Encoder::Deflate(encoder) => encoder.finish(),
            Encoder::Gzip(encoder) => encoder.finish(),
            Encoder::Bzip2(encoder) => encoder.finish(),
        };
        let file = if self.stays_empty { ResultFile::create(self.path) } else { file };
        file.and_then(ResultFile::finish).map_err(&failed)
    }
}
