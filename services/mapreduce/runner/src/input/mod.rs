//! The input: which files, cut into which splits, and how a split is read.
//!
//! A split is what one map task reads: a piece of a large file, a whole compressed one, or several small ones. A line
//! belongs to the piece in which it begins.

mod find;
mod read;

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::remote::Remote;

pub(crate) use find::find;
pub(crate) use read::Reader;

/// An open file, local or remote.
trait Source: Read + Seek + Send {}

impl<T: Read + Seek + Send> Source for T {}

fn open(path: &Path) -> io::Result<Box<dyn Source>> {
    Ok(match Remote::named(path) {
        Some(remote) => Box::new(remote.open()?),
        None => Box::new(File::open(path)?),
    })
}

/// A file of the input.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    pub(crate) bytes: u64,
}

/// How a file is written, by its first bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Format {
    Plain,
    Gzip,
    Zstd,
}

/// A part of a file, in bytes as it is stored. Compressed files are read whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) file: u32,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

/// What one map task reads.
pub(crate) type Split = Vec<Piece>;

/// Cuts files into splits of about this size. With `whole_files` each file is one.
pub(crate) fn cut(files: &[InputFile], split_bytes: u64, whole_files: bool) -> Vec<Split> {
    let mut splits = Vec::new();
    let mut small: Split = Vec::new();
    let mut small_bytes = 0;
    for (file, number) in files.iter().zip(0..) {
        let whole = Piece { file: number, offset: 0, bytes: file.bytes };
        if whole_files {
            splits.push(vec![whole]);
            continue;
        }
        if file.bytes == 0 {
            continue;
        }
        if file.format == Format::Plain && file.bytes > split_bytes + split_bytes / 4 {
            let pieces = file.bytes.div_ceil(split_bytes);
            let bytes = file.bytes.div_ceil(pieces);
            let offsets = (0..pieces).map(|piece| piece * bytes);
            splits.extend(offsets.map(|offset| {
                vec![Piece { file: number, offset, bytes: bytes.min(file.bytes - offset) }]
            }));
            continue;
        }
        // Small files share a task: to start a program costs more than to read them.
        if !small.is_empty() && small_bytes + file.bytes > split_bytes {
            splits.push(std::mem::take(&mut small));
            small_bytes = 0;
        }
        small_bytes += file.bytes;
        small.push(whole);
    }
    splits.extend((!small.is_empty()).then_some(small));
    splits
}

#[cfg(test)]
mod tests;
