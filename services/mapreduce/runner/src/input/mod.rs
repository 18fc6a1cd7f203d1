//! A job's input: finds its files, cuts them into splits, and reads a split.
//!
//! A split is what one map task reads: a piece of a large file, a whole compressed file, or several
//! small files. A line belongs to the piece in which it begins.
//!
//! ```text
//!   find, pattern ─▶ files ─▶ cut ─▶ splits
//!   read:  stored bytes ─▶ compression ─▶ text ─▶ lines that end with LF
//! ```

mod chunks;
mod find;
pub(crate) mod pattern;
mod read;
mod stamp;
mod text;
pub(crate) mod zlib;

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::remote::Remote;
use crate::{Code, Spec};

pub(crate) use find::find;
pub(crate) use read::Reader;
pub(crate) use synod_archive::Format;
pub(crate) use text::{BYTE_ORDER_MARK, CR_LINE_ENDS};

/// An open file, local or remote.
pub(crate) trait Source: Read + Seek + Send {}

impl<T: Read + Seek + Send> Source for T {}

/// A stage of decoding.
type Stream<'a> = Box<dyn Read + Send + 'a>;

pub(crate) fn open(path: &Path) -> io::Result<Box<dyn Source>> {
    Ok(match Remote::named(path) {
        Some(remote) => Box::new(remote.open()?),
        None => Box::new(File::open(path)?),
    })
}

/// Reads up to `bytes` bytes, fewer only at the end of the stream.
fn read_up_to(source: impl Read, bytes: u64) -> io::Result<Vec<u8>> {
    let mut head = Vec::with_capacity(bytes as usize);
    source.take(bytes).read_to_end(&mut head)?;
    Ok(head)
}

fn invalid_data(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct InputFile {
    #[serde(with = "crate::stored_path")]
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    pub(crate) bytes: u64,
    /// The offsets at which the splits of Hadoop's `NLineInputFormat` start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) split_starts: Vec<u64>,
    /// The stored lines do not end with the byte LF: the file is UTF-16 or zlib.
    #[serde(default)]
    needs_conversion: bool,
    /// The file is compressed with zlib. `format` is then `Plain`, since zlib has no signature.
    #[serde(default)]
    is_zlib: bool,
    /// The version of the file that was planned. Plans of older releases have none.
    #[serde(default)]
    stamp: Option<stamp::Stamp>,
    /// The chunk size of a file in synod's file system.
    #[serde(default)]
    pub(crate) chunk_bytes: Option<u64>,
}

impl InputFile {
    pub(crate) fn is_splittable(&self) -> bool {
        self.compression().is_none() && !self.needs_conversion
    }

    fn compression(&self) -> Option<&'static str> {
        match self.format {
            Format::Plain => self.is_zlib.then_some("zlib"),
            format => Some(format.name()),
        }
    }

    fn decompress<'a>(&self, stored: impl Read + Send + 'a) -> Stream<'a> {
        if self.is_zlib {
            Box::new(zlib::Decoder::new(stored))
        } else {
            self.format.decompress(stored)
        }
    }

    /// Opens the stored bytes.
    pub(crate) fn open(&self) -> io::Result<Box<dyn Source>> {
        match Remote::named(&self.path) {
            Some(remote) => Ok(Box::new(remote.open_recent()?)),
            None => open(&self.path),
        }
    }
}

/// The form in which a job gets its input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// Lines that end with LF.
    Lines,
    /// Lines that end with LF or CR LF, as in the file.
    OriginalLines,
    /// Like `OriginalLines`, for a reader that also ends a line at a CR alone.
    HadoopLines,
    /// Each file is decompressed and otherwise unchanged. It may hold anything.
    WholeFiles,
}

impl Mode {
    pub(crate) fn of(spec: &Spec) -> Self {
        if let Some(streaming) = &spec.streaming {
            return streaming.mode();
        }
        match spec.code {
            Code::Programs { .. } | Code::Functions if spec.whole_files => Self::WholeFiles,
            Code::Sort(_) | Code::Grep { .. } => Self::OriginalLines,
            Code::Programs { .. } | Code::Functions | Code::Count(_) | Code::Top(..) => Self::Lines,
        }
    }
}

/// A part of a file, in bytes as it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) file: u32,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

/// The input of one map task.
pub(crate) type Split = Vec<Piece>;

/// Cuts files into splits of about `spec.split_bytes`.
pub(crate) fn cut(files: &[InputFile], spec: &Spec) -> Vec<Split> {
    if let Some(streaming) = &spec.streaming {
        return crate::hadoop::splits::cut(files, spec, streaming);
    }
    let split_bytes = spec.split_bytes;
    // A program learns the name of its input from the environment, which holds one name.
    let may_share = !matches!(spec.code, Code::Programs { .. });
    let mut splits = Vec::new();
    let mut small: Split = Vec::new();
    let mut small_bytes = 0;
    for (file, number) in files.iter().zip(0..) {
        let whole = Piece { file: number, offset: 0, bytes: file.bytes };
        if spec.whole_files {
            splits.push(vec![whole]);
            continue;
        }
        if file.bytes == 0 {
            continue;
        }
        // A large file ends the shared split too, so that splits stay in the order of the files.
        if !small.is_empty() && (!may_share || small_bytes + file.bytes > split_bytes) {
            splits.push(std::mem::take(&mut small));
            small_bytes = 0;
        }
        let ranges = chunks::ranges(file.bytes, file.chunk_bytes, split_bytes);
        if file.is_splittable() && ranges.len() > 1 {
            splits.extend((!small.is_empty()).then(|| std::mem::take(&mut small)));
            small_bytes = 0;
            splits.extend(ranges.into_iter().map(|range| {
                vec![Piece { file: number, offset: range.start, bytes: range.end - range.start }]
            }));
        } else {
            small_bytes += file.bytes;
            small.push(whole);
        }
    }
    splits.extend((!small.is_empty()).then_some(small));
    splits
}

#[cfg(test)]
mod tests;
